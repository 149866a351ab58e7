"""The sentences that answer a stated question: which difference they quote, and what they claim."""

import re

import numpy as np
import pytest

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from k8slab.analysis.trials.contrast import Clarity
from k8slab.analysis.trials.statistics import paired_differences
from tests.support.answers import finding, has_name, note_with, numbers
from tests.support.paths import SHARED

QUIET = {"workers": 1, "progress": False}


def answer(means, loads=None, seeds=8, noise=0.0, **question):
    """Return a sweep of a metric with these means by value. With `loads`, each value has one mean per load."""

    def trial(x, seed, load=None):
        mean = means[x] if load is None else means[x][loads.index(load)]
        rng = np.random.default_rng([seed, list(means).index(x), load or 0])
        return {"wait": mean + (seed - (seeds - 1) / 2) / 100 + noise * rng.normal()}

    grid = {"x": list(means)} | ({"load": loads} if loads else {})
    return k8slab.sweep(trial, grid, seeds, metric="wait", **question, **QUIET)


@pytest.mark.long
@pytest.mark.parametrize(("better", "winner", "runner_up"), [("lower", "x=30s", "x=1m"), ("higher", "x=2m", "x=10s")])
def test_best_value_of_a_numeric_parameter_can_lie_anywhere(better, winner, runner_up):
    found = finding(answer({"10s": 8, "2m": 9, "30s": 2, "1m": 4}, better=better))
    assert (found.variant, found.is_best, found.others) == (winner, True, [runner_up])


@pytest.mark.long
def test_grid_gives_the_average_if_only_that_is_significant():
    def trial(design, load, seed):
        # Each condition has three seeds of the other sign, but in every seed the average over the conditions falls.
        return 100 + seed + (design == "mine") * (3 if (seed + 2 * load) % 10 < 3 else -3)

    result = k8slab.sweep(trial, {"design": ["stock", "mine"], "load": range(5)}, **QUIET)
    assert not result.differences({"design": "stock"})["distinguishable"].any()
    row = result.effects().set_index("parameter").loc["design"]
    assert row["distinguishable"]
    assert finding(result).values[2:] == pytest.approx(row[["effect", "low", "high"]].tolist(), abs=0.06)


@pytest.mark.long
def test_finding_quotes_a_condition_in_which_the_table_has_a_difference():
    def trial(x, load, seed):
        # At load 2, 7 of 10 seeds differ: p = 0.016 alone, but not significant among the four weak comparisons.
        return seed + x * (10 + seed if load == 1 else seed < 7)

    result = k8slab.sweep(trial, {"x": [0, 1, 2, 3, 4], "load": [1, 2]}, 10, metric="value", **QUIET)
    assert result.differences().query("load == 2")["verdict"].eq("too few seeds").all()
    assert (finding(result).variant, finding(result).condition) == ("x=4", "load=1")


@pytest.mark.long
@pytest.mark.parametrize(("seeds_with_loss", "has_column"), [(1, False), (5, True)])
def test_table_gives_a_rare_guardrail_in_its_note(seeds_with_loss, has_column):
    def trial(x, seed):
        return {"cost": (seed - x, ""), "jobs_unfinished": (3 * x * (seed < seeds_with_loss), "")}

    latex = k8slab.sweep(trial, {"x": [0, 1]}, 8, metric="cost", **QUIET).to_latex()
    assert ("unfinished" in latex.partition("parbox")[0]) is has_column
    assert ("In 1 of 16 runs, the number of jobs unfinished was 3, and in the others" in latex) is not has_column


@pytest.mark.long
def test_conditions_with_opposite_differences_are_both_given():
    found = finding(answer({1: [10, 9], 2: [20, 6], 3: [30, 3]}, [1, 2]))
    assert (found.variant, found.condition, found.means) == ("x=3", "load=1", [30, 10])
    assert (has_name(found.sentences[1], "load=2"), numbers(found.sentences[1])) == (True, [3, 9])


@pytest.mark.long
def test_baseline_that_beats_all_others_is_called_the_best():
    found = finding(answer({"stock": 10, "mine": 11, "other": 15}, better="lower"))
    assert (found.sentences[0].split()[0], found.is_best, found.values) == ("stock", True, [10])
    assert (found.variant, numbers(found.sentences[1])) == ("mine", [11, 1])


@pytest.mark.long
def test_of_many_variants_only_the_winner_and_the_runner_up_are_named():
    means = {"stock": 10, "best": 5, "good": 8, "bad": 12, "worst": 30, "same": 10}
    found = finding(answer(means, seeds=9, better="lower"))
    assert (found.variant, found.values, found.others) == ("best", [5, 10, -5], ["good"])


@pytest.mark.long
def test_few_seeds_give_an_estimate_and_no_verdict():
    result = answer({"stock": 10, "mine": 5}, seeds=3)
    assert (finding(result).clarity, finding(result).means) == (Clarity.UNTESTED, [5, 10])
    assert numbers(note_with(result, "seeds")) == [6]


@pytest.mark.long
def test_difference_in_one_condition_points_to_the_table_for_the_others():
    def trial(policy, load, seed):
        return 100 + seed + (policy == "mine") * (0.1 if load == "low" else [90, -50][seed % 2])

    grid = {"policy": ["stock", "mine"], "load": ["low", "high"]}
    result = k8slab.sweep(trial, grid, 8, metric="value", **QUIET)
    assert (finding(result).condition, finding(result).values[2]) == ("load=low", 0.1)
    assert "other conditions" in result.text


@pytest.mark.long
def test_significant_result_comes_before_an_unclear_one():
    def measure(policy, seed):
        return {"cost": 10 + {"old": 0, "noisy": (-1) ** seed, "bad": 2, "worse": 4}[policy]}

    grid = {"policy": ["old", "noisy", "bad", "worse"]}
    result = k8slab.sweep(measure, grid, seeds=10, metric="cost", better="lower", workers=1, progress=False)
    assert (finding(result).variant, finding(result).others) == ("worse", ["old", "noisy"])


@pytest.mark.long
@pytest.mark.parametrize(("outlier", "has_note"), [(50, True), (2, False)])
def test_note_names_a_difference_that_comes_from_one_seed(outlier, has_note):
    def trial(x, seed):
        return seed + x * (outlier if seed == 0 else 1 + seed / 100)

    text = k8slab.sweep(trial, {"x": [0, 1]}, 8, metric="value", workers=1, progress=False).text
    assert ("one seed" in text) is has_note


@pytest.mark.long
def test_negative_bound_keeps_its_sign():
    gaps = np.array([-20.0, -9, -3, 4, 11, 18, 25, 33, 44, 57])
    gaps -= 0.2 + paired_differences(gaps[np.newaxis], np.zeros(10))[0].interval.low
    result = k8slab.sweep(lambda x, seed: 100 + 30 * seed + x * gaps[seed], {"x": [0, 1]}, metric="value", **QUIET)
    assert finding(result).values[-2:] == [-0.2, 34]
    assert "(-0 to +34)" in result.table()["difference"][1]


@pytest.mark.parametrize(("factor", "verdict"), [(1 + 9e-7, "equal"), (1 + 2e-6, "higher")])
def test_difference_under_a_millionth_is_equal(factor, verdict):
    values = np.arange(1.0, 9.0)
    assert paired_differences(factor * values[np.newaxis], values)[0].verdict == verdict


@pytest.mark.long
def test_variant_that_is_not_ranked_stays_out_of_the_tests_of_the_others():
    def trial(design, seed):
        return {"stock": 10, "mine": 5, "failing": seed or np.nan}[design] + seed

    with pytest.warns(k8slab.errors.InputWarning, match="NaN"):
        rows = k8slab.sweep(trial, {"design": ["stock", "mine", "failing"]}, 6, **QUIET).differences()
    assert rows[["verdict", "p_value"]].iloc[0].tolist() == ["lower", 2 / 2**6]


@pytest.mark.long
def test_mean_of_maxima_is_called_a_mean():
    def trial(members, seed):
        return raft.RaftLab(members, seed).run(raft.Crash("1s", raft.LEADER), until="2s")

    result = k8slab.sweep(trial, {"members": [5, 3]}, 3, metric="without_leader_max_ms", **QUIET)
    assert "means over 3 seeds" in result.text


@pytest.mark.long
def test_faster_eviction_has_no_remark_about_the_pods_of_a_dead_node():
    cluster = k8slab.Cluster.from_frame({"node": list("abcd"), "cpu": 8, "memory": "32Gi"})

    def trial(timeout_s, startup_s, seed):
        toleration = f"node.kubernetes.io/unreachable:NoExecute@{timeout_s}"
        web = sim.Deployment("web", {"cpu": 1}, replicas=8, startup=startup_s, tolerations=[toleration])
        outage = sim.ListedFailures(events=[{"at": 60 + 7 * seed, "duration": "5m", "node": "a"}])
        return k8slab.Simulation(cluster, web, faults=[outage], start_ready=True, seed=seed).run("15m", progress=False)

    grid = {"timeout_s": [30, 60, 300], "startup_s": [10, 30]}
    result = k8slab.sweep(trial, grid, 8, metric="recovery_mean", baseline=300, **QUIET)
    assert (finding(result).variant, len(result.text.splitlines())) == ("timeout=30 s", 1)


GRIDS = {
    "curve": {"x": [1, 2, 3, 4, 5]},
    "curves": {"x": [1, 2, 3, 4], "load": [1, 2]},
    "names": {"x": ["stock", "mine", "other"], "load": [1, 2, 3]},
}


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("sweeps", [30, pytest.param(400, marks=pytest.mark.release)])
@pytest.mark.parametrize("grid", GRIDS.values(), ids=GRIDS)
def test_noise_rarely_has_a_difference(grid, sweeps):
    def trial(x, seed, load=0):
        return np.random.default_rng([seed, grid["x"].index(x), load]).normal(10)

    claims = 0
    for first in range(0, 10 * sweeps, 10):
        text = k8slab.sweep(trial, grid, range(first, first + 10), metric="value", **QUIET).text
        claims += bool(re.search("higher|lower|highest|lowest", text))
    print(claims, "of", sweeps)
    # The promised 7 %, and for few sweeps their standard error.
    assert claims <= 0.07 * sweeps + (sweeps < 100) * (0.07 * 0.93 * sweeps) ** 0.5


@pytest.mark.long
@pytest.mark.ci_cases(4)
@pytest.mark.parametrize("seed", range(20))
def test_finding_of_a_random_study_has_at_most_two_sentences(seed):
    rng = np.random.default_rng(seed)
    values = [[1, 2], [1, 2, 4, 8], ["stock", "mine", "other"], [f"design-{i}" for i in range(7)]][seed % 4]
    loads = [None, [1, 2], [1, 2, 3]][seed % 3]
    means = {x: rng.choice([10, 10.1, 25, 3456.789], len(loads) if loads else None) for x in values}
    found = finding(answer(means, loads, seeds=rng.choice([2, 11]), noise=rng.choice([0, 1]), better="lower"))
    text = " ".join(found.sentences)
    assert len(text.split(". ")) <= 2
    assert not re.search("nan|n/a", text)


@pytest.mark.long
@pytest.mark.skipif(not (SHARED / "data" / "studies").is_dir(), reason="the saved studies are not shipped")
def test_answers_of_the_saved_studies_are_short():
    names = ("A3", "A4", "H1", "H2", "H3", "R1", "R4b", "S2", "S3")
    texts = [k8slab.load(SHARED / "data" / "studies" / name).text for name in names]
    # The limits leave out the interval of the lead.
    words = [len(re.sub(r"95 % CI [^)]*", "", text, count=1).replace(" )", ")").split()) for text in texts]
    assert np.median(words) <= 45
    assert max(words) <= 80
    assert k8slab.load(SHARED / "data" / "studies" / "A4").to_latex().count(r"\toprule") == 1

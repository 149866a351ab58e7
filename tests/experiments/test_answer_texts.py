"""The sentences that answer a stated question: curves, named variants, and what remains possible."""

import re

import numpy as np
import pytest

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from k8slab.analysis.trials.statistics import paired_differences
from tests.support.paths import SHARED

QUIET = {"workers": 1, "progress": False}


def answer(means, loads=None, seeds=8, noise=0.0, **question):
    """Return the lines about a metric with these means by value. With `loads`, each value has one mean per load."""

    def trial(x, seed, load=None):
        mean = means[x] if load is None else means[x][loads.index(load)]
        rng = np.random.default_rng([seed, list(means).index(x), load or 0])
        return {"wait": mean + (seed - (seeds - 1) / 2) / 100 + noise * rng.normal()}

    grid = {"x": list(means)} | ({"load": loads} if loads else {})
    return k8slab.sweep(trial, grid, seeds, metric="wait", **question, **QUIET).text.splitlines()


@pytest.mark.long
def test_curve_has_both_ends_and_the_baseline():
    assert answer({40: 1, 60: 2, 80: 3, 90: 5}, baseline=80) == [
        "On average over 8 seeds:",
        "As x goes from 40 to 90, wait rises from 1 to 5 (5-fold). The baseline, 80, gives 3.",
    ]


@pytest.mark.long
def test_curve_names_its_turning_point_in_the_order_of_the_values():
    assert answer({"10s": 8, "2m": 9, "30s": 2, "1m": 4})[1] == (
        "As x goes from 10s to 2m, wait falls from 8 to 2 (-75 %) at x=30s, and then rises to 9."
    )


@pytest.mark.long
def test_curve_of_one_seed_is_hedged():
    assert answer({1: 8, 2: 2, 3: 9}, seeds=1)[:2] == [
        "With one seed (any difference may be chance):",
        "As x goes from 1 to 3, wait falls from 8 to 2 (-75 %) at x=2, and then rises to 9.",
    ]


@pytest.mark.long
def test_curve_with_conditions_gives_the_baseline_if_that_has_most_of_the_change():
    near, between = ({1: [10, 10], 2: [middle, middle], 3: [30, 31]} for middle in (29, 20))
    assert answer(near, [1, 2], baseline={"x": 2})[1].endswith("The baseline, 2, gives 29 there.")
    assert "baseline" not in answer(between, [1, 2], baseline={"x": 2})[1]


@pytest.mark.long
@pytest.mark.parametrize(("seeds", "is_claimed"), [(8, False), (10, True)])
def test_trend_in_one_of_two_conditions_needs_half_the_p_value(seeds, is_claimed):
    def trial(x, load, seed):
        # The baseline varies so much that the table has no difference. At load 1, the ends differ in every seed:
        # p = 2 / 2**seeds is 0.008 or 0.002, against a limit of 0.01 / 2.
        return 100 + seed + x * (load == 1) + (x == 2) * 20 * (-1) ** seed

    result = k8slab.sweep(trial, {"x": [1, 2, 3], "load": [1, 2]}, seeds, metric="value", baseline={"x": 2}, **QUIET)
    assert ("rises" in result.text) == is_claimed


@pytest.mark.long
@pytest.mark.parametrize(("gap", "is_described"), [(0, True), (5, False)])
def test_stated_baseline_gets_the_trend_of_the_condition_only_if_the_variants_are_alike(gap, is_described):
    means = {"old": [10, 20, 30], "new": [10 + gap, 20 + gap, 30 + gap]}
    lines = answer(means, [1, 2, 3], baseline={"x": "old"})
    assert any(line.startswith("As load goes from 1 to 3, it rises") for line in lines) == is_described


@pytest.mark.long
def test_curve_claims_no_difference_from_the_baseline_that_the_table_lacks():
    def trial(x, load, seed):
        # At load 2, 7 of 10 seeds differ: p = 0.016 alone, but not significant among the four weak comparisons.
        return seed + x * (10 + seed if load == 1 else seed < 7)

    result = k8slab.sweep(trial, {"x": [0, 1, 2, 3, 4], "load": [1, 2]}, 10, metric="value", **QUIET)
    assert result.differences().query("load == 2")["verdict"].eq("too few seeds").all()
    assert "rises significantly in 1 of 2 conditions; at load=1" in result.text


@pytest.mark.long
@pytest.mark.parametrize(("seeds_with_loss", "has_column"), [(1, False), (5, True)])
def test_table_gives_a_rare_guardrail_in_its_note(seeds_with_loss, has_column):
    def trial(x, seed):
        return {"cost": (seed - x, ""), "jobs_unfinished": (3 * x * (seed < seeds_with_loss), "")}

    latex = k8slab.sweep(trial, {"x": [0, 1]}, 8, metric="cost", **QUIET).to_latex()
    assert ("unfinished" in latex.partition("parbox")[0]) is has_column
    assert ("In 1 of 16 runs, the number of jobs unfinished was 3, and in the others" in latex) is not has_column


@pytest.mark.long
def test_zigzag_is_no_trend():
    assert "goes from" not in answer({1: 5, 2: 9, 3: 2, 4: 7})[1]


@pytest.mark.long
def test_conditions_with_opposite_curves_are_both_given():
    assert answer({1: [10, 9], 2: [20, 6], 3: [30, 3]}, [1, 2])[1] == (
        "As x goes from 1 to 3, wait rises in 1 of 2 conditions; at load=1, from 10 to 30 (3-fold). "
        "At load=2, it falls from 9 to 3 (-67 %)."
    )


@pytest.mark.long
def test_baseline_that_beats_all_others_is_called_the_best():
    assert answer({"stock": 10, "mine": 11, "other": 15}, better="lower")[1] == (
        "wait is lowest with stock, at 10, and 10 % higher with mine. It is 50 % higher with other."
    )


@pytest.mark.long
def test_many_variants_are_counted_with_the_runner_up():
    means = {"stock": 10, "best": 5, "good": 8, "bad": 12, "worst": 30, "same": 10}
    assert answer(means, seeds=9, better="lower")[1] == (
        "wait is 50 % lower with best: 5 against 10. Of the 4 other variants, it is lower only with good (-20 %)."
    )


@pytest.mark.long
def test_few_seeds_give_an_estimate_and_no_verdict():
    first, *lines = answer({"stock": 10, "mine": 5}, seeds=3)
    assert first.endswith("over 3 seeds (any difference may be chance):")
    assert lines == [
        "wait is 50 % lower with mine: 5 against 10.",
        "Note: A significant difference needs at least 6 seeds.",
    ]


@pytest.mark.long
def test_small_significant_difference_does_not_hide_a_larger_uncertain_one():
    def trial(policy, load, seed):
        return 100 + seed + (policy == "mine") * (0.1 if load == "low" else [90, -50][seed % 2])

    grid = {"policy": ["stock", "mine"], "load": ["low", "high"]}
    text = k8slab.sweep(trial, grid, 8, metric="value", **QUIET).text
    assert re.search(r"With mine at load=high, a change of -\d+ to \+\d+ remains possible", text)


@pytest.mark.long
def test_average_over_conditions_is_tested_if_the_seeds_are_too_few_for_each():
    text = answer({"stock": [10, 20], "mine": [9, 18]}, [1, 2], seeds=6)[1]
    assert text == "Averaged over load, wait is 10 % lower with mine: 13.5 against 15."


@pytest.mark.long
def test_interval_without_zero_that_the_test_rejects_gives_only_its_far_end():
    def measure(policy, seed):
        return {"bill": 10 + {"old": 0, "new": 5, "rare": 4 * (seed < 3)}[policy]}

    grid = {"policy": ["old", "new", "rare"]}
    result = k8slab.sweep(measure, grid, seeds=10, metric="bill", workers=1, progress=False)
    high = result.differences().set_index("policy").loc["rare", "high"]
    assert f"It is not clearly different with rare (possibly up to +{10 * high:.0f} %)." in result.text


@pytest.mark.long
def test_second_variant_has_its_range_and_the_exception_is_named():
    def measure(policy, load, seed):
        extra = {"old": 0, "slow": 4, "slower": 8}[policy]
        return {"bill": 10 * load + (extra if load < 4 else extra * (-1) ** seed / 4) + seed % 2 / 1000}

    grid = {"policy": ["old", "slow", "slower"], "load": [1, 2, 4]}
    question = {"metric": "bill", "baseline": {"policy": "old"}}
    text = k8slab.sweep(measure, grid, seeds=10, workers=1, progress=False, **question).text
    assert "with slower except at load=4; at " in text
    assert "It is 20 to 40 % higher with slow except at load=4." in text


@pytest.mark.long
def test_curve_that_ends_at_the_baseline_gives_the_change_of_the_table():
    def measure(window, seed):
        return {"bill": window}

    grid = {"window": [10, 20, 40]}
    result = k8slab.sweep(measure, grid, seeds=8, metric="bill", baseline={"window": 40}, workers=1, progress=False)
    assert "As window goes from 40 to 10, bill falls from 40 to 10 (-75 %)." in result.text


@pytest.mark.long
def test_significant_result_comes_before_an_unclear_one():
    def measure(policy, seed):
        return {"cost": 10 + {"old": 0, "noisy": (-1) ** seed, "bad": 2, "worse": 4}[policy]}

    grid = {"policy": ["old", "noisy", "bad", "worse"]}
    result = k8slab.sweep(measure, grid, seeds=10, metric="cost", better="lower", workers=1, progress=False)
    assert "It is 20 % higher with bad and not clearly different with noisy" in result.text


@pytest.mark.long
@pytest.mark.parametrize(("outlier", "has_note"), [(50, True), (2, False)])
def test_note_names_a_difference_that_comes_from_one_seed(outlier, has_note):
    def trial(x, seed):
        return seed + x * (outlier if seed == 0 else 1 + seed / 100)

    text = k8slab.sweep(trial, {"x": [0, 1]}, 8, metric="value", workers=1, progress=False).text
    assert text.endswith("Note: The difference in value with x=1 comes mostly from one seed.") is has_note


@pytest.mark.long
def test_negative_bound_keeps_its_sign():
    gaps = np.array([-20.0, -9, -3, 4, 11, 18, 25, 33, 44, 57])
    gaps -= 0.2 + paired_differences(gaps[np.newaxis], np.zeros(10))[0].interval.low
    result = k8slab.sweep(lambda x, seed: 100 + 30 * seed + x * gaps[seed], {"x": [0, 1]}, metric="value", **QUIET)
    assert "a change of -0.2 to +34 remains possible" in result.text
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

    text = k8slab.sweep(trial, {"members": [5, 3]}, 3, metric="without_leader_max_ms", **QUIET).text
    assert text.startswith("Against members=5, on average over 3 seeds:\nThe longest time without a leader ")


@pytest.mark.long
def test_faster_eviction_has_no_remark_about_the_pods_of_a_dead_node():
    cluster = k8slab.Cluster.from_frame({"node": list("abcd"), "cpu": 8, "memory": "32Gi"})

    def trial(timeout_s, startup_s, seed):
        toleration = f"node.kubernetes.io/unreachable:NoExecute@{timeout_s}"
        web = sim.Deployment("web", {"cpu": 1}, replicas=8, startup=startup_s, tolerations=[toleration])
        outage = sim.ListedFailures(events=[{"at": 60 + 7 * seed, "duration": "5m", "node": "a"}])
        return k8slab.Simulation(cluster, web, faults=[outage], start_ready=True, seed=seed).run("15m", progress=False)

    grid = {"timeout_s": [30, 60, 300], "startup_s": [10, 30]}
    _, finding = k8slab.sweep(trial, grid, 8, metric="recovery_mean", baseline=300, **QUIET).text.splitlines()
    assert finding.startswith("As timeout_s goes from 300 to 30, the mean time to recover falls in every condition")


GRIDS = {
    "curve": {"x": [1, 2, 3, 4, 5]},
    "curves": {"x": [1, 2, 3, 4], "load": [1, 2]},
    "names": {"x": ["stock", "mine", "other"], "load": [1, 2, 3]},
}


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("sweeps", [30, pytest.param(400, marks=pytest.mark.release)])
@pytest.mark.parametrize("grid", GRIDS.values(), ids=GRIDS)
def test_noise_rarely_has_a_trend_or_a_difference(grid, sweeps):
    def trial(x, seed, load=0):
        return np.random.default_rng([seed, grid["x"].index(x), load]).normal(10)

    claims = 0
    for first in range(0, 10 * sweeps, 10):
        text = k8slab.sweep(trial, grid, range(first, first + 10), metric="value", **QUIET).text
        claims += bool(re.search("rises|falls|higher|lower|highest|lowest", text))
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
    _, finding, *_ = answer(means, loads, seeds=rng.choice([2, 11]), noise=rng.choice([0, 1]), better="lower")
    sentences = finding.split(". ")
    assert len(sentences) <= 2
    assert not re.search(r"nan|n/a|3,45\d", finding)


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

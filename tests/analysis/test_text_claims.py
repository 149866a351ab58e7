"""A text claims no more than its intervals show, and its labels say what was computed."""

import re

import numpy as np
import pytest
from matplotlib.figure import Figure

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from k8slab.analysis.trials.contrast import Clarity
from k8slab.simulation.runtime.ineffective import shared_settings
from tests.support.answers import finding, note_with, numbers
from tests.support.simulation.jobs import job, nodes, trace

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]
QUIET = {"workers": 1, "progress": False}
ASKED = {"metric": "wait", "baseline": {"variant": "base"}, "better": "lower"}
BASE = np.array([100.0, 110, 90, 105, 95])
# The interval of the first contains 0, although its mean is the lowest.
NOISY = BASE + np.array([-90, 40, -70, 45, -25])
HIGHER = BASE + np.array([9, 11, 10, 12, 8])


def swept(waits, grid=None, seeds=5, **question):
    def trial(variant, seed, load=0):
        return {"wait": waits[variant][seed] if np.ndim(waits[variant]) == 1 else waits[variant][load][seed]}

    return k8slab.sweep(trial, {"variant": list(waits), **(grid or {})}, seeds=seeds, **QUIET, **question)


def test_clear_difference_leads_and_noise_is_not_clearly_different():
    found = finding(swept({"base": BASE, "noisy": NOISY, "worse": HIGHER}, **ASKED))
    assert (found.variant, found.clarity, found.values) == ("worse", Clarity.UNTESTED, [110, 100, 10, 8, 12])
    assert "chance" in found.sentences[0]
    assert found.others == ["base", "noisy"]
    assert "not clearly different" in found.sentences[1]


def test_with_few_seeds_the_metric_whose_interval_excludes_zero_leads():
    def trial(x, seed):
        # Each seed raises all four, but only the interval of `steady` excludes 0.
        scattered = {f"scattered_{size}": 10 + x * size * [1, 30, 1][seed] for size in (3, 2, 1)}
        return {**scattered, "steady": 10 + x * [1, 1.1, 0.9][seed]}

    result = k8slab.sweep(trial, {"x": [0, 1]}, seeds=3, **QUIET)
    assert result.leading_metrics[0] == "steady"
    assert result.effects()[["metric", "verdict"]].to_numpy().tolist() == [["steady", "too few seeds"]]
    assert list(result.table().columns)[:3] == ["x", "steady", "steady: difference"]


def test_noise_alone_is_no_finding():
    result = swept({"base": BASE, "noisy": NOISY}, **ASKED)
    assert finding(result).clarity is Clarity.UNCLEAR
    assert "lower" not in result.text


def test_win_in_one_condition_names_that_condition_and_is_hedged():
    waits = {"base": [BASE] * 3, "lucky": [NOISY, BASE / 2, NOISY], "worse": [HIGHER] * 3}
    found = finding(swept(waits, {"load": [0, 1, 2]}, **ASKED))
    assert (found.variant, found.condition, found.clarity) == ("lucky", "load=1", Clarity.UNTESTED)
    assert "chance" in found.sentences[0]


def test_significant_difference_leaves_an_untested_one_to_the_table():
    base = np.arange(96.5, 104)
    # Three ties leave too few seeds for a test.
    waits = {"base": base, "half": base / 2, "worse": base + np.array([16] * 5 + [0] * 3)}
    result = swept(waits, seeds=8, **ASKED)
    assert (finding(result).variant, finding(result).clarity) == ("half", Clarity.SIGNIFICANT)
    assert not re.search("chance|worse", result.text)


def test_sweep_without_a_question_does_not_lead_with_a_noisy_extreme():
    found = finding(swept({"base": BASE, "noisy": NOISY, "worse": HIGHER}))
    assert (found.variant, found.clarity) == ("worse", Clarity.UNTESTED)
    assert finding(swept({"base": BASE, "noisy": NOISY})).clarity is Clarity.UNCLEAR


def test_numeric_parameter_has_an_effect_only_if_an_interval_excludes_zero():
    question = ASKED | {"baseline": {"variant": 1}}
    assert finding(swept({1: BASE, 2: BASE + 5, 3: HIGHER}, **question)).clarity is Clarity.UNTESTED
    assert finding(swept({1: BASE, 2: (BASE + NOISY) / 2, 3: NOISY}, **question)).clarity is Clarity.UNCLEAR


@pytest.mark.parametrize("case", range(8))
def test_random_text_gives_no_direction_to_a_variant_whose_intervals_contain_zero(case):
    rng = np.random.default_rng(case)
    effects = {"base": 0, **dict(zip(["alpha", "bravo", "delta"], rng.choice([0, 0, -40, 40], 3), strict=True))}
    waits = {name: 100 + effect + rng.normal(0, 12, (2, 5)) for name, effect in effects.items()}
    result = swept(waits, {"load": [0, 1]} if case % 2 else {}, **ASKED)
    clear = set(result.differences().query("low > 0 or high < 0")["variant"])
    claimed = re.findall(r"(?:lower|higher) with (alpha|bravo|delta)", result.text)
    assert set(claimed) <= clear
    assert ("chance" in result.text) == bool(clear)


def test_downtime_is_a_guardrail_in_the_text_and_the_table():
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 4, "memory": "8Gi"})
    web = sim.Deployment("web", {"cpu": 1}, replicas=2)

    def study(events):
        def trial(policy, seed):
            faults = [sim.ListedFailures(events=events)]
            return k8slab.Simulation(cluster, web, policy=policy, faults=faults, seed=seed).run("20m")

        grid = {"policy": ["worst-fit", "first-fit"]}
        return k8slab.sweep(trial, grid, seeds=2, metric="nodes_occupied_mean", **QUIET)

    failed, calm = study([{"at": "5m", "node": "a"}]), study([])
    downtime = failed.means("downtime_percent")["downtime_percent"]
    assert downtime[0] == 0
    assert f"first-fit adds {downtime[1]:.0f} percentage points to the downtime" in failed.text
    assert "downtime (%)" in failed.table()
    assert "downtime" not in calm.text + "".join(calm.table())


def test_packing_plot_does_not_call_gaps_usable():
    pods = k8slab.Workload.from_frame({"pod": list("abc"), "cpu": 1, "memory": "1Gi", "gpu_milli": 600})
    ax = k8slab.schedule(nodes(8, gpus=2), pods).plot.packing(resource="gpu", ax=Figure().subplots())
    words = " ".join(text.get_text() for text in (*ax.texts, *ax.get_legend().get_texts()))
    assert "usable" not in words
    assert re.search("another resource.*fit no pod.*class_bars", words, re.DOTALL)


def legend_of(*plots):
    ax = Figure().subplots()
    for plot in plots:
        plot(ax=ax)
    return [text.get_text() for text in ax.get_legend().get_texts()]


def test_legend_names_the_setting_in_which_curves_differ():
    def elections(members, low):
        return raft.run_elections(raft.ElectionSetup(members, timeout=(low, 2 * low)), trials=5).plot

    assert legend_of(elections(5, 150), elections(5, 400)) == [
        "5 members (timeout=150 to 300 ms)",
        "5 members (timeout=400 to 800 ms)",
    ]
    assert legend_of(elections(5, 150), elections(3, 150)) == ["5 members", "3 members"]
    pods = k8slab.Workload.from_frame({"pod": ["a"], "cpu": 1, "memory": "1Gi"})
    placed = [k8slab.schedule(nodes(4), pods, name).plot.utilization for name in ("best-fit", "first-fit")]
    assert {"CPU (policy=best-fit)", "CPU (policy=first-fit)"} <= set(legend_of(*placed))


def two_pods(cores, **settings):
    pods = k8slab.Workload.from_frame({"pod": ["a", "b"], "cpu": 4, "memory": "1Gi", "submit_s": 0, "duration_s": 10})
    return k8slab.Simulation(nodes(cores), pods, **settings).run("1m", progress=False)


def test_methods_name_the_default_queue_if_pods_waited():
    queue = "kube-scheduler's queue, where a failed attempt starts a backoff of 1 s to 10 s"
    assert queue in two_pods(4).methods()
    assert "backoff" not in two_pods(8).methods()
    # Only the second seed has a wait, which is no difference in the settings.
    pods = [
        k8slab.Workload.from_frame(
            {"pod": ["a", "b"], "cpu": 4, "memory": "1Gi", "submit_s": [0, at], "duration_s": 10}
        )
        for at in (20, 5)
    ]
    study = k8slab.sweep(lambda seed: k8slab.Simulation(nodes(4), pods[seed]).run("1m"), {}, seeds=2, **QUIET)
    assert queue in study.methods()
    assert "We simulated 1 min." in study.methods()
    assert "other settings" not in study.methods()
    assert "varied by seed" not in study.methods()


def test_methods_cite_a_shipped_score_under_any_name_but_not_a_users_score_of_its_name():
    pods = k8slab.Workload.from_frame({"pod": ["a"], "cpu": 1, "memory": "1Gi"})
    own = k8slab.node_score(name="Tetris")(lambda node, pod: 1.0)
    for policy, is_cited in ("tetris", True), (k8slab.policy("tetris").renamed("x"), True), (own, False):
        assert ("Grandl et al." in k8slab.schedule(nodes(4), pods, policy).methods()) == is_cited
    study = k8slab.sweep(lambda policy, seed: two_pods(8, policy=policy), {"policy": ["l2-norm"]}, seeds=1, **QUIET)
    assert "Panigrahy et al." in study.methods()


@pytest.mark.parametrize("names_nodes", [True, False])
def test_methods_name_the_placement_policy_only_if_it_chose_nodes(names_nodes):
    def allocate(jobs, capacity):
        return {one: [capacity.nodes[0].name] if names_nodes else 1 for one in jobs}

    queue = k8slab.QueuePolicy(allocate=allocate)
    jobs = trace(job("x", run=10))
    run = k8slab.Simulation(nodes(4, 4), jobs, queue=queue, policy="best-fit").run("completion", progress=False)
    replay = k8slab.replay(jobs, nodes(4, 4), [queue], policy="best-fit", **QUIET)
    for text in run.methods(), replay.methods():
        assert ("best-fit" in text) != names_nodes
        assert ("The allocation function chose the nodes" in text) == names_nodes


def test_methods_of_a_backtest_omit_settings_without_effect():
    web = sim.Deployment("web", {"cpu": 1}, replicas=2, load=sim.Load(2))
    with shared_settings():  # as for a scenario file
        simulation = k8slab.Simulation(nodes(8), web, gpu_model="pooled", load_factor=2)
    variants = {"hpa": sim.HorizontalAutoscaler("web", 1, 4)}
    text = k8slab.backtest(simulation, variants, until="1m", seeds=1, **QUIET).methods()
    assert "included autoscalers (HorizontalAutoscaler)." in text
    assert "All runs used the scheduling policy kube-default." in text


def timed(count, seed=0):
    pods = k8slab.Workload.from_frame({"pod": ["x", "y", "z"], "cpu": 4, "memory": "1Gi"})
    schedulers = count and sim.Schedulers(count=count, decision_time="10ms")
    simulation = k8slab.Simulation(nodes(4, 4, 4), pods, policy="worst-fit", schedulers=schedulers, seed=seed)
    return simulation.run("1s", progress=False)


def test_text_of_a_run_gives_the_work_of_its_schedulers():
    # Three, two and one schedulers choose the same node, for 6 decisions of 10 ms.
    assert timed(3).text.startswith("The schedulers had 3 binding conflicts, and were busy 2 % of the time. The p95")
    assert "scheduler" not in timed(None).text


def test_texts_of_experiments_give_conflicts_and_a_short_wait():
    study = k8slab.sweep(timed, {"count": [1, 3]}, seeds=2, **QUIET)
    assert numbers(note_with(study, "schedulers", "count=3")) == [3, 2]
    removed = timed(1).counterfactual(schedulers=None, seeds=2, **QUIET)
    assert finding(removed).means[0] == 0 < finding(removed).means[1] < 1
    assert numbers(note_with(removed, "conflicts")) == [0, 3]
    assert numbers(note_with(removed.focus("cpu_requested_mean"), "mean wait"))[-2:] == [0, 0.02]


def test_text_names_each_loss_that_is_not_clearly_different():
    def trial(variant, seed):
        harm = (variant == "fast") * [1, 30, 1][seed]
        return {"wait_mean": 100 - 50 * (variant == "fast"), "false_alarms": harm, "downtime_percent": harm}

    result = k8slab.sweep(trial, {"variant": ["base", "fast"]}, seeds=3, metric="wait_mean", **QUIET)
    assert "to the downtime (not clearly different)" in result.text
    assert result.text.count("(not clearly different)") == 2

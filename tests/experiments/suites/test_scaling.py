"""`backtest` on a suite of loads."""

import math
import pickle
from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.datasets import load_suite
from k8slab.errors import InputError, InputWarning, Interrupted, PluginError
from k8slab.experiments.suites.scaling_phase import neutral_phase_ns
from k8slab.simulation import HorizontalAutoscaler, ThresholdAutoscaler, VerticalAutoscaler
from tests.support.answers import numbers

pytestmark = pytest.mark.filterwarnings("ignore:There is no tuned HPA", "ignore:No clear winner")


class Scheduled:
    """Sets the replicas by the minute."""

    period = "1m"

    def __init__(self, replicas):
        self.replicas = replicas

    def reconcile(self, cluster, actions):
        if (minute := round(cluster.time_s / 60)) in self.replicas:
            actions.scale("web", self.replicas[minute])


class Erratic:
    """Scales at random, also at time 0, and sometimes evicts a pod."""

    period = "20s"
    watches = ("pod_created",)
    last_s = -1

    def reconcile(self, cluster, actions):
        if cluster.time_s > self.last_s:
            self.last_s = cluster.time_s
            if cluster.rng.random() < 0.2 and (pods := cluster.pods(phase="running")):
                actions.evict(pods[0].name)
            actions.scale("web", int(cluster.rng.integers(0, 7)))


class Follow:
    def __init__(self, period):
        self.period = period

    def reconcile(self, cluster, actions):
        actions.scale("web", math.ceil(cluster.workload("web").cpu_usage_milli / 1000) + 1)


def minutes(*cores):
    return pd.Series(cores, index=60 * np.arange(len(cores)), dtype=float)


def run(suite, autoscalers, **options):
    return k8slab.backtest(suite=suite, autoscalers=autoscalers, workers=1, progress=False, **options)


def step_suite():
    return k8slab.suite_from_loads({"step": minutes(1.6, 1.6, 1.6, 4, 4, 4)}, startup="2m")


@pytest.fixture(scope="module")
def result():
    return run(step_suite(), {"late": Scheduled({2: 4}), "in time": Scheduled({1: 4})})


@pytest.mark.long
def test_score_charges_starting_replicas_and_unserved_load_but_not_the_first_start(result):
    late = result.frame.set_index("policy").loc["late"]
    # In replica-minutes: 2 replicas for 2 minutes and 4 for 4. In the fourth minute, 2 of 4 cores are unserved.
    assert late["replica_hours"] * 60 == pytest.approx(20)
    assert late["unserved_percent"] == pytest.approx(100 * 2 / 16.8)
    assert late["bound_replica_hours"] * 60 == pytest.approx(22)
    assert late["score"] == pytest.approx((20 + 20 * 2) / 22)


@pytest.mark.long
def test_resized_replicas_are_charged_by_their_cores():
    class Vertical:
        period = "1m"

        def reconcile(self, cluster, actions):
            if round(cluster.time_s / 60) == 2:
                actions.resize("web", {"cpu": 2})

    row = run(step_suite(), {"vertical": Vertical()}).frame.set_index("policy").loc["vertical"]
    assert row["replica_hours"] * 60 == pytest.approx(2 * 2 + 4 * 4)
    assert row["unserved_percent"] == 0


@pytest.mark.long
def test_perfect_foresight_reaches_the_bound(result):
    assert result.ranked()[0] == "in time"
    assert result.summary().loc[0, ["iqm", "unserved_percent"]].tolist() == pytest.approx([1, 0])


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.filterwarnings("ignore:With 1 seed")
@pytest.mark.parametrize("seed", range(4))
def test_no_autoscaler_beats_the_bound(seed):
    rng = np.random.default_rng(seed)
    # Loads just above whole numbers and short spikes are where leaving load unserved pays.
    cores = rng.integers(0, 5, 8) + rng.choice([0, 0.01, 0.5], 8)
    startup_minutes = seed % 3
    needed = np.ceil(cores - 0.05).astype(int).tolist()
    foresight = {minute: max(needed[minute : minute + startup_minutes + 1]) for minute in range(8)}
    autoscalers = {
        "foresight": Scheduled(foresight),
        "none": Scheduled({1: 0}),
        "erratic": Erratic(),
        "full HPA": HorizontalAutoscaler("web", 1, 20, target=100, scale_down={"window": 0}),
        "threshold": ThresholdAutoscaler("web", 1, 20),
    }
    suite = k8slab.suite_from_loads({"load": minutes(*cores)}, startup=60 * startup_minutes)
    assert run(suite, autoscalers, seeds=[seed]).frame["score"].min() >= 1 - 1e-12


@pytest.mark.long
def test_answer_leads_with_the_score_and_names_the_missing_baseline(result):
    answer = result.answer()
    assert (answer.split()[0], numbers(answer)[:2]) == ("late", [2.73, 1])
    assert numbers(answer.partition("unserved")[0])[-1] == 11.9
    assert answer.endswith("There is no tuned HPA, because the suite has no part for tuning.")
    assert result.worst_call() == "k8slab.backtest(suite=suite.select('step'), autoscalers=autoscalers)"


@pytest.mark.long
def test_built_in_suite_has_both_baselines_and_states_its_agreement():
    with pytest.warns(InputWarning, match="small has max_replicas=10, but the loads need up to 3. replicas"):
        result = run("autoscaling:large step, long startup", {"small": HorizontalAutoscaler("web")})
    assert result.policies == ["small", "default HPA", "tuned HPA"]
    assert result.ranked()[-1] == "small"
    assert f"the tuned HPA (target {load_suite('autoscaling').tuned_target} %)" in result.answer()
    for text in (result.answer(), result.methods()):
        assert "1 synthetic input" in text
        assert "three public traces (Kendall's tau of 0.20). The traces also differ" in text


@pytest.mark.parametrize(("period_s", "phase_s"), [(15, 7), (60, 30), (50, 5), (120, 0)])
def test_rise_at_180_s_waits_half_a_period(period_s, phase_s):
    assert neutral_phase_ns(step_suite().load("step"), period_s * 10**9) == phase_s * 10**9


@pytest.mark.long
def test_all_kinds_of_autoscaler_react_to_a_rise_equally_late():
    hpa = HorizontalAutoscaler("web", flags={"period": "1m", "sync_offset": 0})
    autoscalers = {"own": Follow("1m"), "HPA": hpa, "threshold": ThresholdAutoscaler("web", target_cpu=90, period="1m")}
    with pytest.warns(InputWarning, match="HPA: sync_offset has no effect"):
        result = run(k8slab.suite_from_loads({"step": minutes(1.6, 1.6, 1.6, 4, 4)}, startup=0), autoscalers)
    for name in autoscalers:
        serving = result.about(name).plot.replicas().patches[0].get_data()
        assert serving.edges[serving.edges > 3][0] == 3.5  # minutes


@pytest.mark.long
def test_period_gains_nothing_from_coinciding_with_the_samples():
    suite = k8slab.suite_from_loads({"noisy": minutes(*np.random.default_rng(0).uniform(6, 14, 120))}, startup="15s")
    scores = run(suite, {period: Follow(period) for period in ("59s", "60s", "60010ms", "61s")}).frame["score"][:4]
    assert scores.max() < 1.05 * scores.min()


@pytest.mark.long
def test_giving_up_at_a_surge_makes_no_winner(tmp_path, undrawn):
    loads = {**dict.fromkeys("abc", minutes(*[4] * 10)), "launch": minutes(4, 4, *[16] * 8)}
    run(k8slab.suite_from_loads(loads, startup=0), {"idle": Scheduled({1: 4})}).save(tmp_path)
    result = k8slab.load(tmp_path)
    # In replica-minutes, idle uses 41 on each load. On the launch, it leaves 96 of 136 unserved.
    scores = [41 / 40, ((41 / 40) ** 3 * (41 + 20 * 96) / 136) ** 0.25]
    assert result.summary().loc[0, ["iqm", "geomean"]].tolist() == pytest.approx(scores)
    assert result.text.startswith("No clear winner: idle leads by interquartile mean, but default HPA")
    assert result.text.count("No clear winner") == 1
    assert '"launch"' in result.text
    assert 'The worst input of idle is "launch"' in result.about("default HPA").text
    assert result.plot.replicas().get_title("left") == "launch"
    report = result._report_html()
    assert all(f'alt="{kind} load"' in report for kind in ("Typical", "Worst"))


@pytest.mark.long
def test_hpa_is_tuned_on_the_tuning_part_only():
    loads = {"doubling": minutes(4, 4, 4, 4, 8, 8), "constant": minutes(*[8] * 6)}
    targets = [run(k8slab.suite_from_loads(loads, startup="1m", tune=[name]), None).tuned_target for name in loads]
    # Only a target of about 50 % keeps the replicas for a load that doubles. A constant load needs no spare replicas.
    assert 45 <= targets[0] <= 55
    assert targets[1] >= 75


@pytest.mark.long
def test_one_seed_decides_only_between_autoscalers_that_draw_no_random_numbers():
    with pytest.warns(InputWarning, match="With 1 seed, no loss can be significant"):
        result = run(step_suite(), {"erratic": Erratic(), "fixed": Scheduled({})})
    assert result.frame["exact"].tolist() == [False, True, True]
    assert result.by_input("erratic")["outcome"].tolist() == ["tie"]


@pytest.mark.long
def test_result_is_saved_and_loaded(result, tmp_path):
    result.save(tmp_path)
    for copy in (k8slab.load(tmp_path), pickle.loads(pickle.dumps(result))):
        assert (type(copy), copy.answer(), copy.methods()) == (k8slab.SuiteBacktest, result.answer(), result.methods())
    with pytest.raises(InputError, match="call backtest with them"):
        k8slab.rerun(tmp_path / "manifest.json")


@pytest.mark.long
def test_plot_and_report_show_both_parts_of_the_score(result):
    points = {line.get_label(): line.get_xydata()[0].tolist() for line in result.plot().lines}
    assert points["late (2.73)"] == pytest.approx([20 / 22, 100 * 2 / 16.8])
    assert points["bound (1.00)"] == [1, 0]
    assert "plus 20 for each core-hour of unserved load" in result._report_html()
    assert "replica-hours / bound" in result.to_latex()


@pytest.mark.long
@pytest.mark.parametrize(
    ("raised", "expected", "message"),
    [(ValueError, PluginError, "input 'step', seed 0: mine: "), (KeyboardInterrupt, Interrupted, "after 0 of 2 runs")],
)
def test_exception_in_a_controller_ends_the_backtest(raised, expected, message):
    class Failing(Scheduled):
        def reconcile(self, cluster, actions):
            raise raised

    with pytest.raises(expected, match=message):
        run(step_suite(), {"mine": Failing({})})


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"autoscalers": [HorizontalAutoscaler("api")]}, "the Deployment of a suite is named 'web'"),
        ({"autoscalers": [VerticalAutoscaler("web")]}, "A suite scores numbers of replicas"),
        ({"autoscalers": {"tuned HPA": Scheduled({})}}, "is a baseline that the suite adds"),
        ({"autoscalers": {"mine": Scheduled}}, "pass an instance"),
        ({"until": "1h"}, "cannot be combined with until.*suite_from_loads"),
        ({"suite": "gpu"}, "run it with compare"),
        ({"suite": None}, "needs a Run or a Simulation"),
    ],
)
def test_invalid_arguments_are_refused(arguments, message):
    with pytest.raises(InputError, match=message):
        k8slab.backtest(**{"suite": "autoscaling", **arguments})


def test_suite_of_loads_is_only_for_backtest_and_its_score():
    with pytest.raises(InputError, match="has loads; run it with backtest"):
        k8slab.compare(suite="autoscaling")
    with pytest.raises(InputError, match="ranks by its score"):
        load_suite("autoscaling").with_metric("replica_hours")


def test_recorded_loads_are_scaled_to_replicas_of_one_core(tmp_path):
    file = tmp_path / "load.csv"
    file.write_text("Time,cpu\n0,2\n60,3\n")
    loads = {"shop": file, "old": minutes(2, 4)}
    suite = k8slab.suite_from_loads(loads, startup="5s", cpu_per_replica="500m", tune=["old"])
    assert (list(suite.tuning), list(suite.inputs)) == (["old"], ["shop"])
    load = suite.load("shop")
    assert load.to_series().to_dict() == {0: 4, 60: 6, 120: 6}
    assert (load.initial_replicas, load.startup_ns) == (5, 5 * 10**9)
    assert replace(suite, inputs={"shop": suite.tuning["old"]}).digest("shop") != suite.digest("shop")


@pytest.mark.parametrize(
    ("loads", "options", "message"),
    [
        ([minutes(1, 2)], {}, "expected a mapping"),
        ({"tune": minutes(1, 2)}, {}, "cannot be the name"),
        ({"a": minutes(0, 0)}, {}, "'a': it is 0 throughout"),
        ({"a": minutes(1, 600)}, {}, "larger cpu_per_replica"),
        ({"a": minutes(1, 2)}, {"cpu_per_replica": 0}, "more than 0"),
        ({"a": minutes(1, 2)}, {"tune": ["b"]}, "unknown load"),
        ({"a": minutes(1, 2)}, {"tune": ["a"]}, "no input in the part 'report'"),
    ],
)
def test_invalid_loads_are_refused(loads, options, message):
    with pytest.raises(InputError, match=message):
        k8slab.suite_from_loads(loads, startup="30s", **options)

"""A run copies its controllers, and uses the user's other objects as they are."""

import array
import gc
import threading
import time
import weakref
from contextlib import nullcontext

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputWarning, StateConflict

CLUSTER = k8slab.Cluster.from_frame({"node": list("abc"), "cpu": 64, "memory": "64Gi"})
WEB = sim.Deployment("web", {"cpu": 1}, replicas=4)


def nodes(run):
    return "".join(run.frames.pods["node"])


class RoundRobin:
    def __init__(self, table=None):
        self.turn = 0
        self.table = table

    def score(self, free_cpu_milli, score):
        score[:] = np.arange(3) == self.turn % 3
        self.turn += 1


class Monitor:
    period = "1m"

    def __init__(self, shared):
        self.shared = shared
        self.calls = 0

    def reconcile(self, cluster, actions):
        self.calls += 1


def simulation(plugin, *controllers, workload=WEB):
    return k8slab.Simulation(CLUSTER, workload, policy=k8slab.score_plugin(plugin.score), controllers=controllers)


@pytest.mark.parametrize("is_stepped", [False, True])
@pytest.mark.parametrize("shares_itself", [False, True])
def test_a_plugin_learns_beside_a_controller(is_stepped, shares_itself):
    plugin = RoundRobin(np.ones(3))
    for _ in range(3):
        monitor = Monitor(plugin if shares_itself else plugin.table)
        inputs = simulation(plugin, monitor)
        run = inputs.start("2m", progress=False).finish() if is_stepped else inputs.run("2m", progress=False)
    assert plugin.turn == 12
    assert monitor.calls == 0 < run.controllers["Monitor"].calls
    assert run.controllers["Monitor"].shared is monitor.shared


def test_an_ambiguous_repetition_is_refused_and_the_advice_works():
    plugin = RoundRobin()
    first = simulation(plugin, Monitor(plugin))
    run = first.run("2m", progress=False)
    with pytest.raises(StateConflict, match=r"RoundRobin.turn.*run.simulation.replaced.*new Monitor"):
        first.run("2m", progress=False)
    assert plugin.turn == 4
    assert nodes(run.simulation.replaced(seed=1).run("2m", progress=False)) == nodes(run) == "abca"
    assert nodes(simulation(plugin, Monitor(plugin)).run("2m", progress=False)) == "bcab"


def test_a_repetition_works_once_the_user_has_reset_the_state():
    plugin = RoundRobin()
    first = simulation(plugin, Monitor(plugin))
    first.run("2m", progress=False)
    plugin.turn = 0
    assert nodes(first.run("2m", progress=False)) == "abca"


def test_the_check_keeps_no_run_alive():
    plugin = RoundRobin()
    first = simulation(plugin, Monitor(plugin))
    run = weakref.ref(first.run("2m", progress=False))
    gc.collect()
    assert run() is None


def test_each_run_of_a_sweep_starts_from_the_same_state():
    plugin = RoundRobin()
    first = simulation(plugin, Monitor(plugin))

    def trial(size, seed):
        return "abc".index(nodes(first.replaced(seed=seed).run("2m", progress=False))[0])

    result = k8slab.sweep(trial, {"size": [1]}, seeds=3, workers=1, progress=False)
    assert result.frame["value"].tolist() == [0, 0, 0]
    assert plugin.turn == 0


@pytest.mark.parametrize("has_controller", [False, True])
def test_a_counterfactual_begins_with_the_state_of_the_start(has_controller):
    plugin = RoundRobin()
    run = simulation(plugin, *[Monitor(plugin)][:has_controller]).run("1m", progress=False)
    for _ in range(2):
        assert nodes(run.counterfactual(priority_classes={"unused": 1}, progress=False).other) == "abca"
    assert plugin.turn == 4


def test_a_counterfactual_resets_a_closure():
    turns = [0]

    @k8slab.score_plugin
    def rotating(free_cpu_milli, score):
        score[:] = np.arange(3) == turns[0] % 3
        turns[0] += 1

    run = k8slab.Simulation(CLUSTER, WEB, policy=rotating).run("1m", progress=False)
    assert nodes(run.counterfactual(priority_classes={"unused": 1}, progress=False).other) == "abca"
    assert turns == [4]


def test_a_fork_has_its_own_plugin():
    plugin = RoundRobin()
    run = simulation(plugin, Monitor(plugin)).start("5m", progress=False).advance("1m")
    fork = run.fork()
    for side in (fork, run):
        side.actions.scale("web", 6)
    assert nodes(fork.finish()) == "abcabc"
    assert plugin.turn == 4
    assert nodes(run.finish()) == "abcabc"
    assert plugin.turn == 6


def test_a_run_to_completion_that_starts_again_learns_once():
    """The jobs take three days in turn, but the first time limit is less than two."""
    jobs = k8slab.Workload.from_frame({"count": [27], "cpu": 64, "memory": "1Gi", "arrival_s": 0, "duration_s": 28_800})
    plugin = RoundRobin()
    inputs = simulation(plugin, workload=jobs).replaced(faults=[sim.NodeFailures(mtbf="100000d", repair="1m")])
    run = inputs.run("completion", progress=False)
    assert run.until_ns >= 3 * 86_400 * 10**9
    assert plugin.turn == 27


def test_a_lock_and_an_open_file_are_shared(tmp_path):
    class Logging:
        period = "1m"

        def __init__(self, file):
            self.lock, self.file, self.times = threading.Lock(), file, []

        def reconcile(self, cluster, actions):
            self.times.append(cluster.time_s)
            self.file.write("x")

    with (tmp_path / "log").open("w") as file:
        mine = Logging(file)
        own = k8slab.Simulation(CLUSTER, WEB, controllers=[mine]).run("2m", progress=False).controllers["Logging"]
    assert own.lock is mine.lock
    assert mine.times == []
    assert (tmp_path / "log").read_text() == "x" * len(own.times) != ""


def test_a_change_between_steps_is_recorded_for_every_open_run():
    bonus = np.zeros(3)

    @k8slab.score_plugin
    def favorite(free_cpu_milli, score):
        score[:] = free_cpu_milli + bonus

    inputs = k8slab.Simulation(CLUSTER, sim.Deployment("web", {"cpu": 1}, replicas=3), policy=favorite)
    runs = [inputs.start("5m", progress=False).advance("1m") for _ in range(2)]
    bonus[2] = 1e6
    for run in runs:
        run.actions.scale("web", 6)
        result = run.finish()
        assert nodes(result) == "abcccc"
        assert "change bonus" in str(result.manifest()["actions"])
        assert nodes(result.counterfactual(seed=1, progress=False).other) == "abcccc"
    assert bonus.tolist() == [0, 0, 1e6]


def test_explain_gives_no_scores_that_the_run_did_not_have():
    plugin = RoundRobin()
    run = simulation(plugin).run("1m", progress=False)
    assert "not available, because a plugin reads RoundRobin.turn" in run.explain(run.frames.pods["pod"].iloc[0]).text
    assert plugin.turn == 4


def test_explain_scores_with_a_plugin_that_only_logs_and_leaves_its_log():
    class Logging:
        def __init__(self):
            self.log = []

        def score(self, free_cpu_milli, score):
            score[:] = [19, 0, 0]
            self.log.append(1)

    plugin = Logging()
    run = simulation(plugin).run("1m", progress=False)
    assert "by 19" in run.explain(run.frames.pods["pod"].iloc[0]).text
    assert plugin.log == [1] * 4


class Timing(RoundRobin):
    """A controller and a plugin whose state no repetition reaches again."""

    period = "1m"

    def score(self, free_cpu_milli, score):
        super().score(free_cpu_milli, score)
        self.called_ns = time.perf_counter_ns()

    def reconcile(self, cluster, actions):
        pass


def test_a_fork_whose_controller_would_differ_is_refused():
    agent = Timing()
    run = simulation(agent, agent).start("5m", progress=False).advance("1m")
    with pytest.raises(StateConflict, match="cannot fork"):
        run.fork()
    assert nodes(run.finish()) == "abca"


@pytest.mark.long
@pytest.mark.parametrize("is_stepped", [False, True])
@pytest.mark.parametrize("new_sign", [1, -1])
def test_a_change_that_compiled_code_misses_is_refused(is_stepped, new_sign):
    sign = np.ones(1)

    @k8slab.node_score
    def roomy(node, pod):
        return sign[0] * node.free_cpu_milli

    class Tuner:
        period = "1m"

        def reconcile(self, cluster, actions):
            sign[0] = new_sign

    inputs = k8slab.Simulation(CLUSTER, WEB, policy=roomy, controllers=[Tuner()])
    with pytest.raises(StateConflict, match=r"roomy. changed") if new_sign < 0 else nullcontext():
        run = inputs.start("2m", progress=False).finish() if is_stepped else inputs.run("2m", progress=False)
        assert nodes(run) == "abca"


@pytest.mark.long
@pytest.mark.parametrize("workers", [1, 2])
def test_experiments_repeat_a_change_between_steps(workers):
    sign = [1]

    @k8slab.score_plugin
    def signed(free_cpu_milli, score):
        score[:] = sign[0] * free_cpu_milli

    class InUse(k8slab.Reporter):
        def metrics(self, run):
            return {"in_use": (run.frames.pods["node"].nunique(), "count")}

    web = sim.Deployment("web", {"cpu": 1})
    run = k8slab.Simulation(CLUSTER, web, policy=signed, reporters=[InUse()]).start("5m", progress=False).advance("1m")
    sign[0] = -1
    run.actions.scale("web", 3)
    result = run.finish()
    assert nodes(result) == "aaa"
    options = {"seeds": 2, "workers": workers, "progress": False}
    pairs = result.counterfactual(priority_classes={"unused": 1}, **options).pairs
    assert [side["in_use"][0] for pair in pairs for side in pair] == [1] * 4
    backtest = k8slab.backtest(result.simulation, [Monitor(None)], until="5m", **options)
    assert backtest.frame["in_use"].tolist() == [1, 1]


class Slotted:
    __slots__ = ("__count",)

    def __init__(self):
        self.__count = 0

    def advance(self):
        self.__count += 1
        return self.__count


class Inheriting(Slotted):
    __slots__ = ()


class Table(dict):
    count = 0

    def advance(self):
        self.count += 1
        return self.count


def add_to_first(items):
    items[0] += 1
    return items[0]


def add_to_cell(frame):
    frame.loc[0, "count"] += 1
    return frame.loc[0, "count"]


COUNTERS = {
    "slots": (Slotted, Slotted.advance),
    "inherited slots": (Inheriting, Slotted.advance),
    "attribute of a dict": (Table, Table.advance),
    "bytearray": (lambda: bytearray(1), add_to_first),
    "array": (lambda: array.array("i", [0]), add_to_first),
    "series": (lambda: pd.Series([0]), add_to_first),
    "frame": (lambda: pd.DataFrame({"count": [0]}), add_to_cell),
    "generator": (lambda: np.random.RandomState(1), lambda generator: generator.random()),
}


@pytest.mark.parametrize("kind", COUNTERS)
def test_a_run_that_starts_again_resets_each_kind_of_state(kind):
    make, advance = COUNTERS[kind]

    class Counting:
        def __init__(self):
            self.counter = make()

        def score(self, free_cpu_milli, score):
            score[:] = 0 * advance(self.counter)

    jobs = k8slab.Workload.from_frame({"count": [27], "cpu": 64, "memory": "1Gi", "arrival_s": 0, "duration_s": 28_800})
    plugin = Counting()
    counter = plugin.counter
    inputs = simulation(plugin, workload=jobs).replaced(faults=[sim.NodeFailures(mtbf="100000d", repair="1m")])
    inputs.run("completion", progress=False)
    plain = make()
    expected = [advance(plain) for _ in range(28)]
    assert plugin.counter is counter
    assert advance(counter) == expected[-1]


class Weighted:
    def __init__(self, weight):
        self.weight = weight

    def score(self, free_cpu_milli, score):
        score[:] = self.weight * free_cpu_milli


class OtherWeighted(Weighted):
    pass


def run_with_changed_weight(first, second):
    scores = [k8slab.score_plugin(item.score, name=name) for name, item in (("one", first), ("two", second))]
    policy = k8slab.policy("first-fit").with_score(scores[0]).with_score(scores[1])
    run = k8slab.Simulation(CLUSTER, sim.Deployment("web", {"cpu": 1}), policy=policy).start("5m", progress=False)
    run.advance("1m")
    first.weight = -5
    run.actions.scale("web", 3)
    return run.finish()


def test_a_change_in_one_of_two_objects_is_repeated_only_in_that_one():
    run = run_with_changed_weight(Weighted(1), OtherWeighted(2))
    assert nodes(run.counterfactual(seed=1, progress=False).other) == nodes(run) == "aaa"


def test_a_change_that_fits_two_objects_is_not_recorded():
    run = run_with_changed_weight(Weighted(1), Weighted(2))
    with pytest.warns(InputWarning, match="Weighted.weight changed. That was not recorded"):
        run.counterfactual(seed=1, progress=False)
    assert "change" not in str(run.manifest()["actions"])


def test_a_manifest_has_only_the_checksum_of_a_changed_text():
    def actions(token):
        plugin = RoundRobin("first")
        run = k8slab.Simulation(CLUSTER, WEB, policy=k8slab.score_plugin(lambda score: score.fill(len(plugin.table))))
        run = run.start("5m", progress=False).advance("1m")
        plugin.table = token
        return str(run.finish().manifest()["actions"])

    assert "RoundRobin.table" in actions("hunter2-a")
    assert "hunter" not in actions("hunter2-a")
    assert actions("hunter2-a") == actions("hunter2-a") != actions("hunter2-b")


def test_repeating_a_change_leaves_a_dict_that_has_no_copy():
    table = {"weight": 1, "numbers": (number for number in range(3))}
    run = k8slab.Simulation(CLUSTER, WEB, policy=k8slab.score_plugin(lambda score: score.fill(table["weight"])))
    run = run.start("5m", progress=False).advance("1m")
    table["weight"] = 2
    run.finish().counterfactual(seed=1, progress=False)
    assert table["weight"] == 2

"""Methods paragraphs, tables and reports keep the facts that a reader needs."""

import warnings
from dataclasses import replace

import pandas as pd
import pytest

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from k8slab.analysis.reports.table_layout import column_groups
from k8slab.errors import InputError
from k8slab.experiments.runtime.counterfactual_output import changed_settings
from k8slab.simulation.raft.setting_text import lab_sentences

CLUSTER = k8slab.Cluster.from_frame({"node": list("abc"), "cpu": 8, "memory": "32Gi"})
WEB = sim.Deployment("web", {"cpu": 1}, replicas=4, load=sim.Load(cpu=3))
SERVICE = k8slab.Simulation(CLUSTER, [WEB, sim.Deployment("idle", {"cpu": 1}, replicas=2)], start_ready=True)
QUIET = {"seeds": 2, "workers": 1, "progress": False}


@pytest.fixture(scope="module")
def backtest():
    scalers = {f"target {target}": sim.HorizontalAutoscaler("web", 1, 20, target=target) for target in (50, 75)}
    return k8slab.backtest(SERVICE, scalers, until="6m", **QUIET)


@pytest.mark.long
def test_backtest_and_sweep_state_the_cluster(backtest):
    sweep = k8slab.sweep(lambda until, seed: SERVICE.run(until), {"until": ["1m"]}, **QUIET)
    for result in (backtest, sweep):
        assert "began with 3 nodes (8 cores and 32 GiB each)" in result.methods()


@pytest.mark.long
def test_methods_state_each_of_many_faults_and_events():
    events = [{"at": f"{second}s", "node": "a", "duration": "1s"} for second in range(10, 58, 2)]
    faults = [
        sim.ListedFailures(events=events[:10]),
        *(sim.ListedFailures(events=[one], name=one["at"]) for one in events[10:]),
    ]
    methods = SERVICE.replaced(faults=faults).run("1m").methods()
    assert [event for event in events if f"at {event['at'][:-1]} s for 1 s" not in methods] == []


@pytest.mark.long
def test_sweep_of_labs_states_its_crash_after_many_requests():
    writes = [raft.Request(f"{ms}ms", client=ms, kind="put", key="x") for ms in range(600, 900, 50)]
    actions = [*writes, raft.Crash("1s", raft.LEADER)]
    result = k8slab.sweep(lambda n, seed: raft.RaftLab(n, seed).run(*actions, until="2s"), {"n": [3]}, **QUIET)
    assert "We injected a crash of the leader at 1 s. A crashed member stayed down." in result.methods()
    assert "Clients sent 6 writes between 0.6 s and 0.85 s, at intervals of 0.05 s." in result.methods()
    assert "network had a uniform one-way delay of 1 to 5 ms, with no loss." in result.methods()
    assert "_ns" not in result.methods()


@pytest.mark.parametrize(
    ("action", "words"),
    [
        (raft.Crash("1s", "a", "2s"), "a crash of a (restarted after 2 s)"),
        (raft.Partition("1s", (("a",), ("b", "c"))), "a partition into (a) and (b, c)"),
        (raft.CutOneWay("1s", raft.LEADER, "b"), "a cut of the link from the leader to b"),
        (raft.ChangeMembers("1s", (raft.Change("remove", "c"),)), "a membership change (remove c)"),
    ],
)
def test_raft_fault_is_stated_in_words(action, words):
    schedule = raft.Schedule(("a", "b", "c"), actions=(action,))
    assert f"We injected {words} at 1 s." in lab_sentences(schedule, raft.RaftConfig(), raft.Raft)


def test_repeated_raft_fault_gives_its_delay_once():
    actions = [one for at in (1, 3) for one in (raft.Isolate(f"{at}s", "a"), raft.Heal(f"{at}.5s"))]
    sentences = lab_sentences(raft.Schedule(("a", "b", "c"), actions=tuple(actions)), raft.RaftConfig(), raft.Raft)
    assert "We injected the isolation of a at 1 s and 3 s; the healing of all links 0.5 s after each." in sentences


def test_split_table_repeats_the_columns_that_identify_its_rows():
    rows = [[first, second, *["x" * 30] * 4] for first in "ab" for second in "cd"]
    assert column_groups("abcdef", rows) == [[0, 1, 2, 3, 4], [0, 1, 5]]


class Scaler:
    period = "1m"

    def __init__(self, replicas):
        self.replicas = replicas

    def reconcile(self, cluster, actions):
        actions.scale("web", self.replicas)


@pytest.mark.parametrize(
    ("settings", "changes"),
    [
        ({"health": sim.Health(detector=sim.LeaseMonitor(grace="20s"))}, {"health.detector.grace": ("50s", "20s")}),
        ({"controllers": [Scaler(5)]}, {"controllers.replicas": ("4", "5")}),
        ({"store": sim.Store(members=5)}, {"store": ("none", "Store (members: 5)")}),
        (
            {"workload": [replace(part, replicas=7) for part in SERVICE.parts]},
            {"workload[0].replicas": ("4", "7"), "workload[1].replicas": ("2", "7")},
        ),
    ],
)
def test_counterfactual_names_the_setting_that_differs(settings, changes):
    base = SERVICE.replaced(controllers=[Scaler(4)])
    assert changed_settings(base, base.replaced(**settings)) == changes


@pytest.mark.long
@pytest.mark.parametrize("workers", [1, pytest.param(2, marks=pytest.mark.long)])
def test_sweep_gives_each_warning_once(workers, tmp_path):
    def trial(size, seed):
        warnings.warn("shared", k8slab.errors.InputWarning, stacklevel=1)
        warnings.warn(f"size {size}", RuntimeWarning, stacklevel=1)
        return size

    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        k8slab.sweep(trial, {"size": [1, 2]}, out=tmp_path / "out", **QUIET | {"workers": workers})
    found = sorted((str(one.message), one.category.__name__) for one in caught)
    assert found == [("shared", "InputWarning"), ("size 1", "RuntimeWarning"), ("size 2", "RuntimeWarning")]


@pytest.mark.long
def test_timeline_ends_at_the_replicas_that_each_target_needs(backtest):
    last = backtest.timeline.groupby("autoscaler").last()
    assert last[["replicas", "load_replicas", "nodes"]].to_numpy().tolist() == [[3 / 0.5, 3, 3], [3 / 0.75, 3, 3]]
    with pytest.raises(InputError, match="has no timeline"):
        replace(backtest, timeline=None).plot.timeline()


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_report_of_a_saved_backtest_has_replicas_and_no_column_of_zeros(backtest, tmp_path):
    backtest.save(tmp_path / "out")
    loaded = k8slab.load(tmp_path / "out")
    pd.testing.assert_frame_equal(loaded.timeline, backtest.timeline)
    report = loaded._report_html()
    assert 'alt="Serving replicas over time"' in report
    assert "p95 wait time (s)" in loaded.table().columns
    assert "p95 wait time (s)" not in report
    assert "0 in every run: p95 wait time" in report

"""Nodes that join during a run are subject to the same faults and detection as the initial nodes."""

import numpy as np
import pytest

import k8slab
from k8slab.domain.cluster.columns import Codes, Names
from k8slab.domain.health.probe_times import Probes
from k8slab.domain.health.probes import Probe, ProbeKind
from k8slab.domain.instants import SECOND_NS as S
from k8slab.domain.streams import Streams
from k8slab.simulation import ClusterAutoscaler, DaemonSet, Deployment, InstanceType, NodeGroup, cluster_of
from k8slab.simulation.health.added_nodes import AddedNode, InitialFaults, make_fault_sampler
from k8slab.simulation.health.fault_times import FaultTargets, combine_faults
from k8slab.simulation.health.heartbeat_faults import FlappingHeartbeats, LateHeartbeats, LostHeartbeats, SlowNodes
from k8slab.simulation.health.node_failures import CorrelatedFailures, ListedFailures, NodeFailures, RackFailures
from k8slab.simulation.health.specs import Health

FOUR = InstanceType(name="four", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=0.2, boot="90s")
GROUP = NodeGroup(name="web", instance_type=FOUR, min_size=1, initial=1, max_size=12)
HOUR = 3600 * S
DAY = 24 * HOUR


def simulation(faults, replicas=14, health=None, seed=0, **options):
    parts = [
        Deployment("app", {"cpu": "1", "memory": "1Gi"}, replicas=replicas),
        DaemonSet("agent", {"cpu": "100m", "memory": "1Mi"}),
    ]
    autoscaler = ClusterAutoscaler(groups=[GROUP], **options)
    return k8slab.Simulation(
        cluster_of([GROUP]), parts, autoscalers=[autoscaler], faults=faults, health=health, seed=seed
    )


ALL_FAULTS = [
    NodeFailures(mtbf="2h", repair="20m"), FlappingHeartbeats(mtbf="6h"), LostHeartbeats(probability=0.01),
    LateHeartbeats(probability=0.01), SlowNodes(mtbf="6h"),
    CorrelatedFailures(mtbf="12h", label="node-group", probability=0.5),
]  # fmt: skip


@pytest.mark.long
def test_added_nodes_fail_at_same_rate_and_are_detected():
    run = simulation(ALL_FAULTS, seed=3).run("12h")
    run._world.state.check()
    faults, intervals = run.frames.faults, run.frames.node_intervals.set_index("node")
    by_node = faults[faults["fault"] == "node"].groupby("node").size()
    assert (by_node.drop("web-0", errors="ignore") > 0).sum() >= 4
    # About five nodes for 12 h, each down once per 140 minutes.
    hours = (intervals["ended_s"] - intervals["joined_s"]).sum() / 3600
    assert 0.5 < by_node.sum() / (hours / (2 + 1 / 3)) < 1.6
    for row in faults.itertuples():
        interval = intervals.loc[row.node]
        assert interval["joined_s"] * S <= row.start_ns < row.end_ns <= interval["ended_s"] * S + 1, row
    found = run.frames.detections
    long = found[found["up_s"] - found["down_s"] > 61]
    assert set(long["node"]) - {"web-0"}
    # The delay is 0 if the node was already suspected because of flapping. A late heartbeat that is still on its way
    # when the node fails postpones the detection.
    late = faults[faults["fault"] == "late-heartbeats"]
    arrival_s = late["end_ns"] / S + late["detail"].str.extract(r"late by (\S+) s", expand=False).astype(float)
    for row in long.itertuples():
        on_its_way = arrival_s[(late["node"] == row.node) & (late["start_ns"] / S < row.down_s)]
        assert row.down_s <= row.found_s <= max([row.down_s, *on_its_way]) + 60, row
    # The conditions set during the run match the suspicions computed afterward.
    health = run.frames.health
    unknown_counts = health[health["condition"] == "Unknown"].groupby("node").size()
    suspicions = run._world.parts.lives.heartbeats.suspicions(Health().detector)
    names = [run._world.state.node_name(row) for row in suspicions.node_rows.tolist()]
    alive = [
        n for n, at in zip(names, suspicions.start_ns.tolist(), strict=True) if at < intervals.loc[n, "ended_s"] * S
    ]
    assert unknown_counts.to_dict() == {name: alive.count(name) for name in set(alive)}
    assert (run.frames.healing["node"].isin(set(intervals.index) - {"web-0"})).any()


@pytest.mark.long
def test_the_same_seed_gives_the_same_bytes(tmp_path):
    files = [simulation(ALL_FAULTS, seed=3).run("3h").save(tmp_path / name) for name in ("one", "two")]
    for name, path in files[0].items():
        assert path.read_bytes() == files[1][name].read_bytes(), name


@pytest.mark.long
def test_faults_of_initial_nodes_do_not_depend_on_added_nodes():
    def first_node_faults(replicas):
        faults = simulation(ALL_FAULTS[:-1], replicas, seed=5, scale_down=False).run("6h").frames.faults
        return faults[faults["node"] == "web-0"].reset_index(drop=True)

    few, many = first_node_faults(3), first_node_faults(30)
    assert len(few)
    assert few.equals(many)


@pytest.mark.long
def test_added_node_joins_ongoing_group_outage():
    outage = {"at": "60s", "duration": "10m", "label": "node-group", "value": "web"}
    run = simulation([ListedFailures(events=[outage])], replicas=5).run("1h")
    faults = run.frames.faults
    # web-1 is requested at 10 s and boots for 90 s, so it joins during the outage.
    assert faults[["node", "start_ns", "end_ns"]].values.tolist() == [
        ["web-0", 60 * S, 660 * S],
        ["web-1", 100 * S, 660 * S],
    ]
    health = run.frames.health
    assert set(health[health["condition"] == "Unknown"]["node"]) == {"web-0", "web-1"}
    assert run.frames.detections["found_s"].notna().all()


@pytest.mark.long
def test_slow_added_nodes_fail_probes():
    slow = {"at": "10m", "duration": "30m", "label": "node-group", "value": "web", "effect": "slow", "amount": 30.0}
    probes = Probes(liveness=Probe(ProbeKind.LIVENESS))
    run = simulation([ListedFailures(events=[slow])], health=Health(probes={"app": probes})).run("1h")
    restarts = run.frames.healing
    restarts = restarts[restarts["action"] == "restart"]
    assert len(set(restarts["node"])) > 1


@pytest.mark.long
def test_removed_node_has_no_further_faults():
    jobs = k8slab.simulation.Job(
        "crunch", {"cpu": "1", "memory": "1Gi"}, completions=20, parallelism=20, durations="30m"
    )
    run = k8slab.Simulation(
        cluster_of([GROUP]),
        jobs,
        autoscalers=[ClusterAutoscaler(groups=[GROUP])],
        faults=[NodeFailures(mtbf="1h", repair="5m")],
        seed=1,
    ).run("12h")
    intervals, faults = run.frames.node_intervals.set_index("node"), run.frames.faults
    assert (intervals["end"] == "removed").sum() == 4
    assert len(faults) == run.metrics["faults_told"][0] < run._world.sink.count("faults")
    assert len(run.frames.detections) == (faults["fault"] == "node").sum()
    for row in faults.itertuples():
        assert row.end_ns <= intervals.loc[row.node, "ended_s"] * S + 1


# -- draws ----------------------------------------------------------------------------


def initial_faults(fault, racks=("a", "a", "b"), seed=1):
    rows = [f"n-{row}" for row in range(len(racks))]
    targets = FaultTargets(Names(rows), {"rack": Codes.of(racks)})
    streams = Streams(seed)
    drawn = combine_faults([fault.draw(targets, 100 * DAY, streams.generator(f"faults/{fault.name}"))])
    return InitialFaults(targets, drawn, 100 * DAY, streams)


def added_node(name, row, rack="a", at=DAY, neighbours=()):
    return AddedNode(row, name, {"rack": rack}, at, lambda label: list(neighbours))


def lists(times):
    return [column.tolist() for column in times]


@pytest.mark.long
@pytest.mark.parametrize("fault", [*ALL_FAULTS[:5], CorrelatedFailures(mtbf="5d")], ids=lambda fault: fault.kind)
def test_draws_depend_only_on_seed_and_node_name(fault):
    initial = initial_faults(fault)
    one = make_fault_sampler(fault, initial)(added_node("x", 3))
    assert len(one.start_ns)
    assert (one.start_ns >= DAY).all()
    assert set(one.node_row.tolist()) == {3}
    others = make_fault_sampler(fault, initial)
    others(added_node("y", 3, rack="b"))
    again = others(added_node("x", 4))
    assert lists(one._replace(node_row=one.node_row + 1)) == lists(again)
    other_name, other_seed = (
        make_fault_sampler(fault, initial),
        make_fault_sampler(fault, initial_faults(fault, seed=2)),
    )
    assert lists(other_name(added_node("z", 3)))[0] != lists(one)[0] != lists(other_seed(added_node("x", 3)))[0]


@pytest.mark.long
def test_named_node_faults_and_pod_faults_skip_added_nodes():
    named = NodeFailures(mtbf="1h", nodes=["n-0"])
    crash = k8slab.simulation.PodCrashes(mtbf="1h")
    for fault in (named, crash):
        assert not len(make_fault_sampler(fault, initial_faults(fault))(added_node("x", 3)).start_ns)


def test_nodes_of_new_rack_share_its_outages():
    fault = RackFailures(mtbf="5d", repair="1h")
    draw = make_fault_sampler(fault, initial_faults(fault))
    known = draw(added_node("x", 3, rack="a"))
    mine = initial_faults(fault).drawn
    expected = mine.take((mine.node_row == 0) & (mine.end_ns > DAY))
    assert known.end_ns.tolist() == expected.end_ns.tolist()
    first, late = draw(added_node("y", 4, rack="c")), draw(added_node("z", 5, rack="c", at=50 * DAY))
    assert len(first.start_ns) > 5
    assert first.start_ns.tolist() != known.start_ns.tolist()
    assert late.end_ns.tolist() == [end for end in first.end_ns.tolist() if end > 50 * DAY]
    only = RackFailures(mtbf="5d", values=["b"])
    assert not len(make_fault_sampler(only, initial_faults(only))(added_node("x", 3)).start_ns)


def test_correlated_failures_spread_to_and_from_added_nodes():
    fault = CorrelatedFailures(mtbf="5d", probability=1.0, lag="30s")
    initial = initial_faults(fault)
    draw = make_fault_sampler(fault, initial)
    found = draw(added_node("x", 3, neighbours=[(0, "n-0"), (1, "n-1")]))
    own, taken = found.take(found.node_row == 3), found.take(found.node_row != 3)
    at, struck = fault.strikes(initial.targets, 100 * DAY, initial.streams.generator(f"faults/{fault.name}"))
    followed = at[(struck < 2) & (at >= DAY)]
    strikes = [s for s in own.start_ns.tolist() if not _soon_after(s, followed)]
    assert len(own.start_ns) == len(strikes) + len(followed)
    assert np.bincount(taken.node_row).tolist() == [len(strikes)] * 2
    # A node that joins later follows the failures of all three nodes.
    later = draw(added_node("y", 4, at=50 * DAY))
    before = [s for s in [*strikes, *followed.tolist()] if s >= 50 * DAY]
    assert sum(_soon_after(s, np.array(before)) for s in later.start_ns.tolist()) == len(before)


def _soon_after(at, others):
    gap = at - others
    return bool(((gap >= 0) & (gap < HOUR)).any())


@pytest.mark.long
@pytest.mark.parametrize("event", [{"effect": "delete"}, {"effect": "taint", "taint": "old:NoExecute"}])
def test_event_without_a_duration_spares_the_nodes_that_join_later(event):
    fault = ListedFailures(events=[{"at": "20m", "label": "kubernetes.io/os", "value": "linux", **event}])
    run = simulation([fault], replicas=6).run("1h", progress=False)
    assert sorted(run.frames.faults["node"]) == ["web-0", "web-1"]
    assert run.frames.pods.query("outcome == 'running' and workload == 'app'")["node"].nunique() == 2


@pytest.mark.long
@pytest.mark.parametrize("kind", [NodeFailures, SlowNodes, FlappingHeartbeats])
def test_fault_selects_initial_and_added_nodes_by_all_their_labels(kind):
    groups = [
        NodeGroup(name=f"{pool}-{zone}", instance_type=FOUR, min_size=1, max_size=2, labels={"pool": pool}, zone=zone)
        for pool in "ab"
        for zone in "xy"
    ]
    fault = kind(mtbf="10m", nodes={"pool": "a", "topology.kubernetes.io/zone": "y"})
    web = Deployment("web", {"cpu": 3}, replicas=8)
    autoscaler = ClusterAutoscaler(groups=groups, scale_down=False)
    run = k8slab.Simulation(cluster_of(groups), web, autoscalers=[autoscaler], faults=[fault]).run("1h", progress=False)
    assert set(run.frames.faults["node"]) == {"a-y-0", "a-y-1"}

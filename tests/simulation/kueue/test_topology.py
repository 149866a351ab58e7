"""Topology-aware placement in replays: through Kueue, and through a queue policy without it."""

import warnings

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import QueuePolicy, Topology
from k8slab.errors import InputError, InputWarning
from k8slab.simulation import ListedFailures, LocalitySpeed
from tests.support.kueue.manifests import configuration, group, team, topology_queue
from tests.support.simulation.jobs import job
from tests.support.simulation.jobs import trace as job_trace

HOST = "kubernetes.io/hostname"
NAMES = ["a0", "a1", "b0", "b1"]
LEVELS = ["block", "rack"]
SKIP = QueuePolicy(when_blocked="skip", topology=Topology(LEVELS))


def cluster(names=NAMES, **columns):
    """Return nodes of 4 cores. The first letter of a name is its block, and every block has one rack named r."""
    labels = {"label:block": [name[0] for name in names], "label:rack": "r", "label:pool": "main"}
    return k8slab.Cluster.from_frame(pd.DataFrame({"node": names, "cpu": 4, "memory": "64Gi", **labels, **columns}))


def trace(*rows, **columns):
    """Return a job for each (name, submit, duration, pods), with 4 cores per pod."""
    frame = pd.DataFrame(rows, columns=["job", "submit", "duration", "pods"])
    return k8slab.datasets.load_trace(frame.assign(**{"cpu": 4, "memory": "1Gi", "tenant": "a", **columns}))


def kueue(*others, **spec):
    settings = configuration(resources={"excludeResourcePrefixes": ["memory"]})
    return k8slab.Kueue([*topology_queue(*LEVELS, HOST, **spec), *others, settings])


def run(jobs, nodes=None, **settings):
    nodes = nodes or cluster()
    return k8slab.Simulation(nodes, jobs.workload(nodes), **settings).run("completion", progress=False)


def outcome(result):
    """Return by job its last start and nodes."""
    intervals = result.frames.pod_intervals.dropna(subset=["node"])
    last = intervals.groupby("pod", observed=True).tail(1)
    by_job = last.groupby(last["pod"].astype(str).str.split("-").str[1])
    return {job: (pods["start_s"].max(), " ".join(sorted(pods["node"]))) for job, pods in by_job}


@pytest.fixture(params=["kueue", "queue"])
def either(request):
    return {"kueue": kueue()} if request.param == "kueue" else {"queue": SKIP}


# From 10 s to 100 s, each rack has one free node.
SCATTERED = [("w", 0, 100, 1), ("x", 1, 9, 1), ("y", 2, 200, 1), ("z", 20, 50, 2)]


@pytest.mark.long
def test_required_job_waits_for_a_rack_and_preferred_job_spreads(either):
    assert outcome(run(trace(*SCATTERED, topology_key="rack"), **either))["z"] == (100, "a0 a1")
    assert outcome(run(trace(*SCATTERED, **{"Preferred Topology": "rack"}), **either))["z"] == (20, "a1 b1")


@pytest.mark.long
def test_slices_stay_in_racks(either):
    jobs = trace(*SCATTERED, slice_topology=[None, None, None, "rack"], slice_size=[None, None, None, 2])
    assert outcome(run(jobs, **either))["z"] == (100, "a0 a1")


@pytest.mark.long
def test_smaller_last_pod_stays_with_its_gang(either):
    frame = pd.DataFrame({"job": ["x", "y"], "submit": [0, 1], "duration": 9, "cpu": [2, 6], "memory": "1Gi"})
    jobs = k8slab.datasets.load_trace(frame.assign(tenant="a", topology_key="rack"))
    assert outcome(run(jobs, **either)) == {"x": (0, "a0"), "y": (1, "a0 a1")}


@pytest.mark.long
@pytest.mark.parametrize(
    ("columns", "message"),
    [
        ({"slice_topology": "rack", "slice_size": 2}, "job x: the slice size 2 does not divide 3"),
        ({"slice_topology": "rack"}, "slices need"),
        ({"topology_key": "rack", "preferred_topology": "block"}, "both a required and a preferred"),
    ],
)
def test_invalid_request_is_an_error(either, columns, message):
    with pytest.raises(InputError, match=message):
        run(trace(("x", 0, 1, 3), **columns), **either)


@pytest.mark.long
def test_kueue_requires_a_level_only_for_equal_pods_and_one_other():
    def run_gang(cores, level):
        gang = job_trace(job("x", cores=cores, tenant="a", topology=level))
        return k8slab.Simulation(cluster(), gang, kueue=kueue()).run("completion", progress=False)

    assert run_gang([2, 2, 1], "rack").frames.jobs["start_s"].tolist() == [0]
    assert run_gang([2, 2, 1, 1], None).frames.jobs["start_s"].tolist() == [0]
    for cores in ([2, 2, 1, 1], [3, 2, 1]):
        with pytest.raises(InputError, match="job x: Kueue keeps only equal pods and one other in one domain"):
            run_gang(cores, "rack")


@pytest.mark.long
def test_kueue_and_the_queue_policy_give_the_same_run():
    draw = np.random.default_rng(1)
    rows = [(f"j{number}", number * 7, int(draw.integers(5, 90)), int(draw.integers(2, 7))) for number in range(40)]
    required = draw.choice(["rack", None], len(rows))
    preferred = [None if level else draw.choice(["rack", "node", None]) for level in required]
    jobs = trace(*rows, cpu=draw.choice([1, 2], len(rows)), topology_key=required, preferred_topology=preferred)
    nodes = cluster([f"{block}{number}" for block in "ab" for number in range(3)])
    with_kueue = run(jobs, nodes, kueue=kueue())
    assert outcome(with_kueue) == outcome(run(jobs, nodes, queue=SKIP))
    assert with_kueue.frames.kueue_jobs["node_wait_s"].max() == 0 < with_kueue.frames.kueue_jobs["quota_wait_s"].max()


@pytest.mark.long
def test_wait_for_a_rack_is_explained():
    result = run(trace(*SCATTERED, topology_key="rack"), kueue=kueue())
    assert "The topology of flavor tas has room for 1 of 2 pods in one rack." in result.explain_job("z")
    result = run(trace(*SCATTERED, topology_key="rack"), queue=SKIP)
    assert "had room for 1 of 2 pods in one rack." in str(result.explain("z"))


@pytest.mark.long
def test_kueue_preempts_only_what_frees_a_rack():
    jobs = trace(*SCATTERED, topology_key="rack", priority=[0, 0, 1, 2])
    result = run(jobs, kueue=kueue(preemption={"withinClusterQueue": "LowerPriority"}))
    assert result.frames.kueue_events.query("event == 'preempt'")["job"].tolist() == ["w"]
    assert outcome(result)["z"][0] == 20


@pytest.mark.long
def test_queues_of_different_cohorts_share_the_nodes():
    jobs = trace(("x", 0, 10, 2), ("y", 0, 20, 2), ("z", 1, 5, 2), topology_key="rack", tenant=["a", "b", "b"])
    result = run(jobs, kueue=kueue(*team("b", group(tas=99), cohortName="other")))
    assert outcome(result) == {"x": (0, "a0 a1"), "y": (0, "b0 b1"), "z": (10, "a0 a1")}


@pytest.mark.long
def test_job_waits_for_a_pod_that_bypasses_kueue():
    bypassed = kueue()
    bypassed.local_queues["b"] = None
    jobs = trace(("x", 0, 30, 3), ("y", 1, 5, 2), topology_key=[None, "rack"], tenant=["b", "a"])
    assert outcome(run(jobs, kueue=bypassed))["y"][0] == 30


@pytest.mark.long
def test_job_moves_to_another_rack_after_a_node_fails(either):
    fault = ListedFailures(events=[{"node": "a1", "at": 100, "duration": 9000}])
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        result = run(trace(("x", 0, 1000, 2), topology_key="rack"), faults=[fault], **either)
    start_s, nodes = outcome(result)["x"]
    assert (400 < start_s < 500, nodes) == (True, "b0 b1")
    assert any("would first try to replace" in str(item.message) for item in caught) == ("kueue" in either)


@pytest.mark.long
@pytest.mark.parametrize("settings", [{"when_blocked": "backfill"}, {"preemption": "restart"}])
def test_default_level_holds_with_backfilling_and_preemption(settings):
    queue = QueuePolicy(lambda job: -job.priority, topology=Topology(LEVELS, required="rack"), **settings)
    found = outcome(run(trace(*SCATTERED, ("late", 30, 500, 1), priority=[0, 0, 1, 2, 0]), queue=queue))
    assert found["z"][0] == (20 if "preemption" in settings else 100)
    assert found["z"][1] in ("a0 a1", "b0 b1")


@pytest.mark.long
def test_partly_used_gpus_are_not_counted_as_free():
    jobs = trace(("x", 0, 50, 2), ("y", 1, 9, 1), cpu=1, gpus=[0.6, 0.6], preferred_topology="node")
    assert outcome(run(jobs, cluster(gpus=2), queue=SKIP)) == {"x": (0, "a0 a0"), "y": (1, "a1")}


def test_speed_follows_the_highest_level_that_a_job_spans():
    speed = LocalitySpeed(0.8, levels={"block": 0.5, "rack": 0.7})
    jobs = trace(("x", 0, 80, 2), ("y", 200, 80, 3), preferred_topology="rack")
    assert run(jobs, queue=SKIP, speed=speed).frames.jobs["end_s"].tolist() == [100, 360]


@pytest.mark.long
def test_requests_that_are_not_served_get_a_notice():
    jobs = trace(("x", 0, 1, 2), preferred_topology="rack")
    with pytest.warns(InputWarning, match="Ignored preferred_topology"):
        run(jobs)
    with pytest.warns(InputWarning, match="not the topology, placed 1 job"):
        run(trace(("x", 0, 1, 2), max_per_node=1), queue=SKIP)
    with pytest.warns(InputWarning, match="Without a cluster, the topologies"):
        k8slab.replay(trace(("x", 0, 1, 2)), kueue=kueue(), progress=False)


@pytest.mark.long
def test_topology_that_does_not_match_the_nodes_is_an_error():
    with pytest.raises(InputError, match="node a0 has no label 'row'"):
        run(trace(("x", 0, 1, 2)), queue=QueuePolicy(topology=Topology(["row"])))
    with pytest.raises(InputError, match="topology level 'racks'"):
        Topology(LEVELS, required="racks")
    with pytest.raises(InputError, match="only one of them"):
        run(trace(("x", 0, 1, 2)), queue=SKIP, kueue=kueue())

"""Causes on a cluster of a fixed size. Most tests also remove the stated cause, and check that the wait shrinks."""

from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.domain.cluster.columns import Codes, Toleration
from k8slab.domain.cluster.pod_spec import HostPort, PodSpec
from tests.support.simulation.small_inputs import nodes, pods
from tests.support.simulation.wait_causes import bottlenecks, total_wait

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
TAINT = "dedicated=ledger:NoSchedule"


def run(cluster, workload, until=1000, **settings):
    return k8slab.Simulation(cluster, workload, **settings).run(until)


def stream(sizes, shares, load, count):
    """Return pods of 30 minutes on average that offer a load to 256 cores."""
    rng = np.random.default_rng(0)
    cores, seconds = rng.choice(sizes, count, p=shares), rng.exponential(1800, count)
    arrivals = np.sort(rng.uniform(0, (cores * seconds).sum() / (256 * load), count))
    return pods(name=[f"p{number}" for number in range(count)], cpu=cores, arrival_s=arrivals, duration_s=seconds)


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize(
    ("sizes", "shares", "load", "cause"),
    [
        ([1.1, 1.7, 2.3, 3.1], None, 1.3, "full"),
        ([9, 10], None, 0.6, "full"),
        ([1, 16], [0.95, 0.05], 0.5, "fragmented"),
    ],
)
def test_cluster_is_fragmented_only_if_packing_removes_the_wait(sizes, shares, load, cause):
    cluster, workload = nodes(16, cpu=16, memory="64Gi"), stream(sizes, shares, load, 600)
    spread, packed = (run(cluster, workload, "completion", policy=name) for name in ("kube-default", "best-fit"))
    main = spread.wait_causes(samples=100).iloc[0]
    assert (main["cause"], main["wait_percent"] > 85) == (cause, True)
    assert total_wait(packed) / total_wait(spread) == pytest.approx(1 if cause == "full" else 0, abs=0.1)


@pytest.mark.long
def test_free_pieces_that_no_packing_could_use_are_full():
    assert bottlenecks(run(nodes(2), pods(name=list("abc"), cpu=[3, 3, 2]))) == {"full/cpu": 1000}
    assert bottlenecks(run(nodes(2), pods(name=list("abc"), cpu=[2, 2, 3]))) == {"fragmented/cpu": 1000}


def test_packing_must_hold_the_whole_backlog():
    assert bottlenecks(run(nodes(2), pods(name=list("abcd"), cpu=[2, 2, 3, 3]))) == {"full/cpu": 2000}


@pytest.mark.mostly_long
@pytest.mark.parametrize("other", [{"cpu": 5}, {"spec": PodSpec(node_selector=(("pool", "gpu"),))}])
def test_pod_that_could_never_use_the_nodes_is_no_part_of_the_backlog(other):
    workload = pods(name=list("abcd"), cpu=[2, 2, 3, other.get("cpu", 3)])
    workload = replace(workload, specs=Codes.of([None, None, None, other.get("spec")]))
    assert bottlenecks(run(nodes(2), workload), "c") == {"fragmented/cpu": 1000}


def test_pod_that_waits_for_other_nodes_is_no_part_of_the_backlog():
    # d and e take turns on n2, which is too small for c.
    cluster = nodes(3, cpu=[4, 4, 2], **{"label:pool": list("xxy")})
    x, y = (PodSpec(node_selector=(("pool", name),)) for name in "xy")
    workload = pods(name=list("abcde"), cpu=[2, 2, 3, 2, 2], duration_s=[2000, 2000, 2000, 500, 500])
    assert bottlenecks(run(cluster, replace(workload, specs=Codes.of([x, x, x, y, y]))), "c") == {
        "fragmented/cpu": 1000
    }


def test_backlog_of_short_pods_needs_less_room_as_it_lasts():
    # At 400 s, the one node that packing would free could have run all three pods of 100 s in turn.
    workload = pods(
        name=list("abcde"), cpu=[2, 2, 4, 4, 4], arrival_s=[0, 0, 0, 0, 400], duration_s=[900, 900, *[100] * 3]
    )
    assert bottlenecks(run(nodes(2), workload, 500), "c") == {"full/cpu": 400, "fragmented/cpu": 100}


def test_backlog_goes_back_through_earlier_waits():
    # The waits are 0 to 100 s, 50 to 200 s, and 300 to 400 s.
    workload = pods(name=list("abcde"), cpu=4, arrival_s=[0, 0, 50, 300, 300], duration_s=100)
    backlogs = run(nodes(1), workload).diagnosis.backlogs
    since = [backlogs._busy_since(at_s * 10**9, np.array([True])) // 10**9 for at_s in (0, 150, 200, 350)]
    assert since == [0, 0, 200, 300]
    assert backlogs._busy_since(150, np.array([False])) == 150


@pytest.mark.parametrize(("shares", "cause"), [(["600m"] * 3, "full"), (["400m", "400m", "700m"], "fragmented")])
def test_gpu_shares_are_packed_by_device(shares, cause):
    found = bottlenecks(run(nodes(2, gpu=1), pods(name=list("abc"), cpu=1, gpu=shares)))
    assert [key.partition("/")[0] for key in found] == [cause]


@pytest.mark.long
def test_shares_that_fit_a_node_but_none_of_its_devices_find_it_full():
    found = run(nodes(1, gpu=2), pods(name=list("abc"), cpu=1, gpu="600m")).explain()
    assert found.cause == "full"
    assert "on devices in partial use" in found.text


@pytest.mark.long
def test_taint_on_idle_nodes_is_the_cause():
    workload = pods(name=["first", "second"], cpu=[4, 1])
    tainted = run(nodes(4, taints=["", TAINT, TAINT, "gpu:NoSchedule"]), workload)
    assert bottlenecks(tainted) == {"excluded nodes/TaintToleration/dedicated/full": 1000}
    assert tainted.explain().answer.endswith(
        "3 other nodes had room for it: 2 node(s) had untolerated taint {dedicated: ledger}, 1 node(s) had untolerated "
        "taint {gpu: }. At the same time, the nodes that it could use were full. The pod never ran."
    )
    tolerant = replace(workload, tolerations=Codes.of([(), (Toleration("dedicated", "Exists"),)]))
    assert total_wait(run(tainted.simulation.cluster, tolerant)) == 0


def test_excluded_node_that_cannot_hold_the_backlog_is_the_second_obstacle():
    found = bottlenecks(run(nodes(2, taints=["", TAINT]), pods(name=list("abc"), cpu=4)))
    assert found == {"full/cpu/excluded nodes": 2000}


@pytest.mark.long
def test_excluded_node_needs_room_and_must_be_available():
    workload = pods(name=list("ab"), cpu=4, arrival_s=10)
    assert bottlenecks(run(nodes(2, cpu=[4, 3], taints=["", TAINT]), workload)) == {"full/cpu": 990}
    health = sim.Health(drains=[sim.Drain(node="n1", at=0)])
    assert bottlenecks(run(nodes(2, taints=["", TAINT]), workload, health=health)) == {"full/cpu": 990}


def test_selector_is_named_also_if_no_matching_node_is_large_enough():
    cluster = nodes(2, cpu=[2, 8], **{"label:pool": list("xy")})
    specs = Codes.of([PodSpec(node_selector=(("pool", name),)) for name in "xz"])
    found = bottlenecks(run(cluster, replace(pods(name=list("ab"), cpu=4), specs=specs)))
    assert found == {"too large/excluded nodes": 1000, "no matching node/NodeAffinity": 1000}


def test_pod_for_one_named_node_is_not_excluded_from_other_nodes():
    pinned = replace(pods(name=["a"], cpu=3), specs=Codes.of([PodSpec(node_name="n0")]))
    assert list(bottlenecks(run(nodes(2, cpu=[2, 8]), pinned))) == ["too large"]


@pytest.mark.long
def test_job_is_overtaken_by_the_order_of_its_queue():
    workload = pods(name=["s0", "long", "s1", "s2"], cpu=4, arrival_s=[0, 10, 50, 150], duration_s=[100, 200, 100, 100])
    shortest_first = run(nodes(1), workload, queue="sjf")
    assert bottlenecks(shortest_first, "long") == {"overtaken/queue/full": 200, "full/cpu": 90}
    assert "which arrived later but came first in the order of queue sjf" in shortest_first.explain("long").answer
    assert bottlenecks(run(nodes(1), workload, queue="fcfs"), "long") == {"full/cpu": 90}


def test_first_job_of_a_run_can_be_overtaken_too():
    # s0 arrives with the long job, so only s1 overtakes it, from 100 s to 200 s.
    workload = pods(name=["long", "s0", "s1"], cpu=4, arrival_s=[0, 0, 50], duration_s=[200, 100, 100])
    assert bottlenecks(run(nodes(1), workload, queue="sjf"), "long") == {"overtaken/queue/full": 100, "full/cpu": 100}


@pytest.mark.long
def test_overtaking_counts_in_the_total_only_for_the_oldest_pod_and_needs_room_for_all_older_ones():
    # From 100 s to 200 s, e holds the room of b and c, but not that of d too.
    workload = pods(
        name=list("abcde"),
        cpu=[4, 2, 2, 2, 4],
        priority=[9, 0, 0, 0, 9],
        arrival_s=[0, 10, 20, 25, 30],
        duration_s=100,
    )
    result = run(nodes(1), workload, 200)
    assert bottlenecks(result, "b") == {"overtaken/priority/full": 100, "full/cpu": 90}
    assert bottlenecks(result, "c") == {"full/cpu/overtaken": 100, "full/cpu": 80}
    assert bottlenecks(result, "d") == {"full/cpu": 175}
    assert [result.explain(name).cause for name in "bcd"] == ["overtaken", "overtaken", "full"]
    assert result.explain("c", at=150).cause == "overtaken"
    assert result.longest_waits()["cause"].tolist()[:3] == ["overtaken", "overtaken", "full"]


@pytest.mark.long
@pytest.mark.parametrize("settings", [{}, {"queue": k8slab.QueuePolicy(lambda job: -job.cpu, "skip")}])
def test_later_pod_that_starts_only_because_it_is_smaller_does_not_overtake(settings):
    # At 100 s, b does not fit beside c. From 200 s, it would fit in place of d.
    workload = pods(name=list("acbdz"), cpu=[2, 2, 4, 1, 9], priority=[0, 0, 0, 0, 1], arrival_s=[0, 0, 10, 20, 900])
    workload = replace(workload, duration_ns=np.array([100, 200, 100, 500, 1]) * 10**9)
    assert list(bottlenecks(run(nodes(1), workload, **settings), "b")) == ["full/cpu"]


def test_overtaker_must_hold_enough_for_the_pod():
    workload = pods(name=list("abc"), cpu=[3, 4, 1], priority=[0, 0, 9], arrival_s=[0, 10, 20])
    assert list(bottlenecks(run(nodes(1), workload), "b")) == ["full/cpu"]


@pytest.mark.long
def test_impossible_anti_affinity_is_named_beside_the_lack_of_room():
    rule = {"labelSelector": {"matchLabels": {"app": "db"}}, "topologyKey": "topology.kubernetes.io/zone"}
    spec = {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [rule]}}}
    db = sim.Deployment("db", {"cpu": "3"}, replicas=3, labels={"app": "db"}, spec=spec)
    small, large = (run(nodes(2, cpu=cores, zone=["east", "west"]), db) for cores in (4, 400))
    assert bottlenecks(small) == {"constraints/InterPodAffinity/full": 1000}
    assert bottlenecks(large) == {"constraints/InterPodAffinity": 1000}
    assert "InterPodAffinity rejected all 2 nodes that it could otherwise use. At the same" in small.explain().answer


@pytest.mark.long
@pytest.mark.parametrize(("cpu", "expected"), [(1, "constraints/NodePorts"), (4, "full/cpu/constraints")])
def test_constraint_on_the_nodes_with_room_is_the_main_cause_if_they_hold_the_backlog(cpu, expected):
    # a fills n0, and b has the port on n1.
    port = PodSpec(ports=(HostPort(80),))
    workload = replace(pods(name=list("abcd"), cpu=[4, 1, 1, cpu]), specs=Codes.of([None, port, port, None]))
    assert list(bottlenecks(run(nodes(2), workload), "c")) == [expected]


def racked(gangs, **columns):
    """Return two racks of two nodes with one full node each, and some gangs of two pods that need a rack."""
    names = ["a", "b", *(f"{gang}{number}" for gang in gangs for number in "01")]
    members = [None, None, *(gang for gang in gangs for _ in "01")]
    keys = [gang and "rack" for gang in members]
    cluster = nodes(4, **{"label:rack": list("xyxy")})
    return cluster, pods(**{"name": names, "cpu": 4, "gang": members, "topology_key": keys, **columns})


@pytest.mark.long
def test_gang_that_would_fit_across_racks_waits_for_its_topology():
    assert bottlenecks(run(*racked("g"))) == {"topology/rack": 1000}
    assert total_wait(run(*racked("g", topology_key=None))) == 0
    assert bottlenecks(run(*racked("gh"))) == {"full/cpu/topology": 2000}


@pytest.mark.long
def test_gang_that_is_larger_than_any_rack_waits_for_its_topology():
    cluster = nodes(2, **{"label:rack": list("xy")})
    gang = pods(name=list("ab"), cpu=4, gang="g", topology_key="rack")
    assert bottlenecks(run(cluster, gang)) == {"topology/rack": 1000}


@pytest.mark.long
def test_backlog_that_an_outage_leaves_behind_is_due_to_the_outage():
    # Two nodes keep up with a pod of 100 s every 60 s, but one does not.
    workload = pods(name=[f"p{n}" for n in range(20)], cpu=4, arrival_s=100 + 60 * np.arange(20), duration_s=100)
    outage = sim.ListedFailures(events=[{"node": "n1", "at": 1, "duration": 700}])
    result = run(nodes(2), workload, 2000, faults=[outage])
    assert total_wait(run(nodes(2), workload, 2000)) == 0
    assert result.wait_causes().set_index("cause")["wait_percent"]["nodes unavailable"] > 95
    assert "The backlog had built up between 3m 40s and 11m 41s, with n1 down" in result.explain("p12").text


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("duration_s", "cause"), [(400, "nodes unavailable"), (401, "full")])
def test_past_outage_must_have_taken_half_of_the_work_of_the_backlog(duration_s, cause):
    # n1 is down during the first 200 s of the waits of b and c.
    workload = pods(name=list("abc"), cpu=4, arrival_s=100, duration_s=[900, 900, duration_s])
    outage = sim.ListedFailures(events=[{"node": "n1", "at": 1, "duration": 299}])
    assert run(nodes(2), workload, faults=[outage]).explain("c", at=400).cause == cause

"""What single steps do to a simulated cluster, and how many orders are simulated."""

import pytest

import k8slab
from k8slab.experiments.progress import ProgressBar
from k8slab.operations.plans.commands.rehearsal import rehearse
from k8slab.operations.plans.commands.simulated_cluster import Harm, SimulatedCluster, _misplaced, harms_of
from k8slab.operations.plans.commands.steps import Comment, Drain
from k8slab.operations.what_if.findings.table import Finding
from k8slab.operations.what_if.outcomes import MOVED, NOT_CREATED, PENDING, Outcome
from k8slab.operations.what_if.reasons import Cause, Reason
from tests.support.kubernetes.cluster_objects import budget, live_pod, node, pod_spec, running

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks


def baseline_of(*objects):
    return k8slab.ClusterWhatIf(list(objects), progress=False)._baseline()


def started(baseline):
    return SimulatedCluster(baseline, 0, ProgressBar("simulating", 1, silent=True), shuffles=False)


def requested_cpu(finished):
    return finished.end.world.state.requested[0].tolist()


@pytest.fixture(scope="module")
def baseline():
    """Node a runs web, b runs db, whose budget allows no eviction, and c is empty. One pod fits nowhere."""
    return baseline_of(
        *map(node, "abc"),
        *running("StatefulSet", "web", "a", pod_spec("1")),
        *running("StatefulSet", "db", "b", pod_spec("2")),
        budget("db", maxUnavailable=0),
        live_pod("zeta", None, pod_spec("9")),
    )


def test_each_harmful_outcome_blames_the_old_node_and_only_a_pending_pod_lacks_room():
    outcomes = [
        Outcome("web-0", "web", PENDING, "a"),
        Outcome("", "api", NOT_CREATED, "b"),
        Outcome("train-0", "train", PENDING, "c", reason=Reason("no retry is left", (Cause.JOB_FAILED,))),
        Outcome("dns-0", "dns", MOVED, "d", "d", reason=Reason.of(Cause.TOLERATES_CORDON)),
        Outcome("db-0", "db", MOVED, "e", "a"),
    ]
    assert list(harms_of(outcomes)) == [
        Harm("web-0 stays Pending", "a", lacks_room=True),
        Harm("a pod of api cannot be created", "b"),
        Harm("the Job train fails", "c"),
        Harm("dns-0 returns to a drained node", "d"),
    ]


@pytest.mark.parametrize(("workload", "pod"), [("web", "web-1"), ("shell", "shell")])
def test_finding_blames_only_the_pods_of_its_workload_on_its_nodes(workload, pod):
    outcomes = [
        Outcome("web-0", "web", MOVED, "a", "b"),
        Outcome("web-1", "web", MOVED, "a", "c"),
        Outcome("shell", "", MOVED, "a", "c"),
    ]
    finding = Finding(workload, "other architecture", 1, "c, d", "it is arm64")
    assert list(_misplaced(finding, outcomes)) == [Harm(f"{pod} lands on c, but it is arm64", "a")]


@pytest.mark.long
def test_eviction_of_the_only_pod_is_an_outage_but_no_harm(baseline):
    cluster = started(baseline)
    cluster.cordon("ab")
    cluster.evict("default/web-0")
    finished = cluster.finish(())
    assert (finished.harms, requested_cpu(finished)) == ([], [0, 2000, 1000])
    assert (finished.disruptions.outages, finished.disruptions.unguarded) == ({"default/web"}, set())


@pytest.mark.parametrize("pod", ["default/db-0", "default/absent"])
def test_refused_eviction_ends_the_later_steps(pod, baseline):
    cluster = started(baseline)
    cluster.evict(pod)
    cluster.cordon("a")
    cluster.evict("default/web-0")
    cluster.drain("a")
    finished = cluster.finish(())
    assert finished.harms == [Harm(f"the eviction of {pod} is refused")]
    assert requested_cpu(finished) == [1000, 2000, 0]


@pytest.mark.long
def test_replacement_without_an_open_node_is_harm(baseline):
    cluster = started(baseline)
    cluster.cordon("abc")
    cluster.evict("default/web-0")
    assert cluster.finish(()).harms[0] == Harm("the replacement of default/web-0 stays Pending")


@pytest.mark.long
def test_drain_cordons_all_its_nodes_first_and_waits_for_a_budget_in_vain(baseline):
    cluster = started(baseline)
    Drain("cab").simulate(cluster)
    harms = cluster.finish(()).harms
    assert harms[0] == Harm("the drain of b does not finish", "b")
    assert Harm("default/web-0 stays Pending", "a", lacks_room=True) in harms


@pytest.mark.long
def test_manual_move_takes_pods_with_and_without_a_budget_and_skips_absent_ones(baseline):
    cluster = started(baseline)
    cluster.cordon("ab")
    cluster.recreate(["default/web-0", "default/db-0", "default/absent"])
    finished = cluster.finish(())
    assert (finished.harms, requested_cpu(finished)) == ([], [0, 0, 3000])


def test_preemption_is_blamed_once_on_the_node_whose_drain_causes_it():
    high = running("Deployment", "high", "b", pod_spec("3", priority=9))
    cluster = started(baseline_of(*map(node, "abc"), *high, live_pod("low", "a", pod_spec("3"))))
    Drain("bc").simulate(cluster)
    preemptions = [harm for harm in cluster.finish(()).harms if "preempts" in harm.text]
    assert preemptions == [Harm("a pod of default/high preempts other pods", "b", lacks_room=True)]


@pytest.fixture(scope="module")
def empty():
    return baseline_of(node("a"))


@pytest.mark.long
@pytest.mark.parametrize(("steps", "at_least", "orders"), [([Comment("Go."), Drain("a")], 0, 7), ([], 4, 4)])
def test_drain_gets_four_shuffled_orders_besides_at_least_three(steps, at_least, orders, empty):
    assert rehearse(empty, steps, (), at_least=at_least)[:2] == (orders, [])


def test_harm_that_the_check_finds_ends_the_orders(empty):
    harms = [Harm("too full")]
    assert rehearse(empty, [], (), check=lambda end: harms)[:2] == (1, harms)

"""The order of a drain's nodes, the estimate of a drain against its simulation, and the search for one."""

from collections import Counter
from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE
from k8slab.operations.plans.commands.rehearsal import rehearse
from k8slab.operations.plans.commands.steps import Drain
from k8slab.operations.plans.drain_estimate import DrainEstimate
from k8slab.operations.plans.model import read_problem
from k8slab.operations.plans.reserves import Reserves
from k8slab.operations.plans.settled import Settled
from k8slab.operations.what_if.change import Change
from k8slab.policies import plugins
from tests.support.kubernetes.cluster_objects import live_pod, node, pod_spec, running
from tests.support.kubernetes.packed import RECORDED, app, case_of, what_if
from tests.support.kubernetes.plan_text import drained
from tests.support.kubernetes.settled_clusters import running_job

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
# The large pod fits only on c, which the small pod prefers too.
TIGHT = case_of(
    "xxxx",
    app("small", 1000, "a"),
    app("large", 2000, "b"),
    app("job", 2000, "c", bare=True),
    app("other", 3000, "d", bare=True),
)
BUDGET = {
    "apiVersion": "policy/v1",
    "kind": "PodDisruptionBudget",
    "metadata": {"name": "app0"},
    "spec": {"selector": {"matchLabels": {"app": "app0"}}, "maxUnavailable": 1},
}
SCORES = {
    "default": None,
    "packing": ((plugins.NodeResourcesFit(plugins.MostAllocated()), 2), (plugins.BalanceImprovement(), 1)),
}


def estimate_of(cluster, optional):
    """Return the estimate for drains of some nodes, and the size of each workload's pods."""
    rows = cluster.relocating[np.isin(cluster.state.pod_node[cluster.relocating], optional)]
    home = cluster.state.pod_node[rows].astype(np.int64)
    problem = read_problem(cluster.policy, cluster.without(rows), cluster.state.pod_columns(rows), home)
    rows = rows[problem.order]
    sizes = dict(zip(cluster.state.pod_owner[rows], problem.model.size[problem.model.class_of], strict=True))
    return DrainEstimate(cluster, problem, rows, Reserves(cluster).amounts, 0), sizes


def spread_web(key, action):
    selector = {"matchLabels": {"app": "web"}}
    constraint = {"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": action, "labelSelector": selector}
    return running("Deployment", "web", "ac", pod_spec(topologySpreadConstraints=[constraint]))


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize(
    ("web", "avoids_its_replica"),
    [
        (running("ReplicaSet", "web", "ac", replicas=2), True),
        (spread_web(HOSTNAME, "ScheduleAnyway"), True),
        (spread_web(ZONE, "ScheduleAnyway"), False),
        (spread_web(ZONE, "DoNotSchedule"), False),
        (running_job("web", "ac"), False),
    ],
    ids=["default", "by host", "by zone", "required", "job"],
)
def test_estimate_scores_the_spread_constraints_that_a_pod_has(web, avoids_its_replica):
    """All nodes share a zone. c has the most room, a replica of web, and the only place for the large pod."""
    others = [*running("Deployment", "large", "b", pod_spec("3")), live_pod("shell", "d", pod_spec("1500m"))]
    questions = k8slab.ClusterWhatIf([*map(node, "abcd"), *web, *others], progress=False)
    cluster = Settled(questions._baseline())
    nodes = np.array([cluster.state.node_row(name) for name in "ab"])
    estimate, _ = estimate_of(cluster, nodes)
    assert estimate.fails(nodes, estimate.simulated) != avoids_its_replica
    assert (not rehearse(cluster.baseline, [Drain("ab")], cluster.fail_on).harms) == avoids_its_replica


def test_large_pod_finds_room_if_its_node_is_drained_first(monkeypatch):
    monkeypatch.setattr("k8slab.operations.what_if.baseline._MAX_ORDERS", 1)
    assert what_if(TIGHT).drain(["b", "a"]).ok


@pytest.mark.long
def test_pods_reach_the_scheduler_in_the_order_of_the_drained_nodes():
    cluster = what_if(TIGHT)
    assert cluster.drain(["b", "a"]).ok
    assert cluster.drain(["a", "b"]).pending["workload"].tolist() == ["default/large"]


@pytest.mark.long
def test_plan_drains_the_nodes_in_an_order_that_works():
    plan = what_if(TIGHT).consolidate()
    assert (plan.drainable, plan.order_dependent) == (["b", "a"], [])
    assert drained(plan) == ["b", "a"]


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("scores", "more"), [("default", []), ("default", [BUDGET]), ("packing", [])])
def test_estimate_leaves_the_same_pods_pending_as_the_simulation(scores, more):
    policy = k8slab.policy("kube-default")
    policy = replace(policy, scores=SCORES[scores] or policy.scores)
    case = RECORDED[0]
    baseline = what_if(case, *more, policy=policy, seed=5)._baseline()
    cluster = Settled(baseline)
    optional = np.setdiff1d(np.arange(len(cluster.nodes)), [item.node for item in cluster.blockers])
    estimate, sizes = estimate_of(cluster, optional)
    first = estimate.simulated._replace(counts=np.ones_like(estimate.simulated.counts))
    rng = np.random.default_rng(0)
    for _ in range(4):
        nodes = rng.permutation(optional)[: case["removable"] + 1]
        change = Change(drain=[cluster.nodes.names[node] for node in nodes.tolist()])
        state = baseline.settle(change, baseline.dump, baseline.adoption).world.state
        pending = Counter(state.pod_owner[state.pod_alive & (state.pod_node < 0)])
        assert pending
        expected = sum(sizes[owner] * count for owner, count in pending.items())
        assert estimate.blame(nodes, first).sum() == pytest.approx(expected)


@pytest.mark.long
def test_ctrl_c_during_the_search_for_a_drain_returns_a_confirmed_drain(monkeypatch):
    def interrupt(*arguments, **settings):
        monkeypatch.undo()
        raise KeyboardInterrupt

    monkeypatch.setattr(DrainEstimate, "with_shuffled", interrupt)
    plan = what_if(TIGHT).consolidate()
    assert plan.interrupted
    assert plan.drainable == ["b", "a"]
    assert plan.drain.ok

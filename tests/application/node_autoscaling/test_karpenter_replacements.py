"""When Karpenter's replacements are settled, which nodes wait, and when a node with a dead kubelet is removed."""

from types import SimpleNamespace

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.application.node_autoscaling.karpenter.controller import Karpenter, _PendingReplacement
from k8slab.application.node_autoscaling.karpenter.steps import _extended
from k8slab.domain.cluster.columns import NEVER

SECOND = 10**9
JOINED = SimpleNamespace(node_row=0, ended_ns=NEVER)
JOINED_AND_GONE = SimpleNamespace(node_row=1, ended_ns=5)
BOOTING = SimpleNamespace(node_row=-1, ended_ns=NEVER)
FAILED = SimpleNamespace(node_row=-1, ended_ns=5)


def machine(name, cpu, price):
    return sim.InstanceType(name=name, resources={"cpu": cpu, "memory": "32Gi"}, price_per_hour=price, boot="60s")


OLD, NEW, LARGE = machine("old", 4, 0.2), machine("new", 4, 0.3), machine("large", 8, 0.7)


def simulation(**settings):
    defaults = {"instance_types": [OLD], "initial": {"old": 1}, "consolidate_after": "Never"}
    karpenter = sim.Karpenter(node_pools=[sim.NodePool(**defaults | settings)])
    web = sim.Deployment("web", {"cpu": 3}, replicas=1)
    return k8slab.Simulation(sim.cluster_of(karpenter.groups), web, policy="worst-fit", autoscalers=[karpenter])


def controller_of(run):
    return run.world.find_controller(Karpenter)


@pytest.mark.parametrize(
    ("launched", "has_joined", "is_settled"),
    [
        ((JOINED, JOINED), True, True),
        ((JOINED, BOOTING), False, False),
        ((JOINED_AND_GONE, BOOTING), False, False),
        ((FAILED, BOOTING), False, True),
    ],
)
def test_replacement_is_settled_when_all_nodes_have_joined_or_one_never_will(launched, has_joined, is_settled):
    replacement = _PendingReplacement(1, None, launched)
    assert (replacement.has_joined, replacement.is_settled) == (has_joined, is_settled)


def test_offsets_continue_after_the_last_list():
    assert _extended(np.array([0, 2, 5]), [1, 0, 3]).tolist() == [0, 2, 5, 6, 6, 9]


@pytest.mark.parametrize("settings", [{}, {"replicas": 1}])
def test_drift_is_priced_by_the_cheapest_allowed_type(settings):
    run = simulation(instance_types=[LARGE, NEW], drifted_types=[OLD], **settings).run("5m", progress=False)
    replaced = run.frames.disruptions.query("decision == 'replace'")
    assert replaced["savings_per_hour"].tolist() == pytest.approx([0.2 - 0.3])


@pytest.mark.parametrize(
    ("consolidate_after", "now_ns", "nodes"), [(100, 100 * SECOND - 1, [0]), (100, 100 * SECOND, []), ("Never", 1, [])]
)
def test_node_settles_after_a_finite_delay(consolidate_after, now_ns, nodes):
    finder = controller_of(simulation(consolidate_after=consolidate_after).run(1, progress=False))._finder
    finder.next_change_ns = NEVER
    assert finder.settling(now_ns).tolist() == nodes
    assert finder.next_change_ns == (100 * SECOND if nodes else NEVER)


@pytest.mark.parametrize(("gone_s", "removed_s"), [(12, 15), (20, 20), (21, 25)])
def test_polls_of_a_drained_node_are_skipped_until_its_pod_ends(gone_s, removed_s):
    run = simulation().run(1, progress=False)
    terminator = controller_of(run)._termination
    terminator._evictor.delete(np.array([0]), "test", SECOND)
    terminator.begin(0, "test", 10 * SECOND)
    terminator.proceed(10 * SECOND)
    assert (terminator.next_ns(11 * SECOND), controller_of(run).watches_pods_on) == (70 * SECOND, [0])
    run.world.state.remove_pods(np.array([0]))
    assert (terminator.next_ns(gone_s * SECOND), terminator.watched_nodes) == (removed_s * SECOND, [])


def test_node_is_removed_a_minute_after_the_grace_period_of_pods_that_do_not_end():
    terminator = controller_of(simulation().run(1, progress=False))._termination
    terminator._evictor.delete(np.array([0]), "test", SECOND)
    terminator.begin(0, "test", 10 * SECOND)
    removed = [terminator.proceed(now_s * SECOND) for now_s in (10, 95, 100, 105)]
    assert removed == [[], [], [], [(0, "test")]]

"""Pending pods are retried after a relevant change, and after a timeout in any case."""

from dataclasses import replace
from typing import Any

import numpy as np
import pytest

import k8slab
from k8slab.application.runtime.event_log import EventLog
from k8slab.application.scheduling.controller import SchedulingController
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.api_objects import ApiObjects, Service
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import Requirement, SpreadConstraint
from k8slab.domain.instants import SECOND_NS
from k8slab.policies import Policy, policy
from k8slab.policies.plugins import PodTopologySpread
from k8slab.simulation import Deployment, Job
from tests.support.scheduling.simple_placer import MostFree

KUBE = policy("kube-default")
WEB = {"app": "web"}
NEAR_WEB = {"topologyKey": "rack", "labelSelector": {"matchLabels": WEB}}
LATE = {"matchLabels": {"app": "late"}}
APART = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [NEAR_WEB]}}


def cluster(cpu: list[int], racks: str) -> k8slab.Cluster:
    """Build nodes n0, n1, ... with the given cores and racks."""
    names = [f"n{k}" for k in range(len(cpu))]
    labels = {"rack": Codes.of(list(racks)), "name": Codes.of(names)}
    sizes = [[1000 * n for n in cpu], [2**34] * len(cpu), [20] * len(cpu)]
    return k8slab.Cluster.of(names, sizes, labels=labels)


def web_node_and_wait(nodes: k8slab.Cluster, by: Policy, *parts: Any) -> tuple[str | None, float]:
    """Return the node of pod web-0 and its pending time."""
    pods = k8slab.Simulation(nodes, [*parts], policy=by).run("20m").frames.pods.set_index("pod")
    return pods.node["web-0"], pods.pending_s["web-0"]


def test_retry_when_anti_affinity_pod_leaves_another_node():
    # The node that changes is too small for it.
    lonely = Job("lonely", {"cpu": 1}, durations="1m", spec={"affinity": APART, "nodeSelector": {"name": "n0"}})
    web = Deployment("web", {"cpu": 4}, labels=WEB)
    assert web_node_and_wait(cluster([1, 8], "rr"), KUBE, lonely, web) == ("n1", 60)


def test_retry_when_pod_of_same_service_leaves_spread_domain():
    spread = PodTopologySpread((SpreadConstraint("rack", 1, True, None),))
    by = replace(KUBE, filters=tuple(spread if item.name == spread.name else item for item in KUBE.filters))
    service = Service("default", "web", (Requirement("app", "In", ("web",)),))
    nodes = replace(cluster([1, 8, 1], "rrs"), objects=ApiObjects(services=(service,)))
    first = Job("first", {"cpu": 1}, durations="1m", labels=WEB, spec={"nodeSelector": {"name": "n0"}})
    # A Job, because a Deployment's ReplicaSet would restrict spreading to its own pods.
    assert web_node_and_wait(nodes, by, first, Job("web", {"cpu": 4}, labels=WEB, durations="1h")) == ("n1", 60)


def test_retry_when_affinity_target_is_bound():
    near = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{**NEAR_WEB, "labelSelector": LATE}]}}
    late = Job("late", {"cpu": 1}, at="1m", durations="1h", labels={"app": "late"})
    web = Deployment("web", {"cpu": 4}, spec={"affinity": near})
    assert web_node_and_wait(cluster([2, 8], "rr"), KUBE, web, late) == ("n1", 60)


class SwitchablePlacer(MostFree):
    """Rejects every pod while `refuses` is set."""

    refuses = True

    def place(self, pod_rows: Ints) -> Ints:
        return np.full(len(pod_rows), -1) if self.refuses else super().place(pod_rows)


def test_pending_pods_are_retried_after_five_minutes():
    state = cluster([1], "r").new_state()
    state.add_pods(["web"], [[1000, 0, 1]])
    placer = SwitchablePlacer(KUBE, state, 0)
    loop = SchedulingController(state, placer, EventLog())
    loop.run_once(0)
    placer.refuses = False
    at_ns = loop.next_ns(0)
    assert at_ns == 330 * SECOND_NS
    loop.run_once(at_ns)
    assert state.pod_node.tolist() == [0]


@pytest.mark.parametrize(("amount", "node"), [(500, 0), (900, -1)])
def test_retry_when_bound_pod_lowers_its_request(amount, node):
    state = cluster([1], "r").new_state()
    state.add_pods(["there", "web"], [[1000, 0, 1], [500, 0, 1]])
    state.bind(0, 0)
    loop = SchedulingController(state, MostFree(KUBE, state, 0), EventLog())
    loop.run_once(0)
    state.update_pod(0, request=[amount, 0, 1])
    loop.run_once(SECOND_NS)
    assert state.pod_node.tolist() == [0, node]

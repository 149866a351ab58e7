"""States with a few nodes, and pods with inter-pod rules, for examples that are worked by hand."""

import numpy as np

from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE, PodSpec, PodTerm, Requirement, SpreadConstraint
from k8slab.state import ClusterState

WEB = (Requirement("app", "In", ("web",)),)


def term(key=HOSTNAME, selector=WEB):
    return PodTerm(key, selector, ("default",))


def spread(key=ZONE, skew=1, selector=WEB, hard=True, **fields):
    return SpreadConstraint(key, skew, hard, selector, **fields)


def state_of(zones, cpu=None):
    """Return a state with a node for each entry of `zones`, named a, b, c and so on. A zone may be None."""
    names = [chr(97 + number) for number in range(len(zones))]
    state = ClusterState()
    allocatable = [cpu or [4000] * len(names), [2**33] * len(names), [20] * len(names)]
    state.add_nodes(names, allocatable, labels={HOSTNAME: Codes.of(names), ZONE: Codes.of(list(zones))})
    return state


def add_pod(state, node=None, cpu=1000, app="web", priority=0, **spec):
    """Add a pod with these fields of a spec, bind it if it has a node, and return its row."""
    columns = {"labels": {"app": Codes.constant(app, 1)}, "specs": Codes.constant(PodSpec(**spec), 1)}
    rows = state.add_pods([f"p{len(state.pod_node)}"], [(cpu, 2**20, 1)], priority=[priority], **columns)
    if node is not None:
        state.bind(rows, np.array([node]), force=True)
    return int(rows[0])

"""Changes to the nodes of a simulation, and to their availability."""

from collections.abc import Sequence
from dataclasses import replace
from itertools import count as count_from
from itertools import islice
from typing import Any, Final

import numpy as np

from k8slab.datasets import Cluster
from k8slab.datasets.joining import join_clusters
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.api_parsing import expect_list
from k8slab.domain.cluster.columns import Codes, Taints
from k8slab.domain.cluster.overcommit import overcommitted, physical_size
from k8slab.domain.cluster.pod_spec import HOSTNAME
from k8slab.domain.cluster.resources import CPU, GPU, PODS
from k8slab.domain.health.node_lifecycle.node_taints import NOT_READY, UNREACHABLE, UNSCHEDULABLE
from k8slab.errors import InputError, UnknownName
from k8slab.limits import NODES
from k8slab.limits import PODS as MAX_PODS
from k8slab.simulation.changes.autoscalers import node_autoscalers, with_larger_types
from k8slab.simulation.health.specs import Health
from k8slab.validation import check_integer, check_number
lazy from k8slab.simulation.runtime.settings import RunInputs

STATE_TAINTS: Final = (NOT_READY, UNREACHABLE, UNSCHEDULABLE)
_LARGEST_AMOUNT: Final = 2**53 - 1


def more_nodes(simulation: RunInputs, count: int, like: Sequence[str]) -> dict[str, Any]:
    """Add empty, ready nodes, named added-0, added-1 and so on.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.
    count : int
        The number of new nodes.
    like : sequence of str
        The nodes whose size, labels and taints the new ones take, in turn.

    Returns
    -------
    dict
        The argument `cluster`.
    """
    cluster = simulation.cluster
    NODES.check(len(cluster) + check_integer(count, "count", 1), "count")
    rows = np.resize(_rows(cluster, like, "like"), count)
    added = Cluster.of(
        unused_names(cluster, count),
        cluster.allocatable[:, rows],
        cluster.schema,
        taints=_without_state_taints(cluster.taints.take(rows)),
        labels={key: column.take(rows) for key, column in cluster.labels.items() if key != HOSTNAME},
        source=f"{count:,} added",
    )
    added = added.with_arrays(**{name: values[rows] for name, values in cluster.arrays.items()})
    return {"cluster": replace(join_clusters([cluster, added]), objects=cluster.objects)}


def unused_names(cluster: Cluster, count: int) -> list[str]:
    """Return names for added nodes."""
    candidates = (f"added-{number}" for number in count_from())
    return list(islice((name for name in candidates if cluster.names.row(name) < 0), count))


def larger_nodes(simulation: RunInputs, factor: float) -> dict[str, Any]:
    """Multiply the allocatable resources of every node, or of the pool of a replay.

    The instance types of a node autoscaler grow too, and so do their prices.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.
    factor : float
        At least 1. The added amounts are rounded up to whole cores and GPUs.

    Returns
    -------
    dict
        The argument `cluster`, and with a node autoscaler `autoscalers`.
    """
    check_number(factor, "factor", 1)
    cluster = simulation.cluster
    sizes = zip(cluster.schema.names, physical_size(cluster), strict=True)
    enlarged = np.array([_enlarged(name, row, factor) for name, row in sizes])
    arguments = {"cluster": replace(cluster, allocatable=overcommitted(cluster.schema, enlarged, cluster.labels))}
    if not node_autoscalers(simulation):
        return arguments
    return arguments | with_larger_types(simulation, factor, lambda name, value: int(_enlarged(name, value, factor)))


def _enlarged(resource: str, amounts: Ints | int, factor: float) -> Ints:
    unit = 1000 if resource in (CPU, GPU) else 1
    # In floating point, 10 * (1.1 - 1) is slightly above 1. Rounding to six decimals keeps `ceil` from making it 2.
    added = np.ceil(np.round(amounts * (factor - 1) / unit, 6)) * unit
    largest = MAX_PODS.maximum if resource == PODS else _LARGEST_AMOUNT
    return np.asarray(np.minimum(amounts + added, largest), dtype=np.int64)


def ready_nodes(simulation: RunInputs) -> dict[str, Any]:
    """Start with every node ready and uncordoned.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.

    Returns
    -------
    dict
        The argument `cluster`.
    """
    cluster = simulation.cluster
    taints = _without_state_taints(cluster.taints)
    return {"cluster": replace(cluster, states=np.zeros_like(cluster.states), taints=taints)}


def no_drains(simulation: RunInputs) -> dict[str, Any]:
    """Leave out the scheduled drains.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.

    Returns
    -------
    dict
        The argument `health`.
    """
    return {"health": replace(simulation.health or Health(), drains=())}


def no_grace_period(simulation: RunInputs) -> dict[str, Any]:
    """Stop evicted and preempted pods at once, unless they have a grace period of their own.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.

    Returns
    -------
    dict
        The argument `health`.
    """
    return {"health": replace(simulation.health or Health(), pod_grace=0)}


def has_unready_nodes(cluster: Cluster) -> bool:
    """Return whether `ready_nodes` would change a cluster."""
    is_tainted = any(taint.key in STATE_TAINTS for taints in cluster.taints.values for taint in taints)
    return is_tainted or bool(cluster.states.any())


def _rows(cluster: Cluster, names: Sequence[str], where: str) -> Ints:
    names = expect_list(names, where, "node names", str)
    if not names:
        raise InputError(f"{where} is empty; expected one or more node names")
    for name in names:
        if cluster.names.row(name) < 0:
            raise UnknownName("node", name, cluster.names)
    return np.array([cluster.names.row(name) for name in names])


def _without_state_taints(column: Codes[Taints]) -> Codes[Taints]:
    kept = Codes.of(tuple(taint for taint in taints if taint.key not in STATE_TAINTS) for taints in column.values)
    return kept.take(column.codes)

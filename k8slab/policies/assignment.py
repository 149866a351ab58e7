"""Read an assignment of pods to nodes, and check that the pods pass a policy's filters in some order."""

from collections.abc import Collection, Mapping
from typing import Any, Final

import numpy as np
import numpy.typing as npt
lazy import pandas as pd

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Names, NodeColumns, PodColumns
from k8slab.domain.cluster.devices import MILLI_PER_GPU, milli_units
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.cluster.resources import PODS
from k8slab.domain.models import NODE_STATES
from k8slab.errors import InputError, UnknownName
from k8slab.files.data_frames import as_pandas
from k8slab.policies.feasibility import gpu_filters
from k8slab.policies.filtering import filter_node
from k8slab.policies.plugins import Decision
from k8slab.policies.plugins.base import call_optional
from k8slab.policies.plugins.gpu_fit import NO_DEVICES
from k8slab.policies.policy import Policy
from k8slab.policies.random_plugins import custom_plugins
from k8slab.policies.snapshot import SchedulingSnapshot, filter_classes
from k8slab.units import counted, format_amount
from k8slab.validation import is_number
lazy from k8slab.policies.bin_packing.instance import Instance
lazy from k8slab.policies.bin_packing.search import search

_DEVICE_ITERATIONS: Final = 2000
# Up to this many names, looking up each is faster than building an index of all.
_FEW_NAMES: Final = 16


def read_assignment(node_names: Names, pod_names: Names, assignment: Any) -> tuple[Ints, Ints]:
    """Return the node row of each pod, or -1, and the order in which to check the pods."""
    order = np.arange(len(pod_names))
    is_by_pod_row = type(assignment) is dict and _are_rows(assignment, 0, pod_names)
    if is_by_pod_row and _are_rows(assignment.values(), -1, node_names):
        # The usual answer of a batch function, which a simulation reads thousands of times.
        rows = np.full(len(order), -1)
        rows[list(assignment)] = list(assignment.values())
        omitted = [pod for pod in range(len(order)) if pod not in assignment]
        return rows, np.array([*assignment, *omitted], dtype=np.int64)
    assignment = as_pandas(assignment)
    if isinstance(assignment, pd.DataFrame):
        if not {"pod", "node"} <= set(assignment.columns):
            raise InputError(f"the assignment has the columns {list(assignment.columns)}; expected pod and node")
        assignment = assignment.sort_values("arrival") if "arrival" in assignment else assignment
        assignment = assignment.set_index("pod")["node"]
    elif isinstance(assignment, pd.Series) and assignment.index.dtype.kind in "iu":
        if assignment.index.has_duplicates:
            label = assignment.index[assignment.index.duplicated()][0]
            raise InputError(f"the assignment has the index label {label} more than once; give each pod one entry")
        assignment = assignment.sort_index().to_numpy()
    if isinstance(assignment, Mapping | pd.Series):
        if isinstance(assignment, Mapping):
            keys, cells = (np.fromiter(part, dtype=object) for part in (assignment.keys(), assignment.values()))
        else:
            keys, cells = assignment.index.to_numpy(), assignment.to_numpy()
        pods = rows_of(pod_names, keys, "pod")
        if (pods < 0).any():
            raise InputError("the assignment has an entry without a pod")
        if repeated := np.flatnonzero(np.bincount(pods) > 1).tolist():
            raise InputError(f"the assignment lists pod {pod_names[repeated[0]]!r} more than once")
        rows = np.full(len(order), -1)
        rows[pods] = rows_of(node_names, cells, "node")
        return rows, np.concatenate([pods, np.delete(order, pods)])
    cells = np.asarray(assignment, dtype=object)
    if cells.shape != (len(order),):
        hint = " For a 0/1 matrix x, use np.where(x.any(axis=1), x.argmax(axis=1), -1)." if cells.ndim == 2 else ""
        raise InputError(
            f"the assignment has shape {cells.shape}; expected a node for each of {counted(len(order), 'pod')}, or "
            f"a mapping from pods to nodes.{hint}"
        )
    return rows_of(node_names, cells, "node"), order


def _are_rows(cells: Collection[Any], least: int, names: Names) -> bool:
    """Return whether all cells are integers from `least` to the last row of `names`."""
    is_integer = {*map(type, cells)} <= {int, np.int64}
    return is_integer and least <= min(cells, default=0) and max(cells, default=0) < len(names)


def rows_of(names: Names, cells: npt.NDArray[Any], kind: str) -> Ints:
    """Return `_row` of each cell, but look up all valid names, or all valid row numbers, at once."""
    if _are_rows(cells, -1, names):
        return cells.astype(np.int64)
    rows = np.full(len(cells), -1)
    content = pd.api.types.infer_dtype(cells)
    if content == "string" and len(cells) > _FEW_NAMES:
        rows = pd.Index(names.to_array(), dtype=object).get_indexer(pd.Index(cells, dtype=object))
    elif content in ("integer", "floating", "mixed-integer-float"):
        numbers = np.where(pd.isna(cells), -1, cells).astype(np.float64)
        if ((numbers >= -1) & (numbers < len(names)) & (numbers == np.floor(numbers))).all():
            return numbers.astype(np.int64)
    rows[rows < 0] = [_row(names, cell, kind) for cell in cells[rows < 0].tolist()]
    return rows


def _row(names: Names, cell: Any, kind: str) -> int:
    """Return the row that a name or a row number stands for, or -1 for a missing value."""
    if isinstance(cell, str) and cell:
        if (row := names.row(cell)) < 0:
            raise UnknownName(kind, cell, names[:20_000], "It is in the assignment.")
        return row
    if cell is None or str(cell) in ("", "nan", "<NA>"):
        return -1
    if not is_number(cell) or not -1 <= cell < len(names) or cell != int(cell):
        raise InputError(f"the assignment has the {kind} {cell!r}; expected a name or a row from 0 to {len(names) - 1}")
    return int(cell)


def feasible_order(policy: Policy, nodes: NodeColumns, pods: PodColumns, rows: Ints, order: Ints) -> Ints:
    """Return an order in which every pod passes the policy's filters on its node. Raises InputError if none is found.

    The order matters for pod affinity, topology spread and GPU devices, which depend on the pods placed before.
    """
    _check_capacity(nodes, pods, rows)
    assigned = order[rows[order] >= 0]
    if not (custom_plugins(policy) or gpu_filters(policy) or pods.specs.values or nodes.bound_specs or nodes.nominated):
        # Only node states and taints remain, which depend on no other pod.
        kinds = (nodes.taints.codes.astype(np.int64) + 1) * len(NODE_STATES) + nodes.state
        # One pod stands for all pods with the same pair of a kind of node and a set of tolerations.
        pairs = kinds[rows[assigned]] * len(pods.tolerations.values) + pods.tolerations.codes[assigned]
        _, first = np.unique(pairs, return_index=True)
        _, failures = replay(policy, nodes, pods, rows, assigned[np.sort(first)])
        placed = assigned
    else:
        placed, failures = replay(policy, nodes, pods, rows, assigned)
        if crowded := {int(rows[pod]) for pod, reason in failures.items() if reason == NO_DEVICES}:
            by_device = _by_device(policy.snapshot(nodes, pods), rows, assigned, crowded)
            placed, failures = replay(policy, nodes, pods, rows, by_device)
    if failures:
        pod, reason = next(iter(failures.items()))
        remedy = ' To check only the total of each node, pass gpu_model="pooled".' if reason == NO_DEVICES else ""
        raise InputError(
            f"the assignment is not feasible: pod {pods.names[pod]!r} cannot run on node "
            f"{nodes.names[int(rows[pod])]!r}: {reason}.{remedy}"
        )
    order = order.copy()
    order[rows[order] >= 0] = placed
    return order


def _check_capacity(nodes: NodeColumns, pods: PodColumns, rows: Ints) -> None:
    added = np.zeros_like(nodes.requested)
    for amounts, requests in zip(added, pods.requests.T, strict=True):
        np.add.at(amounts, rows[rows >= 0], requests[rows >= 0])
    excess = (added > 0) & (added + nodes.requested > nodes.allocatable)
    if excess.any():
        node, resource = np.argwhere(excess.T)[0].tolist()
        name = nodes.schema.names[resource]
        wanted, offered = (
            format_amount(name, int(table[resource, node])) for table in (added + nodes.requested, nodes.allocatable)
        )
        hint = " A node limits its number of pods; a batch policy reads nodes.free_pods." if name == PODS else ""
        raise InputError(
            f"the assignment exceeds the capacity of {counted(int(excess.any(axis=0).sum()), 'node')}. For example, "
            f"node {nodes.names[node]!r} would have {name} requests of {wanted}, but offers {offered}.{hint}"
        )


def replay(
    policy: Policy, nodes: NodeColumns, pods: PodColumns, rows: Ints, waiting: Ints
) -> tuple[Ints, dict[int, str]]:
    """Place the pods, and retry the rejected ones while that helps. Return the order, and why the others failed."""
    snapshot = policy.snapshot(nodes, pods)
    # A user's filter can tell any two pods apart.
    codes = waiting if len(waiting) < 2 or custom_plugins(policy) else filter_classes(pods.take(waiting))
    classes = dict(zip(waiting.tolist(), codes.tolist(), strict=True))
    snapshot.clear_nominations(np.arange(len(pods)))
    placed: list[int] = []
    while True:
        failures: dict[int, str] = {}
        rejected: dict[tuple[int, int], str] = {}  # an equal pod is not tried on the same node until the next pass
        for pod in waiting.tolist():
            key = classes[pod], int(rows[pod])
            if reason := rejected.get(key) or _rejection(policy, snapshot, pod, key[1]):
                failures[pod] = rejected[key] = reason
            else:
                snapshot.assume(pod, key[1])
                placed.append(pod)
        if len(failures) in (0, len(waiting)):
            return np.array(placed, dtype=np.int64), failures
        waiting = _alternate_zones(nodes, rows, np.array(list(failures)))


def _rejection(policy: Policy, snapshot: SchedulingSnapshot, pod: int, node: int) -> str:
    decision = Decision.on(snapshot, pod)
    if decision.spec.gates:
        return "it has scheduling gates"
    active = [index for index, item in enumerate(policy.filters) if not call_optional(item, "skips", decision)]
    rejections = filter_node(policy.filters, active, decision.only(node), node)
    return rejections[0][1].reason if rejections else ""


def _alternate_zones(nodes: NodeColumns, rows: Ints, pods: Ints) -> Ints:
    """Take pods from each zone in turn, so that a spread constraint lets most of them pass at the next attempt."""
    if ZONE not in nodes.labels:
        return pods
    zones = nodes.labels[ZONE].codes[rows[pods]]
    by_zone = np.argsort(zones, kind="stable")
    rank = np.arange(len(pods)) - np.searchsorted(zones[by_zone], zones[by_zone])
    return pods[by_zone[np.argsort(rank, kind="stable")]]


def _by_device(snapshot: SchedulingSnapshot, rows: Ints, order: Ints, crowded: set[int]) -> Ints:
    """Pack the GPU shares of some nodes into devices, and order them device by device, from the fullest one."""
    pods, gpus = snapshot.pods, snapshot.devices
    assert gpus is not None, "the filter that found no free device tracks them"
    milli, order = pods.requests @ milli_units(pods.schema.names), order.copy()
    for node in crowded:
        positions = np.flatnonzero((rows[order] == node) & (milli[order] > 0) & (milli[order] < MILLI_PER_GPU))
        if len(positions):
            used = (gpus.capacity[node] - gpus.free[node]) * MILLI_PER_GPU // max(gpus.size[node], 1)
            # What a device holds already is one more item. A second dimension keeps these items apart.
            sizes = np.array([(share, 0) for share in milli[order[positions]]] + [(held, 1) for held in used if held])
            items = Instance.of(sizes, np.array([MILLI_PER_GPU, 1]))
            devices, _ = search(items, 0, np.inf, _DEVICE_ITERATIONS, lambda done: None)
            used_by_device = np.bincount(devices, sizes.prod(axis=1))
            devices = devices[: len(positions)]
            order[positions] = order[positions][np.lexsort((devices, -used_by_device[devices]))]
    return order

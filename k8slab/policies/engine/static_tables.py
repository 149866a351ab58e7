"""The results of the plugins that read only static attributes, as tables for the scan kernels.

Each plugin runs once per distinct value of the pod attributes that it reads. The pods of a DaemonSet differ only in
the node that their affinity names, so they share every other result.
"""

from collections.abc import Callable, Hashable, Sequence
from functools import partial
from typing import Any

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.policies import plugins
from k8slab.policies.engine.compiled import active_scores, is_static
from k8slab.policies.filtering import passing_nodes
from k8slab.policies.plugins import Decision
from k8slab.policies.plugins.base import Filter
from k8slab.policies.plugins.gpu_fit import model_codes
from k8slab.policies.plugins.node_affinity import matching_nodes
from k8slab.policies.snapshot import SchedulingSnapshot
lazy from k8slab.kernels.scheduling.scan import StaticTables
lazy from k8slab.policies.policy import Policy


class DistinctRows:
    """A table that stores each distinct row once."""

    def __init__(self) -> None:
        self._numbers: dict[bytes, int] = {}
        self._rows: list[npt.NDArray[Any]] = []

    def add(self, row: npt.NDArray[Any]) -> int:
        """Return the index of a row, adding it if it is new."""
        key = row.tobytes()
        if key not in self._numbers:
            self._numbers[key] = len(self._rows)
            self._rows.append(row)
        return self._numbers[key]

    def table(self, nodes: int, dtype: type) -> npt.NDArray[Any]:
        """Return the rows as an array of shape [., N]."""
        return np.array(self._rows, dtype=dtype).reshape(len(self._rows), nodes)


def static_tables(
    policy: Policy, snapshot: SchedulingSnapshot, bonus: Floats, samples: list[int]
) -> tuple[Ints, StaticTables]:
    """Return each sample pod's row in each of the four static tables, int64[4, S], and the tables.

    policy : one profile
    bonus  : float64[N]  the scores that are the same for all pods
    """
    scores = {type(score): (score, weight) for score, weight in active_scores(policy, snapshot)}
    specs, tolerations = [snapshot.pods.spec(pod) for pod in samples], snapshot.pods.tolerations.codes[samples].tolist()
    allowed, bonuses, taints, preferences = tables = [DistinctRows() for _ in range(4)]

    def raw(kind: type, pod: int) -> Floats:
        return scores[kind][0].raw(Decision.on(snapshot, pod)) if kind in scores else np.zeros(len(bonus))

    weight = scores[plugins.ImageLocality][1] if plugins.ImageLocality in scores else 0.0
    images = [(spec.images, spec.volume_images) for spec in specs]
    preferred = [spec.node_preferred for spec in specs]
    rows = [
        [allowed.add(mask) for mask in _allowed_nodes(policy, snapshot, samples)],
        _once_per_key(samples, images, lambda pod: bonuses.add(bonus + weight * raw(plugins.ImageLocality, pod))),
        _once_per_key(samples, tolerations, lambda pod: taints.add(raw(plugins.TaintToleration, pod))),
        _once_per_key(samples, preferred, lambda pod: preferences.add(raw(plugins.NodeAffinity, pod))),
    ]
    dtypes = (np.bool_, np.float64, np.float64, np.float64)
    arrays = (table.table(len(bonus), dtype) for table, dtype in zip(tables, dtypes, strict=True))
    return np.array(rows, dtype=np.int64), StaticTables(*arrays)


def _allowed_nodes(policy: Policy, snapshot: SchedulingSnapshot, samples: list[int]) -> Mask:
    """Return bool[S, N]: `compiled.allowed_nodes` for each sample pod, on a snapshot without nominated pods."""
    pods = snapshot.pods
    specs, tolerations = [pods.spec(pod) for pod in samples], pods.tolerations.codes[samples].tolist()
    # What each built-in filter reads from a pod. A static user-defined filter reads nothing.
    keys: dict[type, list[Any]] = {
        plugins.NodeUnschedulable: tolerations,
        plugins.TaintToleration: tolerations,
        plugins.NodeName: [spec.node_name for spec in specs],
        plugins.NodeAffinity: [(spec.node_selector, spec.node_required) for spec in specs],
        plugins.NodeDeclaredFeatures: [spec.node_features for spec in specs],
        plugins.GpuModelFit: model_codes(pods)[samples].tolist(),
    }
    allowed: Mask = np.array([not spec.gates for spec in specs], dtype=np.bool_)[:, None] & snapshot.nodes.alive
    if not samples:
        return allowed
    for item in filter(is_static, policy.filters):
        key = keys.get(type(item), [None] * len(samples))
        passing = _once_per_key(samples, key, partial(_passing_nodes, item, snapshot))
        allowed &= passing[0] if all(mask is passing[0] for mask in passing) else np.array(passing)
    return allowed


def allowed_nodes_of_all(policy: Policy, snapshot: SchedulingSnapshot) -> Mask:
    """Return bool[P, N]: `_allowed_nodes` for all pods of a snapshot, each under its own profile."""
    allowed = np.zeros((len(snapshot.pods), len(snapshot.nodes)), dtype=np.bool_)
    profiles = policy.profile_indices(snapshot.pods)
    for number in np.unique(profiles).tolist():
        pods = np.flatnonzero(profiles == number).tolist()
        allowed[pods] = _allowed_nodes(policy.for_pod(snapshot.pods, pods[0]), snapshot, pods)
    return allowed


def _passing_nodes(item: Filter, snapshot: SchedulingSnapshot, pod: int) -> Mask:
    """Return bool[N]: the nodes that pass one filter. NodeAffinity also rejects those that its PreFilter excludes."""
    if type(item) is plugins.NodeAffinity and item.added_required is None:
        return matching_nodes(snapshot.pods.spec(pod), snapshot.nodes)
    return passing_nodes([item], Decision.on(snapshot, pod))


def _once_per_key[T](pods: list[int], keys: Sequence[Hashable], compute: Callable[[int], T]) -> list[T]:
    """Return `compute` of each pod, calling it only for the first pod with each key."""
    results: dict[Hashable, T] = {}
    each = []
    for pod, key in zip(pods, keys, strict=True):
        if (result := results.get(key)) is None:
            result = results[key] = compute(pod)
        each.append(result)
    return each

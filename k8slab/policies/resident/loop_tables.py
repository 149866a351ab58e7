"""Copies of the resident tables for one fast-forward interval. See `kernels.scheduling.table_chooser`."""

from typing import Any

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.kernels.scheduling import scan
from k8slab.kernels.scheduling.chunks import allocate_chunks
from k8slab.kernels.scheduling.gpu_fit import Gpus
from k8slab.kernels.scheduling.inter_pod import AFFINITY, ANTI_AFFINITY, HARD_SPREAD
from k8slab.kernels.scheduling.score_index import ScoreIndex
from k8slab.kernels.scheduling.scores import Scoring
from k8slab.kernels.scheduling.table_chooser import TableChooser
from k8slab.kernels.trials.tables import DOMAINS, Tables

LoopTables = tuple[ScoreIndex, TableChooser]


def copy_tables(
    tables: Tables, static: scan.StaticTables, scoring: Scoring, classes: Ints, nodes: int, *, has_devices: bool
) -> LoopTables:
    """Return the tables of these classes, int64[C], and of the first `nodes` rows. The loop may change the result."""
    amount, key = tables.classes.amount.take(classes, axis=2), tables.classes.key.take(classes, axis=1)
    # A class that only completes may have no static row. It is never placed, so any row will do.
    rows, static_column = np.unique(key[scan.ALLOWED_ROW] % len(static.allowed), return_inverse=True)
    key[: scan.PORTS_KEY] = static_column
    static = scan.StaticTables._make(
        table[rows, :nodes] if len(table) else np.zeros((len(rows), nodes)) for table in static
    )
    # A normalized score takes several passes over the nodes, even if it is 0 on all of them.
    normalized = scoring.normalized.copy()
    normalized[[scan.TAINTS, scan.PREFERENCES]] *= static.taints.any(), static.preferences.any()
    scoring = scoring._replace(normalized=normalized, largest=tables.allocatable.max(axis=1))
    free, size, limit, request, held = tables.gpus
    gpus = Gpus(free.copy(), size, limit.copy(), request[classes], held) if has_devices else None
    # The loop fills `chunks`, and the scan reads the nodes' amounts from there.
    amounts = np.empty((3, len(tables.allocatable), nodes))
    index = ScoreIndex(
        allocatable=tables.allocatable.T[:nodes].copy(),
        requested=tables.requested.T[:nodes].copy(),
        nonzero=tables.nonzero.T[:nodes].copy(),
        amount=amount,
        allowed=static.allowed.T.copy(),
        largest=scoring.largest,
        gpus=gpus,
        chunks=allocate_chunks.py_func(*amounts, scoring, tables.classes.adjusted),  # type: ignore[attr-defined]
        static_column=static_column,
        **_without_scores(),
    )
    no_ports = np.zeros((0, nodes), dtype=np.bool_)
    usage = scan.NodeUsage(amounts[1], amounts[2], no_ports, tables.counts.copy(), tables.totals.copy(), gpus)
    inter_pod = tables.inter_pod._replace(layout=tables.inter_pod.layout[:, :nodes].copy())
    scratch = np.empty(nodes), np.zeros(inter_pod.counter[:, DOMAINS].max(initial=0) + 1, dtype=np.bool_)
    pod_classes = tables.classes._replace(amount=amount, key=key)
    return index, TableChooser(usage, pod_classes, static, inter_pod, scratch, devices=rows[:0])


def _without_scores() -> dict[str, Any]:
    """Return empty values for the fields with which a `ScoreIndex` scores nodes.

    The loop takes an index in every case. Beside a chooser, the index only tracks the nodes' usage and checks the fit.
    """
    no_tree = np.zeros((0, 0, 0), dtype=np.int32)
    tree = {"encoded": no_tree, "ties": no_tree, "levels": np.zeros(0, dtype=np.int64), "max_request": np.zeros(0)}
    bonuses = {"bonus": np.zeros(0), "class_bonus": np.zeros((0, 0), dtype=np.int32)}
    scorers = {"scoring": None, "fused": None, "weights": np.zeros((0, 0))}
    return tree | bonuses | scorers


def is_node_local(chooser: TableChooser) -> Mask:
    """Return bool[C]: the classes that no inter-pod filter restricts."""
    start = chooser.inter_pod.start[[HARD_SPREAD, ANTI_AFFINITY, AFFINITY]]
    keys = chooser.classes.key[scan.SELECTOR_KEY]
    return np.asarray((start[:, keys] == start[:, keys + 1]).all(axis=0))

"""The record of what was done to a cluster or a workload after it was read, for methods paragraphs."""

from collections.abc import Collection
from dataclasses import replace
from typing import Self, cast

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.units import counted, joined
lazy from k8slab.datasets import Cluster, Workload


def taken(rows: Ints, total: int) -> tuple[str, ...]:
    """Describe a selection of rows from `total` pods. Empty if it keeps all pods in their order."""
    if len(rows) == total and (rows == np.arange(total)).all():
        return ()
    if (np.diff(rows) > 0).all():
        is_start = len(rows) > 0 and rows[0] == 0 and rows[-1] == len(rows) - 1
        return (f"kept {'the first ' if is_start else ''}{len(rows):,} of {counted(total, 'pod')}",)
    return (f"drew {counted(len(rows), 'pod')} from {total:,}, in another order or with repeats",)


def attached(arrays: Collection[str]) -> tuple[str, ...]:
    """Describe the custom arrays that were set."""
    return (f"set the values of {joined(arrays)}",) if arrays else ()


class TakesArrays:
    """Gives `with_arrays` to clusters and workloads."""

    def with_arrays(self, **arrays: npt.ArrayLike) -> Self:
        """Attach custom values, which `node_score` and `node_filter` plugins read as attributes of `node` or `pod`.

        Parameters
        ----------
        **arrays : array-like of shape (n,)
            Numbers or booleans, one per node of a cluster or per pod of a workload.

        Returns
        -------
        Cluster or Workload
            A copy with the arrays added.

        Raises
        ------
        InputError
            If an array has the wrong shape or dtype.

        Examples
        --------
        >>> from k8slab import Workload
        >>> sorted(Workload.synthetic(3).with_arrays(iops=[100, 0, 2500]).arrays)
        ['iops']
        """
        added = {name: np.asarray(array) for name, array in arrays.items()}
        table = cast("Cluster | Workload", self)
        table = replace(table, arrays={**table.arrays, **added}, changes=table.changes + attached(added))
        if hasattr(table, "_attached"):
            table = replace(cast("Workload", table), _attached=(*table._attached, *added))
        return cast(Self, table)

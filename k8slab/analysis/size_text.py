"""The sizes of nodes and pods in words, for methods paragraphs."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

import numpy as np

from k8slab.datasets._parts import shape_text

if TYPE_CHECKING:
    from k8slab.datasets import Workload
    from k8slab.domain.arrays import Ints
    from k8slab.domain.resources import ResourceSchema

# With more sizes, a text gives the totals or the means.
_MAX_SIZES: Final = 3


def sizes_text(schema: ResourceSchema, amounts: Ints) -> str:
    """Return the words after a count of nodes or pods: their resources, by size or in total. `amounts` is [R, N]."""
    sizes = _few_sizes(amounts)
    if not sizes:
        return f" ({_size_text(schema, amounts.sum(axis=1, dtype=np.float64))} in total)"
    if len(sizes) == 1:
        return f" ({_size_text(schema, amounts[:, 0])}{' each' if amounts.shape[1] > 1 else ''})"
    return f" ({', '.join(f'{count:,} with {_size_text(schema, size)}' for size, count in sorted(sizes.items()))})"


def pod_sizes_text(pods: Workload) -> str:
    """Describe the pods from which a stream draws its own, as a noun phrase."""
    if len(_few_sizes(pods.requests.T)) == 1:
        return f"requests of {_size_text(pods.schema, pods.requests[0])} per pod"
    return f"requests drawn from {len(pods):,} pods{sizes_text(pods.schema, pods.requests.T)}"


def _few_sizes(amounts: Ints) -> dict[tuple[int, ...], int]:
    """Count the columns of each size. The result is empty if there are too many sizes."""
    sizes: dict[tuple[int, ...], int] = {}
    is_left = np.ones(amounts.shape[1], dtype=np.bool_)
    while is_left.any():
        if len(sizes) == _MAX_SIZES:
            return {}
        size = amounts[:, is_left.argmax()]
        is_same = (amounts == size[:, np.newaxis]).all(axis=0)
        sizes[tuple(size.tolist())] = int(is_same.sum())
        is_left &= ~is_same
    return sizes


def _size_text(schema: ResourceSchema, amounts: Iterable[int]) -> str:
    return shape_text(schema, amounts).replace(", ", " and ")

"""The sizes of nodes and pods in words, for methods paragraphs."""

from collections.abc import Iterable, Sequence
from typing import Final

import numpy as np

from k8slab.analysis.methods.clauses import Clause, statements
from k8slab.domain.cluster.overcommit import RATIO_LABELS, highest_ratios, physical_size, ratios_of
from k8slab.domain.cluster.resources import CPU, GPU, MEMORY, PODS
from k8slab.units import counted, format_amount, joined
lazy from k8slab.datasets import Cluster, Workload
lazy from k8slab.domain.arrays import Ints

# With more sizes, a text gives the totals or the ranges.
_MAX_SIZES: Final = 3
_RESOURCE_NAMES: Final = {CPU: "CPU", GPU: "GPU"}


def cluster_clauses(cluster: Cluster, verb: str) -> list[Clause]:
    """State the number of nodes, their physical sizes and their overcommit. `verb` follows "The cluster"."""
    return [*_size_clauses(cluster, verb), *statements(overcommit_sentences(cluster))]


def overcommit_sentences(cluster: Cluster) -> list[str]:
    """State the ratios above 1."""
    offers = []
    for name in highest_ratios(cluster.labels):
        ratios = ratios_of(cluster.labels[RATIO_LABELS[name]])
        if (above := ratios[ratios > 1]).size:
            factor = " to ".join(dict.fromkeys(f"{ratio:g}" for ratio in (above.min(), above.max())))
            subject = "Each node" if len(above) == len(cluster) else f"{len(above):,} of the nodes"
            label = _RESOURCE_NAMES.get(name, name)
            offers.append(f"{subject} offered the scheduler {factor} times the physical {label}.")
    return offers


def _size_clauses(cluster: Cluster, verb: str) -> list[Clause]:
    names = cluster.schema.names
    amounts = physical_size(cluster)
    sizes = _few_sizes(amounts)
    opening = f"The cluster {verb} {counted(len(cluster), 'node')}"
    if not len(cluster):
        return statements([opening])
    if not sizes:
        return statements([opening, f"Together they had {_size_text(names, amounts.sum(axis=1, dtype=np.float64))}"])
    if len(sizes) == 1:
        return statements([f"{opening} ({_size_text(names, amounts[:, 0])}{' each' if len(cluster) > 1 else ''})"])
    texts = [f"{count:,} had {_size_text(names, size)}" for size, count in sorted(sizes.items())]
    return [*statements([opening]), *(Clause("of these,", f"size {at}", text) for at, text in enumerate(texts))]


def requests_text(pods: Workload) -> str:
    """Give the amounts of each resource that the pods request: a few values, or their range."""
    texts = []
    for name, column in zip(pods.schema.names, pods.requests.T, strict=True):
        if name == PODS or not column.any():
            continue
        values = sorted(value for (value,) in _few_sizes(column[np.newaxis]))
        texts.append(_amounts_text(name, values or [column.min(), column.max()], "or" if values else "to"))
    return joined(texts or ["nothing"])


def demand_sentence(cluster: Cluster, pods: Workload) -> str:
    """Say how much of the scarcest resource of a cluster the pods request; empty if they request none of them."""
    capacity = dict(zip(cluster.schema.names, cluster.allocatable.sum(axis=1, dtype=np.float64), strict=True))
    demand = zip(pods.schema.names, pods.requests.sum(axis=0, dtype=np.float64), strict=True)
    shares = {name: total / capacity[name] for name, total in demand if total and capacity.get(name) and name != PODS}
    if not shares:
        return ""
    name = max(shares, key=shares.__getitem__)
    label = _RESOURCE_NAMES.get(name, name)
    ending = ", including its overcommit" if highest_ratios(cluster.labels).get(name, 1) > 1 else ""
    return f"Together they requested {100 * shares[name]:,.0f} % of the cluster's {label} capacity{ending}."


def in_cores(text: str, resource: str) -> str:
    """Write millicores as cores, because a bare "500m" does not say that it is CPU. Other texts are unchanged."""
    is_millicores = resource == CPU and text.endswith("m") and text[:-1].isdigit()
    return f"{int(text[:-1]) / 1000:g} cores" if is_millicores else text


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


def _size_text(names: Sequence[str], amounts: Iterable[int]) -> str:
    pairs = zip(names, amounts, strict=True)
    return joined([_amounts_text(name, [value]) for name, value in pairs if value and name != PODS] or ["nothing"])


def _amounts_text(resource: str, values: Sequence[int], conjunction: str = "") -> str:
    """List amounts of one resource. A unit that they share is written once."""
    *others, last = (in_cores(format_amount(resource, int(value)), resource) for value in values)
    unit = last.partition(" ")[2].removesuffix("s")
    if unit and all(text.partition(" ")[2].removesuffix("s") == unit for text in others):
        others = [text.partition(" ")[0] for text in others]
    text = f"{', '.join(others)} {conjunction} {last}" if others else last
    if resource == GPU:
        return f"{text} GPU{'' if last == '1' else 's'}"
    return text if resource in (CPU, MEMORY) else f"{text} {resource}"

"""The usage of the pods that follow samples, summed by node or over the cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np

from k8slab.analysis.overcommit.containers import container_runs, positions_in_groups
from k8slab.domain.arrays import Floats, Ints
from k8slab.simulation.workloads.usage_series import PodSeries, Spans

if TYPE_CHECKING:
    from k8slab.simulation.runtime.history import Outages
    from k8slab.simulation.runtime.world import World


def integrals_by_node(world: World, series: PodSeries, resource: int, edges: Ints) -> Floats:
    """Return float64[N, B]: the integral over each bin, in amount * ns."""
    return series.integrals(_spans(world, series, resource), resource, edges, world.state.node_count)


def integrals_outside(world: World, series: PodSeries, resource: int, edges: Ints, outages: Outages) -> Floats:
    """Return float64[B]: the integral over each bin for all nodes, without the outages, which do not overlap."""
    spans = _spans(world, series, resource)
    # Put all spans into one group, and subtract their parts during outages from their whole integral.
    total, left_out = (
        series.integrals(part._replace(group=np.zeros_like(part.group)), resource, edges, 1)[0]
        for part in (spans, _during(spans, outages))
    )
    return np.asarray(total - left_out)


def _spans(world: World, series: PodSeries, resource: int) -> Spans:
    """Return the run times of the containers with samples. The `group` of each span is its node."""
    runs = container_runs(world)
    covered = series.covers(runs.pod_rows, resource)
    pod, node, start_ns, end_ns = (column[covered].astype(np.int64) for column in runs)
    return Spans(pod, node, start_ns, start_ns, end_ns)


def _during(spans: Spans, outages: Outages) -> Spans:
    """Return the intersection of each span with each outage of its node. Most are empty."""
    order = outages.node.argsort()
    # With the outages sorted by node, those from `first` up to `stop` are on each span's node.
    first, stop = (outages.node[order].searchsorted(spans.group, side=side) for side in ("left", "right"))
    # Repeat each span once for each of these outages. `outage` is the outage of each pair.
    pairs = Spans(*(np.repeat(column, stop - first) for column in spans))
    outage = order[np.repeat(first, stop - first) + positions_in_groups(stop - first)]
    return pairs._replace(
        from_ns=np.maximum(pairs.from_ns, outages.start_ns[outage]),
        until_ns=np.minimum(pairs.until_ns, outages.end_ns[outage]),
    )

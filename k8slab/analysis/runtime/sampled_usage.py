"""The usage of the pods that follow samples, summed by node or over the cluster."""

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.simulation.overcommit.container_steps import positions_in_groups
from k8slab.simulation.workloads.usage_series import PodSeries, Spans
lazy from k8slab.simulation.runtime.history import Outages
lazy from k8slab.simulation.workloads.availability import PodIntervals


def integrals_by_node(runs: PodIntervals, series: PodSeries, resource: int, edges: Ints, nodes: int) -> Floats:
    """Return float64[N, B]: the integral over each bin, in amount * ns."""
    return series.integrals(_spans(runs, series, resource), resource, edges, nodes)


def integrals_outside(runs: PodIntervals, series: PodSeries, resource: int, edges: Ints, outages: Outages) -> Floats:
    """Return float64[B]: the integral over each bin for all nodes, without the outages, which do not overlap."""
    spans = _spans(runs, series, resource)
    whole = _cluster_integrals(series, spans, resource, edges)
    during_outages = _cluster_integrals(series, _during(spans, outages), resource, edges)
    return np.asarray(whole - during_outages)


def _cluster_integrals(series: PodSeries, spans: Spans, resource: int, edges: Ints) -> Floats:
    """Return float64[B]: the integral over each bin of all spans together."""
    in_one_group = spans._replace(group=np.zeros_like(spans.group))
    by_group = series.integrals(in_one_group, resource, edges, 1)
    return np.asarray(by_group[0])


def _spans(runs: PodIntervals, series: PodSeries, resource: int) -> Spans:
    """Return the run times of the containers with samples. The `group` of each span is its node."""
    covered = series.covers(runs.pod_rows, resource)
    pod, node, start_ns, end_ns = (column[covered].astype(np.int64) for column in runs)
    return Spans(pod, node, start_ns, start_ns, end_ns)


def _during(spans: Spans, outages: Outages) -> Spans:
    """Return the intersection of each span with each outage of its node. Most are empty."""
    by_node = outages.node.argsort()
    sorted_nodes = outages.node[by_node]
    # For each span: the position in `by_node` of its node's first outage, and the number of that node's outages.
    first = sorted_nodes.searchsorted(spans.group, side="left")
    counts = sorted_nodes.searchsorted(spans.group, side="right") - first
    # Repeat each span once for each of these outages. `outage` is the outage of each pair.
    pairs = Spans(*(np.repeat(column, counts) for column in spans))
    position = np.repeat(first, counts) + positions_in_groups(counts)
    outage = by_node[position]
    return pairs._replace(
        from_ns=np.maximum(pairs.from_ns, outages.start_ns[outage]),
        until_ns=np.minimum(pairs.until_ns, outages.end_ns[outage]),
    )

"""The totals of runs to completion, such as energy and cost, over one period for all variants.

Each such run ends with its last job, but the nodes that stay on go on costing. A comparison adds that part up to the
end of its longest run.
"""

from collections.abc import Iterable, Mapping, Sequence

import numpy as np

from k8slab.analysis.node_autoscaling.spot_reporter import spot_groups
from k8slab.analysis.runtime.occupied_nodes import holds_pods
from k8slab.domain.arrays import Mask
from k8slab.domain.instants import SECOND_NS
lazy from k8slab.analysis.runtime.record import RunRecord
lazy from k8slab.analysis.runtime.reporter import Metrics
lazy from k8slab.simulation.node_autoscaling.cluster_autoscaler import ClusterAutoscaler

# By metric, some times in seconds and its growth per hour from each. The first time is the end of the run.
Rates = Mapping[str, tuple[list[float], list[float]]]


def later_rates(run: RunRecord) -> Rates:
    """Return how the totals of a run to completion would go on growing. Other runs have a stated length."""
    if not run.to_completion or "world" not in vars(run):  # A loaded run has no world.
        return {}
    cloud = run.world.parts.cloud
    hooks = [one.__k8slab_later_rates__ for one in run.simulation.reporters if hasattr(one, "__k8slab_later_rates__")]
    if cloud is None and not hooks:
        return {}
    stays_on = _stays_on(run)
    rates = {}
    if cloud is not None:
        is_kept = [lease.node_row >= 0 and stays_on[lease.node_row] for lease in cloud.leases]
        kept = run.built_frames.node_intervals.loc[is_kept]
        prices, is_spot = kept["price_per_hour"], kept["group"].isin(spot_groups(run))
        totals = {"cost": prices, "cost_spot": prices[is_spot], "cost_on_demand": prices[~is_spot]}
        per_hour = {name: values.sum() for name, values in totals.items()} | {"node_hours": len(kept)}
        rates = {name: ([run.until_ns / SECOND_NS], [float(rate)]) for name, rate in per_hour.items()}
    for hook in hooks:
        rates |= hook(run, stays_on)
    return rates


def _stays_on(run: RunRecord) -> Mask:
    """Return bool[N]: the nodes that exist, apart from the empty ones above the minimum size of their group."""
    stays_on = run.world.state.node_alive.copy()
    cloud = run.world.parts.cloud
    never_shrinks = any(isinstance(one, ClusterAutoscaler) and not one.scale_down for one in run.simulation.autoscalers)
    if cloud is None or never_shrinks:
        return stays_on
    is_used = holds_pods(run)
    for number, group in enumerate(cloud.node_groups):
        rows = [lease.node_row for lease in cloud.leases if lease.group == number and lease.node_row >= 0]
        used_first = sorted((row for row in rows if stays_on[row]), key=lambda row: not is_used[row])
        stays_on[[row for row in used_first[group.min_size :] if not is_used[row]]] = False
    return stays_on


def later_growth(runs: Sequence[tuple[int, Rates]]) -> list[dict[str, float]]:
    """Return what the totals of each run gain until the longest run of its seed ends, given its seed and rates."""
    ends_s: dict[int, float] = {}
    for seed, rates in runs:
        ends_s[seed] = max([ends_s.get(seed, 0.0), *(times_s[0] for times_s, _ in rates.values())])
    return [
        {
            name: float(np.diff(np.minimum([*times_s, np.inf], ends_s[seed])) @ per_hour) / 3600
            for name, (times_s, per_hour) in rates.items()
        }
        for seed, rates in runs
    ]


def over_common_period(runs: Iterable[tuple[int, Metrics, Rates]]) -> list[Metrics]:
    """Return the metrics of runs with their `later_growth`, given the seed, the metrics and the rates of each."""
    runs = list(runs)
    growth = later_growth([(seed, rates) for seed, _, rates in runs])
    return [
        {name: (value + gains.get(name, 0), unit) for name, (value, unit) in metrics.items()}
        for (_, metrics, _), gains in zip(runs, growth, strict=True)
    ]

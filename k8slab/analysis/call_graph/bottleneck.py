"""Find the service in which the requests lost most of their time, and when they did.

A call's time counts for a service while the call computes there, or waits for a thread or for CPU. It does not count
while the call waits for its own calls, so a slow database is not blamed on its callers. Neither are the calls that a
caller rejects because it is full of such waiting calls.

A failed request costs one timeout. If the failed requests together cost more than the time of all calls, the bottleneck
is the service that rejected or lost most calls.
"""

from typing import Final, NamedTuple

import numpy as np

from k8slab.analysis.runtime.window import Window
from k8slab.domain.arrays import Floats, Ints
from k8slab.simulation.call_graph.results import Results

# The period of a bottleneck is the shortest that has this share of its cost.
_SHARE_OF_PERIOD: Final = 0.9
# A period that covers more of the run than this is not worth naming.
_MOST_OF_RUN: Final = 0.75


class Bottleneck(NamedTuple):
    """The part of a graph that cost the requests most.

    service           : None for the network
    period            : when most of that cost arose, or None if it was spread over the run
    time_percent      : its share of the time of all calls
    dropped_count     : the calls that it rejected or lost, if the failures cost more than all that time. Otherwise 0
    throttled_percent : the share of its busy quota periods, within `period`, in which it reached its CPU limit
    """

    service: int | None
    period: Window | None
    time_percent: float
    dropped_count: int = 0
    throttled_percent: float = 0.0


def find_bottleneck(results: Results, window: Window) -> Bottleneck | None:
    """Return the bottleneck after the warm-up, or None if no call was made."""
    topology = results.topology
    service_count = len(topology.services)
    totals = results.totals()
    steps = results.by_step()
    occupied_s = totals["occupied_s"][:service_count]
    dropped = (totals["dropped"] - totals["backed_up"])[:service_count]
    network_s = totals["network_s"].sum()
    all_s = occupied_s.sum() + network_s
    # As in the response times, a failure costs a timeout. Calls that a retry made up for cost none.
    entries = [topology.services[topology.routes[kind.route].destination] for kind in topology.kinds]
    failures_s = min(dropped.sum(), totals["failed"][-1]) * max(entry.timeout_s for entry in entries)
    if not all_s and not failures_s:
        return None

    edges_ns = window.clip(results.edges_ns)
    has_failures = failures_s > all_s
    if not has_failures and network_s > occupied_s.max():
        return Bottleneck(None, _main_period(steps["network_s"].sum(axis=1), edges_ns), 100 * network_s / all_s)

    service = int((dropped if has_failures else occupied_s).argmax())
    costs = steps["dropped"] - steps["backed_up"] if has_failures else steps["occupied_s"]
    period = _main_period(costs[:, service], edges_ns)
    is_counted = np.diff((period or window).clip(edges_ns)) > 0
    throttled, busy = (steps[name][is_counted, service].sum() for name in ("throttled_periods", "busy_periods"))
    return Bottleneck(
        service=service,
        period=period,
        time_percent=100 * occupied_s[service] / all_s if all_s else 0.0,
        dropped_count=int(totals["dropped"][service]) if has_failures else 0,
        throttled_percent=100 * throttled / max(busy, throttled, 1),
    )


def _main_period(costs: Floats, edges_ns: Ints) -> Window | None:
    """Return the shortest period with most of the costs of the steps, unless it is most of the run."""
    before = np.append(0, np.where(np.diff(edges_ns) > 0, costs, 0).cumsum())
    ends = before.searchsorted(before + _SHARE_OF_PERIOD * before[-1])
    starts = np.flatnonzero(ends < len(before))
    start = starts[(edges_ns[ends[starts]] - edges_ns[starts]).argmin()]
    period = Window(edges_ns.item(start), edges_ns.item(ends[start]))
    return period if period.length_ns < _MOST_OF_RUN * (edges_ns[-1] - edges_ns[0]) else None

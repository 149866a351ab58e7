"""The statistics of the requests, for each step and for the whole run.

The T "rows" of a result are the services, and then the kinds of request.
"""

from collections.abc import Mapping
from copy import deepcopy
from functools import partial
from typing import Final, NamedTuple

import numpy as np

from k8slab.application.custom_controllers.snapshots import ResponseTimeStatus
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.instants import SECOND_NS
from k8slab.simulation.call_graph.engine import COUNTERS, Counts
from k8slab.simulation.call_graph.histograms import Histograms, HistogramSums
from k8slab.simulation.call_graph.topology import Topology

_PERCENTILES: Final = {"p95_s": 0.95, "p99_s": 0.99}
COLUMNS: Final = (*COUNTERS, "in_flight", *_PERCENTILES)


def _table(counters: Floats, in_flight: Ints, histograms: Histograms) -> Floats:
    """Return float64[len(COLUMNS), rows]."""
    return np.vstack([counters, in_flight, *map(histograms.quantiles_s, _PERCENTILES.values())])


def statistics(columns: Mapping[str, Floats]) -> dict[str, Floats]:
    """Return the response times and the shares that follow from `COLUMNS`. They are NaN where nothing finished."""
    finished = np.where(columns["finished"] > 0, columns["finished"], np.nan)
    return {
        "mean_ms": 1000 * columns["total_s"] / finished,
        "p95_ms": 1000 * columns["p95_s"],
        "p99_ms": 1000 * columns["p99_s"],
        "missed_percent": 100 * columns["missed"] / finished,
        "failed_percent": 100 * columns["failed"] / finished,
    }


class Results:
    """Collects the counts of consecutive steps.

    edges_ns      : the times between the steps, with the start of the first and the end of the last
    route_calls   : int64[routes]  the attempts after the warm-up
    overdue_count : the requests that were unfinished at the end, and had already missed their goal
    """

    def __init__(self, topology: Topology, warmup_ns: int) -> None:
        self.topology = topology
        self.edges_ns = [0]
        self.route_calls = np.zeros(len(topology.routes), dtype=np.int64)
        self.overdue_count = 0
        self._warmup_ns = warmup_ns
        self._service_count = len(topology.services)
        row_count = self._service_count + len(topology.kinds)
        self._steps: list[Floats] = []
        self._latest: Counts | None = None
        # The totals have one row for each service, and one for all requests.
        self._total_rows = np.arange(row_count).clip(max=self._service_count)
        self._counters = np.zeros((len(COUNTERS), row_count))
        self._histograms = HistogramSums(self._service_count + 1)

    def copy(self) -> Results:
        """Return a copy to which steps can be added."""
        # The topology and the past steps never change, so the memo lets the copy share them.
        memo = {id(self.topology): self.topology, id(self._steps): list(self._steps)}
        return deepcopy(self, memo)

    def add_step(self, counts: Counts, end_ns: int) -> None:
        """Add the next step."""
        self.edges_ns.append(end_ns)
        self._steps.append(_table(counts.counters, counts.in_flight, counts.histograms))
        self._latest = counts
        if end_ns > self._warmup_ns:
            self._add_to_totals(counts, 1)

    def leave_out(self, counts: Counts) -> None:
        """Remove from the totals the part of the next step that belongs to the warm-up."""
        self._add_to_totals(counts, -1)

    def _add_to_totals(self, counts: Counts, sign: int) -> None:
        self._counters += sign * counts.counters
        self.route_calls += sign * counts.route_calls
        self._histograms.add(counts.histograms, self._total_rows, sign)

    def by_step(self) -> dict[str, Floats]:
        """Return each of `COLUMNS` as float64[steps, T]."""
        steps = np.reshape(self._steps, (len(self._steps), len(COLUMNS), len(self._total_rows)))
        return dict(zip(COLUMNS, steps.transpose(1, 0, 2), strict=True))

    def totals(self) -> dict[str, Floats]:
        """Return each of `COLUMNS` after the warm-up, for each service and then for all requests together."""
        in_flight = np.zeros_like(self._total_rows) if self._latest is None else self._latest.in_flight
        counters = np.add.reduceat(self._counters, np.arange(self._service_count + 1), axis=1)
        in_flight = np.add.reduceat(in_flight, np.arange(self._service_count + 1))
        return dict(zip(COLUMNS, _table(counters, in_flight, self._histograms.histograms()), strict=True))

    def end_to_end(self) -> dict[str, float]:
        """Return the `statistics` of all requests after the warm-up. Those that are overdue count as missed."""
        totals = self.totals()
        value = {name: column.item(-1) for name, column in statistics(totals).items()}
        if self.overdue_count:
            missed, finished = (totals[name].item(-1) + self.overdue_count for name in ("missed", "finished"))
            value["missed_percent"] = 100 * missed / finished
        return value

    def status(self, service: int | None) -> ResponseTimeStatus | None:
        """Return the last step of a service, or of all requests together, if there is one."""
        if (counts := self._latest) is None:
            return None
        rows = slice(self._service_count, None) if service is None else slice(service, service + 1)
        counter = dict(zip(COUNTERS, counts.counters[:, rows].sum(axis=1).tolist(), strict=True))
        finished = counter["finished"] or np.nan
        start_s, end_s = (at_ns / SECOND_NS for at_ns in self.edges_ns[-2:])
        return ResponseTimeStatus(
            start_s=start_s,
            end_s=end_s,
            requests_per_s=counter["started"] / (end_s - start_s),
            mean_ms=1000 * counter["total_s"] / finished,
            missed_percent=100 * counter["missed"] / finished,
            failed_percent=100 * counter["failed"] / finished,
            unchecked_percent=0.0 if counter["finished"] else np.nan,  # Only a queueing model has a checked range.
            _quantile_s=partial(_quantile_s, counts.histograms.of_rows(rows)),
            in_flight=int(counts.in_flight[rows].sum()),
        )


def _quantile_s(histograms: Histograms, level: float) -> float:
    """Return a quantile of some histograms together."""
    if histograms.row_count > 1:
        sums = HistogramSums(1)
        sums.add(histograms, np.zeros(histograms.row_count, dtype=np.int64))
        histograms = sums.histograms()
    return float(histograms.quantiles_s(level)[0])


class CpuStep(NamedTuple):
    """The CPU usage of the pods that ran in a step.

    pods  : int64[n]  ascending
    cores : float64[n]  the CPU time of each, divided by the time for which it ran
    """

    start_ns: int
    pods: Ints
    cores: Floats

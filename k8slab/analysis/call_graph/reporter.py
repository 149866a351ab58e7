"""The frames, the metrics and the report sections of a run with a call graph."""

from collections.abc import Sequence
from functools import partial
from typing import Final, cast

import numpy as np
import pandas as pd
lazy from matplotlib.figure import Figure

from k8slab.analysis.call_graph.notices import request_notices
from k8slab.analysis.call_graph.summary import CallSummary, results_of, service_names
from k8slab.analysis.runtime.metric_text import format_metric
from k8slab.analysis.runtime.reporter import Frames, Metrics, Reporter, Section
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import Notice
from k8slab.simulation.call_graph.results import Results, statistics
lazy from k8slab.analysis.call_graph.graph_plot import call_graph
lazy from k8slab.analysis.call_graph.time_plot import end_to_end
lazy from k8slab.analysis.runtime.record import RunRecord

END_TO_END_PLOT: Final = "End-to-end response times over time"
_GRAPH_PLOT: Final = "The services and their calls"
# The heading and the unit of each number in `CallSummary.services`.
_SERVICE_COLUMNS: Final = {
    "calls_per_s": ("calls per second", ""),
    "own_ms": ("own time", "ms"),
    "mean_ms": ("mean response time", "ms"),
    "p99_ms": ("p99 response time", "ms"),
    "failed_percent": ("failed calls", "percent"),
    "throttled_percent": ("throttled periods", "percent"),
}


class CallGraphReporter(Reporter):
    """Reports what the users' requests experienced, if the run has the setting `call_graph`."""

    def frames(self, run: RunRecord) -> Frames:
        if (results := results_of(run)) is None:
            return {}
        names = service_names(run)
        kinds = [kind.name for kind in results.topology.kinds]
        return {
            "end_to_end": partial(_frame, results, slice(len(names), None), "kind", kinds),
            "service_calls": partial(_frame, results, slice(len(names)), "workload", names),
        }

    def metrics(self, run: RunRecord) -> Metrics:
        if (results := results_of(run)) is None:
            return {}
        value = results.end_to_end()
        times = {f"end_to_end_{name}": (value[f"{name}_ms"], "ms") for name in ("mean", "p95", "p99")}
        return times | {f"end_to_end_{name}": (value[name], "percent") for name in ("missed_percent", "failed_percent")}

    def notices(self, run: RunRecord) -> list[Notice]:
        if (results := results_of(run)) is None or run.simulation.call_graph is None:
            return []
        return request_notices(run, run.simulation.call_graph, results)

    def sections(self, run: RunRecord) -> list[Section]:
        if (summary := run._call_summary) is None or not run.until_ns:
            return []
        text = (
            "A response time includes the calls that the service makes. A service's own time is the part in which "
            "a call computes, or waits for a thread or for CPU, even after its caller has given up. A period of "
            "100 ms is throttled if a replica reaches its CPU limit in it."
        )
        plots = {END_TO_END_PLOT: partial(end_to_end, run)}
        figures = {_GRAPH_PLOT: lambda: cast("Figure", call_graph(run).figure)}
        return [Section("Requests and services", text, plots, _service_table(summary), figures)]


def _frame(results: Results, rows: slice, label: str, names: Sequence[str]) -> pd.DataFrame:
    """Return one row for each step and name. The only kind of a graph without kinds gets no column."""
    columns = {name: values[:, rows].ravel() for name, values in results.by_step().items()}
    edges_s = np.array(results.edges_ns) / SECOND_NS
    labels = {} if list(names) == [""] else {label: pd.array(list(names) * (len(edges_s) - 1), dtype="str")}
    return pd.DataFrame(
        {
            **labels,
            "start_s": edges_s[:-1].repeat(len(names)),
            "end_s": edges_s[1:].repeat(len(names)),
            "requests": columns["started"].astype(np.int64),
            "finished": columns["finished"].astype(np.int64),
            "in_flight": columns["in_flight"].astype(np.int64),
            **statistics(columns),
        }
    )


def _service_table(summary: CallSummary) -> pd.DataFrame:
    """Return the services as text, with those that took the most time first."""
    services = pd.DataFrame(summary.services).astype(dict.fromkeys(_SERVICE_COLUMNS, np.float64))
    services = services.loc[(services["own_ms"] * services["calls_per_s"]).sort_values(ascending=False).index]
    cells = {
        heading: [format_metric(value, unit) for value in services[column]]
        for column, (heading, unit) in _SERVICE_COLUMNS.items()
    }
    return pd.DataFrame({"service": services["workload"].tolist(), **cells})

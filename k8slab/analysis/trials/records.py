"""The record of each column of a result. The code that makes or loads the result knows which metrics are the user's."""

from collections.abc import Container, Iterable, Mapping, Sequence

from k8slab.analysis.runtime.result_names import DISPLACED
from k8slab.domain.metrics.directions import HIGHER
from k8slab.domain.metrics.metric import Guardrail, Metric, users_metric
from k8slab.domain.metrics.run_metrics import WORKFLOW_JCT
from k8slab.domain.metrics.study_metrics import definition_of


def record_of(column: str, sources: Iterable[str], unit: str = "", name: str = "") -> Metric:
    """Return the record from the first source that defines a column, or else that of a user's metric.

    name : the name of the metric, if the column has another because a parameter took it
    """
    own_name = (name or column).removeprefix(DISPLACED)
    record = next(filter(None, (definition_of(own_name, source) for source in sources)), None)
    if record is None:
        return users_metric(column, unit)
    if column.startswith(DISPLACED):
        return record._replace(label=f"built-in {record.label}", title=f"built-in {record.heading}")
    return record._replace(title=users_metric(column, unit).heading) if own_name != column else record


def records_of(
    columns: Iterable[str],
    sources: Sequence[str],
    better: Mapping[str, str],
    *,
    users: Container[str] = (),
    plain: Container[str] = (),
    units: Mapping[str, str] | None = None,
    names: Mapping[str, str] | None = None,
    guardrails: Mapping[str, Guardrail] | None = None,
) -> dict[str, Metric]:
    """Return the record of each column.

    sources    : what was measured, as in `SOURCES`
    better     : the directions that the user gave
    users      : the columns that the user defined, even if a built-in metric has their name
    plain      : the user's columns that may be copies of built-in metrics
    units      : the units of the user's metrics
    names      : by column, the `name` for `record_of`
    guardrails : the built-in metrics that are guardrails only in this result
    """
    records = {}
    for column in columns:
        own_sources = () if column in users else sources
        record = record_of(column, own_sources, (units or {}).get(column, ""), (names or {}).get(column, ""))
        if column in plain and not record.is_users:
            record = _copy_of(record, column)
        if guardrails and column in guardrails and not record.is_users:
            record = record._replace(guardrail=guardrails[column])
        if column in better:
            # The user may want more of what a guardrail calls a loss.
            guardrail = record.guardrail
            if guardrail and guardrail.counts_delivered != (better[column] == HIGHER):
                guardrail = None
            record = record._replace(direction=better[column], guardrail=guardrail)
        records[column] = record
    if any(record.name == WORKFLOW_JCT and not record.is_users for record in records.values()):
        return {column: _of_tasks(record) for column, record in records.items()}
    return records


def _of_tasks(record: Metric) -> Metric:
    """Append "of tasks" to the label of a statistic over jobs, to distinguish it from one over workflows."""
    is_over_jobs = not record.is_users and record.name.startswith(("jct_", "bounded_slowdown_"))
    return record._replace(label=f"{record.label} of tasks") if is_over_jobs else record


def _copy_of(built_in: Metric, column: str) -> Metric:
    """Return the record of a user's number that has a built-in name. It keeps only what guards against a false win."""
    return users_metric(column)._replace(
        guardrail=built_in.guardrail, outages=built_in.outages, needs_event=built_in.needs_event, is_copy=True
    )

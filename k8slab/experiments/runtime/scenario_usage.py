"""The key `usage` of a scenario file."""

from typing import Any, Final

from k8slab.simulation.workloads.random_usage import RandomUsage
from k8slab.simulation.workloads.recorded_usage import RecordedUsage
from k8slab.simulation.workloads.usage import Usage
from k8slab.simulation.workloads.usage_input import WORKLOADS
lazy from k8slab.experiments.runtime.scenario import _Reader

_WHERE: Final = "[usage]"


def read_usage(reader: _Reader, value: Any) -> Any:
    """Read "workloads", a path, or a table: with `file`, with `kind`, of fractions, or of fractions by workload."""
    if value == WORKLOADS:
        return value
    table = {"file": value} if isinstance(value, str) else reader.table(value, _WHERE)
    if "file" in table:
        reader.check_keys(table, ("file", "format", "start", "columns", "units", "where"), _WHERE)
        options = {key: raw for key, raw in table.items() if key != "file"}
        return reader.checked(_WHERE, RecordedUsage, _source(reader, table["file"]), **options)
    if "kind" in table:
        return reader.kind(table, _WHERE, {"random": RandomUsage})
    if all(isinstance(raw, dict) for raw in table.values()):
        return {name: reader.build(Usage, raw, f"{_WHERE} {name!r}") for name, raw in table.items()}
    return reader.build(Usage, table, _WHERE, extra=("file", "kind"))


def _source(reader: _Reader, file: Any) -> Any:
    """Return one path, or the path of a range query for each resource."""
    if isinstance(file, dict):
        return {resource: _source(reader, name) for resource, name in file.items()}
    return reader.paths([file], f"{_WHERE}, file")[0]

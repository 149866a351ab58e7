"""The tables [[reporter]] of a scenario file."""

from dataclasses import fields
from typing import Final

from k8slab import analysis
lazy from k8slab.analysis.runtime.reporter import Reporter
lazy from k8slab.experiments.runtime.scenario import Table, _Reader

# kind -> the name of the class in `k8slab.analysis`. The other keys of the table are its arguments.
REPORTERS: Final = {
    "response-time": "ResponseTime",
    "energy": "Energy",
    "traffic": "Traffic",
    "elasticity": "Elasticity",
}
_FILE_KEYS: Final = ("power", "carbon", "flows")
# The arguments that describe the tables. They are no fields of a reporter.
_TABLE_KEYS: Final = ("columns", "units", "where")


def read_reporter(reader: _Reader, table: Table, where: str) -> Reporter:
    """Build the reporter that one table describes."""
    kind = getattr(analysis, REPORTERS[reader.kind_name(table, where, REPORTERS)])
    arguments = {key: value for key, value in table.items() if key != "kind"}
    for key in _FILE_KEYS:
        if isinstance(arguments.get(key), str):
            arguments[key] = reader.folder / arguments[key]
    has_tables = any(item.name in _FILE_KEYS for item in fields(kind))
    reporter: Reporter = reader.build(kind, arguments, where, extra=("kind", *(_TABLE_KEYS if has_tables else ())))
    return reporter

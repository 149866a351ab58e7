"""The options that give the columns and units of a table."""

from dataclasses import dataclass
from typing import Annotated, Any

import typer

from k8slab.errors import InputError


def _option(flag: str, value: str, text: str, key: str = "FIELD") -> Any:
    return typer.Option(flag, metavar=f"{key}={value}", rich_help_panel="Reading tables", help=f"{text}. Repeatable.")


Texts = list[str] | None
ClusterColumns = Annotated[Texts, _option("--cluster-column", "HEADING", "A column of the nodes, as in cpu=size")]
ClusterUnits = Annotated[Texts, _option("--cluster-unit", "UNIT", "Its unit, as in memory=GiB")]
WorkloadColumns = Annotated[Texts, _option("--workload-column", "HEADING", "A column of the pods, as in pod=vm")]
WorkloadUnits = Annotated[Texts, _option("--workload-unit", "UNIT", "Its unit, as in cpu=milli")]
UsageColumns = Annotated[Texts, _option("--usage-column", "HEADING", "A column of the usage, as in time=t")]
UsageUnits = Annotated[Texts, _option("--usage-unit", "UNIT", "Its unit, as in time=ms")]
UsageRows = Annotated[Texts, _option("--usage-where", "VALUE", "Read only such rows, as in metric=cpu", "HEADING")]


@dataclass(frozen=True)
class UsageTableOptions:
    """The options that describe a table of usage."""

    usage_column: UsageColumns = None
    usage_unit: UsageUnits = None
    usage_where: UsageRows = None

    def mapping(self) -> dict[str, Any]:
        """Return the given arguments `columns`, `units` and `where`."""
        return read_mapping("--usage-", self.usage_column, self.usage_unit, self.usage_where)


def read_mapping(prefix: str, columns: Texts, units: Texts, where: Texts = None) -> dict[str, Any]:
    """Return the given arguments `columns`, `units` and `where`. `prefix` starts the options, as "--usage-" does."""
    mapping: dict[str, Any] = {}
    if columns:
        lists_fields = len(columns) == 1 and "," in columns[0] and "=" not in columns[0]
        mapping["columns"] = columns[0].split(",") if lists_fields else read_pairs(columns, f"{prefix}column")
    if units:
        mapping["units"] = read_pairs(units, f"{prefix}unit")
    if where:
        mapping["where"] = read_pairs(where, f"{prefix}where")
    return mapping


def read_pairs(texts: Texts, option: str) -> dict[str, str]:
    """Parse the NAME=VALUE arguments of an option. A column may be empty for no column, and so may a cell."""
    pairs: dict[str, str] = {}
    for text in texts or ():
        name, separator, value = text.partition("=")
        if not (name and separator and (value or option.endswith(("column", "where")))) or name in pairs:
            raise InputError(f"{option} {text}: expected NAME=VALUE, and each name once")
        pairs[name] = value
    return pairs

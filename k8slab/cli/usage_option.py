"""The option --usage of `k8slab simulate` and `k8slab replay`."""

from pathlib import Path
from typing import Annotated, Any, Final

import typer

from k8slab.errors import InputError
lazy from k8slab.simulation import RandomUsage, RecordedUsage, Usage
lazy from k8slab.simulation.workloads.usage_input import GivenUsage

_RESOURCES: Final = ("cpu", "memory", "gpu")

UsageOption = Annotated[
    list[str] | None,
    typer.Option(
        "--usage",
        metavar="SOURCE",
        help="What pods use: a file or folder, trace (in a replay), random, or workloads. Or, once for each resource, "
        "a fraction of the request as in cpu=0.4, or a saved Prometheus range query or Grafana export as in cpu=FILE.",
    ),
]


def read_usage_option(
    texts: list[str] | None, trace: Path | None = None, option: str = "--usage", **mapping: Any
) -> GivenUsage | None:
    """Return the argument `usage` of a simulation. `trace` is the file that the word "trace" stands for.

    `mapping` has the arguments `columns`, `units` and `where` of a table.
    """
    if mapping and texts in (None, [], ["workloads"], ["random"]):
        raise InputError(f"--usage-column, --usage-unit and --usage-where require {option} with a table")
    match texts:
        case None | []:
            return None
        case ["workloads"]:
            return "workloads"
        case ["random"]:
            return RandomUsage()
        case ["trace"]:
            if trace is None or str(trace) == "-":
                raise InputError("--usage trace needs the file of a trace in k8slab replay. Name the file instead")
            return RecordedUsage(trace, **mapping)
        case [text] if text.partition("=")[0] not in _RESOURCES:
            return RecordedUsage(text, **mapping)
    values = {name: value for name, _, value in (text.partition("=") for text in texts)}
    if len(values) < len(texts) or not all(name in _RESOURCES and value for name, value in values.items()):
        raise InputError(f"{option}: expected one source, or cpu=VALUE, memory=VALUE and gpu=VALUE at most once each")
    try:
        fractions = {name: float(value) for name, value in values.items()}
    except ValueError:
        return RecordedUsage(values, **mapping)
    if mapping:
        raise InputError("--usage-column, --usage-unit and --usage-where apply to a table, not to fractions")
    return Usage(**fractions)

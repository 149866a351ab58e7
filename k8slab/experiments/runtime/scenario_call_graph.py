"""The table [call_graph] of a scenario file."""

from typing import Any, Final

from k8slab.simulation.call_graph.settings import CallGraph
lazy from k8slab.experiments.runtime.scenario import _Reader

_WHERE: Final = "[call_graph]"


def read_call_graph(reader: _Reader, value: Any) -> CallGraph:
    """Build the graph from its arguments. Text for a table or a rate is a path, relative to the scenario."""

    def located(item: Any) -> Any:
        return reader.folder / item if isinstance(item, str) else item

    arguments = dict(reader.table(value, _WHERE))
    for key in arguments.keys() & {"calls", "round_trips", "rate"}:
        arguments[key] = located(arguments[key])
    if isinstance(arguments.get("rate"), dict):
        arguments["rate"] = {kind: located(rate) for kind, rate in arguments["rate"].items()}
    graph: CallGraph = reader.build(CallGraph, arguments, _WHERE)
    return graph

"""What the report of a run says about its inputs. Saved runs keep it in place of the simulation."""

from __future__ import annotations

from textwrap import shorten
from typing import TYPE_CHECKING, Final, NamedTuple

from k8slab.datasets import Workload
from k8slab.datasets._parts import html_table

if TYPE_CHECKING:
    from k8slab.experiments.runtime.simulation import Simulation

# The maximum number of inputs of one type that are listed individually.
_MAX_PER_TYPE: Final = 6


class InputSummary(NamedTuple):
    """The inputs of a simulation as text.

    Attributes
    ----------
    rows : list of dict
        The `kind` and a `text` for each workload, autoscaler, fault and other setting.
    sources : list of str
        The origins of the cluster and of the pods.
    """

    rows: list[dict[str, str]]
    sources: list[str]


def summarize_inputs(simulation: Simulation) -> InputSummary:
    """Describe the inputs of a simulation."""
    pods = [getattr(part, "pods", part) for part in simulation.parts]
    sources = [simulation.cluster.source, *(item.source for item in pods if isinstance(item, Workload))]
    return InputSummary(_input_rows(simulation), [source for source in dict.fromkeys(sources) if source])


def inputs_html(simulation: Simulation) -> str:
    """Return the notebook view of a simulation. Settings that are not in use are omitted."""
    policy = simulation.policy
    settings = {
        "controllers": ", ".join(type(item).__name__ for item in simulation.controllers),
        "reporters": ", ".join(type(item).__name__ for item in simulation.reporters),
        "policy": f"{policy.name}: {policy.summary}",
        "queue": simulation.queue.name,
        "tenant weights": ", ".join(f"{name} {weight:g}" for name, weight in simulation.tenant_weights.items()),
        "Kueue": "" if simulation.kueue is None else simulation.kueue.name,
        "checkpoints": "" if simulation.checkpoints is None else repr(simulation.checkpoints),
        "speed": ", ".join(getattr(item, "__name__", type(item).__name__) for item in simulation.speed),
        "load factor": "" if simulation.load_factor == 1 else f"{simulation.load_factor:g}",
        "seed": str(simulation.seed),
    }
    rows = [("cluster", repr(simulation.cluster))]
    rows += [(row["kind"], shorten(row["text"], 240, placeholder=" ...")) for row in _input_rows(simulation)]
    rows += [(name, text) for name, text in settings.items() if text]
    return html_table("Simulation", rows, 'Start it with .run("1d"), or with .run("completion").')


def _input_rows(simulation: Simulation) -> list[dict[str, str]]:
    """List the simulation's inputs. Only the first few of each type are shown, so that no type hides the rest."""
    others = [setting for setting in (simulation.health, simulation.store) if setting is not None]
    workloads = [*simulation.parts, *simulation.updates]
    parts = [*workloads, *simulation.autoscalers, *simulation.faults, *others, *simulation.namespaces]
    rows = []
    for kind in dict.fromkeys(type(part).__name__ for part in parts):
        same_type = [part for part in parts if type(part).__name__ == kind]
        listed = same_type if len(same_type) <= _MAX_PER_TYPE else same_type[: _MAX_PER_TYPE - 1]
        rows += [{"kind": kind, "text": repr(part)} for part in listed]
        if len(same_type) > len(listed):
            rows.append(
                {"kind": kind, "text": f"... and {len(same_type) - len(listed):,} more, listed in the manifest"}
            )
    return rows

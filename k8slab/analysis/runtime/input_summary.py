"""What the report of a run says about its inputs. Saved runs keep it in place of the simulation."""

from collections.abc import Iterable, Mapping, Sequence
from textwrap import shorten
from typing import Any, Final, NamedTuple

import numpy as np
lazy import pandas as pd

from k8slab._html import card
from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.datasets import Workload
from k8slab.domain.cluster.columns import NEVER
from k8slab.policies import FILTERS
from k8slab.simulation.runtime.ineffective import ineffective_settings
from k8slab.simulation.runtime.setting_text import Row, value_row
from k8slab.simulation.runtime.settings import SETTINGS, Setting
from k8slab.units import counted
lazy from k8slab.analysis.runtime.record import RunRecord
lazy from k8slab.simulation.runtime.settings import RunInputs

InputRow = dict[str, str]
IDLE: Final = "idle"
_MAX_NOTEBOOK_WIDTH: Final = 400
# Runs that were saved before release 0.3.0 have rows for these settings only. Replays have none.
_IN_EARLIER_ROWS: Final = ("parts", "updates", "autoscalers", "faults", "health", "store", "namespaces")


class InputSummary(NamedTuple):
    """The inputs of a simulation as text.

    Attributes
    ----------
    rows : list of dict
        The `kind` and a `text` for each workload, autoscaler, fault and other setting. `defaults` lists the fields that
        have their default values, and `setting` is the key in the manifest. `idle` marks a setting that had nothing to
        act on.
    sources : list of str
        The origins of the cluster and of the pods.
    """

    rows: list[InputRow]
    sources: list[str]


def function_chose_nodes(run: RunRecord) -> bool:
    """Return whether an allocation function named the node of every pod, which left the policy nothing to choose."""
    allocator = run.world.parts.allocator
    scheduler = run.world.scheduler
    if allocator is None or not allocator.names_all_nodes or not isinstance(scheduler, JobScheduler):
        return False
    # The policy places the pods that belong to no job, such as those of Deployments.
    jobs = scheduler.parts.table.jobs_of(np.flatnonzero(run.history.arrived_ns < NEVER))
    return bool((jobs >= 0).all()) and run.simulation.policy.filters == FILTERS


def idle_settings(runs: Iterable[RunRecord]) -> list[str]:
    """Return the settings that had nothing to act on in any of some runs."""
    by_run = ({row["setting"] for row in run.input_summary.rows if row.get(IDLE)} for run in runs)
    return sorted(set.intersection(*by_run))


def summarize_inputs(simulation: RunInputs, *, is_policy_idle: bool = False) -> InputSummary:
    """Describe the inputs of a simulation."""
    pods = [getattr(part, "pods", part) for part in simulation.parts]
    sources = [simulation.cluster.source, *(item.source for item in pods if isinstance(item, Workload))]
    idle = [setting.name for setting in SETTINGS if setting.has_effect and not setting.has_effect(simulation)]
    idle += [*ineffective_settings(simulation), *(["policy"] if is_policy_idle else [])]
    rows = [row | {IDLE: "yes"} if row["setting"] in idle else row for row in input_rows([simulation])]
    return InputSummary(rows, [source for source in dict.fromkeys(sources) if source])


def input_rows(variants: Sequence[RunInputs]) -> list[InputRow]:
    """List the settings that some simulations use. Those that they share are listed once."""
    rows = []
    for setting in SETTINGS:
        for distinct in dict.fromkeys(tuple(setting.table_rows(simulation)) for simulation in variants):
            rows += [_input_row(setting.name, row) for row in distinct]
    if count := sum(len(step.actions) for step in variants[0].manual_actions):
        rows.append(_input_row("actions", Row("manual actions", f"{counted(count, 'action')}, listed in the manifest")))
    return rows


def _input_row(setting: str, row: Row) -> InputRow:
    return {**row._asdict(), "setting": setting}


def completed_rows(saved: Sequence[InputRow], manifest: Mapping[str, Any]) -> list[InputRow]:
    """Return the rows of a result. For one of an earlier release, add the missing settings from its manifest."""
    if saved and "setting" in saved[0]:
        return list(saved)
    rows = [_input_row("", Row(row["kind"], row["text"])) for row in saved]
    for setting in SETTINGS:
        if not setting.is_in(manifest) or (saved and setting.name in _IN_EARLIER_ROWS):
            continue
        rows += [_input_row(setting.name, row) for row in _manifest_rows(setting, manifest[setting.name])]
    return rows


def _manifest_rows(setting: Setting, recorded: Any) -> list[Row]:
    if setting.name == "controllers":
        return [Row(f"controller {name}", text) for name, text in recorded.items()]
    if setting.name in ("policy", "queue"):
        return [Row(setting.label, recorded["name"])]
    items = recorded if isinstance(recorded, list) else [recorded]
    return [Row(setting.label, item) if isinstance(item, str) else value_row(setting.label, item) for item in items]


def inputs_table(rows: Iterable[InputRow]) -> pd.DataFrame:
    """Return the table "Inputs and settings" of a report."""
    headings = {"kind": "input", "text": "value", "defaults": "left at the default"}
    table = pd.DataFrame(list(rows), columns=list(headings)).fillna("")
    if not table["defaults"].astype(bool).any():
        table = table.drop(columns="defaults")
    return table.rename(columns=headings)


def inputs_html(simulation: RunInputs) -> str:
    """Return the notebook view of a simulation, without the fields that have their default values."""
    rows = [
        (row["kind"], shorten(row["text"], _MAX_NOTEBOOK_WIDTH, placeholder=" ...")) for row in input_rows([simulation])
    ]
    return card("Simulation", rows, 'Start it with .run("1d"), or with .run("completion").')

"""What the report of a run says about its inputs. Saved runs keep it in place of the simulation."""

from collections.abc import Iterable, Sequence
from textwrap import shorten
from typing import Final, NamedTuple

import numpy as np
lazy import pandas as pd

from k8slab._html import card
from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.datasets import Workload
from k8slab.domain.cluster.columns import NEVER
from k8slab.policies import FILTERS
from k8slab.simulation.runtime.ineffective import ineffective_settings
from k8slab.simulation.runtime.setting_text import Row
from k8slab.simulation.runtime.settings import SETTINGS
from k8slab.units import counted
lazy from k8slab.analysis.runtime.record import RunRecord
lazy from k8slab.simulation.runtime.settings import RunInputs

InputRow = dict[str, str]
IDLE: Final = "idle"
_MAX_NOTEBOOK_WIDTH: Final = 400


class RunSettings(NamedTuple):
    """The settings of a run that its plots and tables name.

    policy        : the name of the placement policy
    queue         : the name of the queue policy
    store_members : the size of the control plane's store, or None without one
    warmup_ns     : the time at the start that the metrics leave out
    """

    policy: str
    seed: int
    queue: str
    store_members: int | None
    warmup_ns: int = 0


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
            rows += [input_row(setting.name, row) for row in distinct]
    if count := sum(len(step.actions) for step in variants[0].manual_actions):
        rows.append(input_row("actions", Row("manual actions", f"{counted(count, 'action')}, listed in the manifest")))
    return rows


def input_row(setting: str, row: Row) -> InputRow:
    """Return a row of `InputSummary.rows`."""
    return {**row._asdict(), "setting": setting}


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

"""The pods of all tables of a run, one table after the other.

The tables also have the pods that arrive after the end of the run, which the state lacks. Nothing is computed before it
is read. In the array shapes, N counts the pods of all tables.
"""

from collections.abc import Sequence
from functools import cached_property
from typing import Any

import numpy as np
import numpy.typing as npt

from k8slab.application.jobs.table import job_numbers
from k8slab.datasets.dependencies import filled_cells, job_names, read_dependencies, resolve_stages
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import NEVER, Codes
from k8slab.domain.cluster.job_columns import DEPENDS_ON, GANG, WORKFLOW
lazy from k8slab.simulation.jobs.sources import BarePods


class TracePods:
    """The columns of a run's tables of pods, and the dependencies between their jobs."""

    def __init__(self, bare: Sequence[BarePods]) -> None:
        self.tables = [source.table for source in bare if source.table is not None]
        # For each table: the rows of its pods in the state, and their positions in the table.
        self._rows = [(source.rows, source.table_rows) for source in bare if source.table_rows is not None]
        self._starts = np.cumsum([0, *map(len, self.tables)])[:-1].tolist()

    @cached_property
    def in_state(self) -> tuple[Ints, Ints]:
        """The rows in the state of the pods that belong to the run, and their positions among all N."""
        positions = [start + own for start, (_, own) in zip(self._starts, self._rows, strict=True)]
        return _joined([rows for rows, _ in self._rows]), _joined(positions)

    @cached_property
    def jobs_by_table(self) -> list[Ints]:
        """For each table, the number of each pod's job within it."""
        return [
            job_numbers(table.columns(table.schema)) if GANG in table.labels else np.arange(len(table))
            for table in self.tables
        ]

    @cached_property
    def jobs(self) -> Ints:
        """int64[N]: a number below N that only the pods of one job share."""
        return _joined([start + jobs for start, jobs in zip(self._starts, self.jobs_by_table, strict=True)])

    @cached_property
    def dependencies(self) -> tuple[list[str], dict[str, list[str]]]:
        """The stage of each pod, and the parents of each stage that has any. Several jobs can form a stage."""
        names: list[str] = []
        workflows: list[str | None] = []
        cells: list[tuple[int, str]] = []
        for number, table in enumerate(self.tables):
            if DEPENDS_ON in table.labels:
                cells += [(len(names) + row, text) for row, text in filled_cells(table.labels[DEPENDS_ON])]
            names += job_names(table.labels, table.names)
            # Workflows of different tables are distinct, even if they have one name.
            own = table.labels.get(WORKFLOW, Codes.none(len(table))).to_array().tolist()
            workflows += [name and f"{number}/{name}" for name in own]
        if any(workflows):
            names, cells = resolve_stages(names, workflows, cells)
        return names, read_dependencies(names, cells, lambda row: "the workload")

    @property
    def arrival_ns(self) -> Ints:
        """int64[N]"""
        return self._column([table.arrival_ns for table in self.tables], 0)

    @property
    def duration_ns(self) -> Ints:
        """int64[N], with NEVER for a pod that has no end."""
        return self._column([table.duration_ns for table in self.tables], NEVER)

    def array(self, name: str) -> Floats:
        """Return float64[N]: an array of the tables, with NaN for the tables that lack it."""
        return self._column([table.arrays.get(name) for table in self.tables], np.nan).astype(np.float64)

    def _column(self, parts: Sequence[npt.NDArray[Any] | None], default: float) -> npt.NDArray[Any]:
        pairs = zip(parts, self.tables, strict=True)
        return _joined([np.full(len(table), default) if part is None else part for part, table in pairs])


def _joined(arrays: list[npt.NDArray[Any]]) -> npt.NDArray[Any]:
    return np.concatenate([np.zeros(0, dtype=np.int64), *arrays])

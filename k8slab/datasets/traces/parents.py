"""The column `depends_on` of a trace: check it while reading, and attach it to the pods."""

from contextlib import suppress
from dataclasses import replace
from graphlib import CycleError, TopologicalSorter
from typing import Any, Final

import numpy as np
lazy import pandas as pd

from k8slab.datasets.dependencies import SEPARATOR, job_names, parents_in, read_dependencies, resolve_stages
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.job_columns import DEPENDS_ON, STAGE
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.errors import InputError
from k8slab.units import counted
lazy from k8slab.datasets.traces.rows import JobRows
lazy from k8slab.datasets.workload import Workload

COLUMN: Final = "depends_on"
_REMEDY: Final = (
    "To ignore unknown parents and skip the jobs that wait for a cycle, use --repair-dependencies, or "
    "repair_dependencies=True in Python"
)


def read_stages(
    rows: JobRows, jobs: pd.Series, cells: pd.Series, workflows: pd.Series
) -> tuple[pd.Series, dict[str, Any]]:
    """Like `read_parents`, for jobs that form workflows. Return the names of the jobs, and their further columns.

    The jobs of one workflow that share a name are a stage, and a child waits for all of them.
    """
    filled = np.flatnonzero(cells.notna())
    listed = list(zip(filled.tolist(), cells.iloc[filled], strict=True))
    names, listed = resolve_stages(jobs.tolist(), workflows.to_numpy(dtype=object, na_value=None).tolist(), listed)
    stages = pd.Series(names)
    parents = pd.Series(dict(listed), dtype=object).reindex(stages.index)
    columns: dict[str, Any] = {COLUMN: read_parents(rows, stages, parents, has_stages=True)}
    if not stages[rows.kept].is_unique:  # `JobRows.finish` will give the jobs unique names.
        columns[STAGE] = stages
    return stages, columns


def read_parents(rows: JobRows, jobs: pd.Series, cells: pd.Series, *, has_stages: bool = False) -> list[str | None]:
    """Return the parents of each row, without the jobs that were dropped. Call this after the last `rows.drop`."""
    names = jobs.fillna("").tolist()
    known = set(names)
    filled = np.flatnonzero(cells.notna().to_numpy() & rows.kept)
    listed = {row: parents_in(text, known) for row, text in zip(filled.tolist(), cells.iloc[filled], strict=True)}
    if rows.repair_dependencies:
        rows.drop(jobs.isin(_behind_cycles(names, listed)).to_numpy(), "in or after a cycle of dependencies")
    else:
        try:
            read_dependencies(names, zip(filled.tolist(), cells.iloc[filled], strict=True), rows.locate)
        except InputError as error:
            raise InputError(f"{error}. {_REMEDY}") from None
    counts = jobs[rows.kept].value_counts().to_dict() if listed else {}
    texts: list[str | None] = [None] * len(rows)
    has_unknown, has_lost = np.zeros((2, len(rows)), dtype=np.bool_)
    for row, parents in listed.items():
        repeated = [parent for parent in parents if counts.get(parent, 0) > 1]
        if repeated and not has_stages:
            raise InputError(
                f"{rows.locate(row)}: job {names[row]!r} depends on {repeated[0]!r}, which is not unique. If it is a "
                "stage of a workflow, name the column of workflows: columns={'workflow': 'HEADING'}"
            )
        texts[row] = SEPARATOR.join(parent for parent in parents if parent in counts) or None
        has_unknown[row] = not known.issuperset(parents)
        has_lost[row] = any(parent in known and parent not in counts for parent in parents)
    rows.impute(has_unknown, "{} will not wait for a parent that is not in the file")
    rows.impute(has_lost, "{} will not wait for a parent that was skipped")
    return texts


def _behind_cycles(names: list[str], parents: dict[int, list[str]]) -> set[str]:
    """Return the jobs that could never start."""
    sorter = TopologicalSorter[str]()
    left = {names[row] for row in parents}
    for row, listed in parents.items():
        sorter.add(names[row], *listed)
    with suppress(CycleError):
        sorter.prepare()
    while ready := sorter.get_ready():
        sorter.done(*ready)
        left.difference_update(ready)
    return left


def with_parents(pods: Workload, file: str, key: str = COLUMN) -> Workload:
    """Turn the label `key` into a dependency, on those parents that a selection has kept."""
    labels = dict(pods.labels)
    column = labels.pop(key, None)
    if column is None or not column.values:
        return replace(pods, labels=labels) if len(labels) < len(pods.labels) else pods
    names = job_names(labels, pods.names)
    known = set(names)
    listed = [[text] if text in known else text.split(SEPARATOR) for text in column.values]
    kept = [[name for name in parts if name in known] for parts in listed]
    parents = Codes.of([SEPARATOR.join(parts) or None for parts in kept])
    labels[DEPENDS_ON] = Codes(np.where(column.codes >= 0, parents.codes[column.codes], column.codes), parents.values)
    cut_codes = [code for code, parts in enumerate(listed) if not known.issuperset(parts)]
    count = len({names[row] for row in np.flatnonzero(np.isin(column.codes, cut_codes)).tolist()})
    message = f"{file}: {counted(count, 'job')} will not wait for a parent outside the selection"
    notices = [Notice("missing-parents", message, count)] if count else []
    emit_warnings(notices)
    return replace(pods, labels=labels, notices=(*pods.notices, *notices))

"""The column `depends_on` of a trace: check it while reading, and attach it to the pods."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

import numpy as np

from k8slab.datasets.dependencies import SEPARATOR, job_names, parents_in, read_dependencies
from k8slab.domain.columns import Codes
from k8slab.domain.job_columns import DEPENDS_ON
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.errors import InputError
from k8slab.units import counted

if TYPE_CHECKING:
    import pandas as pd

    from k8slab.datasets.traces.rows import JobRows
    from k8slab.datasets.workload import Workload

COLUMN: Final = "depends_on"


def read_parents(rows: JobRows, jobs: pd.Series[str], cells: pd.Series[str]) -> list[str | None]:
    """Return the parents of each row, without the jobs that were dropped. Call this after the last `rows.drop`."""
    names, filled = jobs.fillna("").tolist(), np.flatnonzero(cells.notna().to_numpy() & rows.kept)
    parents = read_dependencies(names, zip(filled.tolist(), cells.iloc[filled], strict=True), rows.locate)
    counts = jobs[rows.kept].value_counts().to_dict() if parents else {}
    known, texts, has_lost = set(names), list[str | None]([None] * len(rows)), np.zeros(len(rows), dtype=np.bool_)
    for row, text in zip(filled.tolist(), cells.iloc[filled], strict=True):
        listed = parents_in(text, known)
        for parent in (parent for parent in listed if counts.get(parent, 0) > 1):
            raise InputError(f"{rows.locate(row)}: job {names[row]!r} depends on {parent!r}, which is not unique")
        kept = [parent for parent in listed if parent in counts]
        texts[row], has_lost[row] = SEPARATOR.join(kept) or None, len(kept) < len(listed)
    rows.impute(has_lost, "{} will not wait for a parent that was skipped")
    return texts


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
    labels[DEPENDS_ON] = Codes.of([*(SEPARATOR.join(parts) or None for parts in kept), None]).take(column.codes)
    is_cut = [not known.issuperset(parts) for parts in listed]
    count = len({names[row] for row in np.flatnonzero(np.array([*is_cut, False])[column.codes]).tolist()})
    message = f"{file}: {counted(count, 'job')} will not wait for a parent outside the selection"
    notices = [Notice("missing-parents", message, count)] if count else []
    emit_warnings(notices)
    return replace(pods, labels=labels, notices=(*pods.notices, *notices))

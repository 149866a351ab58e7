"""The job of each pod. It reads only frames, so that a loaded run has it too."""

from typing import Final

import numpy as np
import pandas as pd

from k8slab.domain.arrays import Ints

_NAME: Final = ["job", "workflow"]


def job_rows(pods: pd.DataFrame, jobs: pd.DataFrame) -> Ints:
    """Return the position of each pod's job in the frame `jobs`, or -1.

    Several jobs can have one name, as the tasks of a workflow's stage do. Such jobs and their pods are sorted alike,
    by tenant, start and end, and each job then takes as many pods as it has.
    """
    names = pods["job"].astype(object).where(pods["job"].notna(), pods["pod"].astype(object))
    members = _sorted(pods.assign(job=names, start_s=pods["bound_s"], end_s=pods["ended_s"], pods=1))
    matched = pd.merge_asof(members, _sorted(jobs), on="pods_before", by=_NAME, suffixes=("", "_of_job"))
    return np.asarray(matched.sort_values("row")["row_of_job"].fillna(-1), dtype=np.int64)


def _sorted(frame: pd.DataFrame) -> pd.DataFrame:
    """Return the name and position of each row, in order of `pods_before`, the pods of earlier rows of its name."""
    table = frame.reindex(columns=[*_NAME, "tenant"]).astype(object).fillna("").astype(object)
    table = table.assign(row=np.arange(len(frame)), **frame[["start_s", "end_s", "pods"]])
    table = table.sort_values(["tenant", "start_s", "end_s", "row"])
    table["pods_before"] = (table.groupby(_NAME)["pods"].cumsum() - table["pods"]).astype(np.int64)
    return table[[*_NAME, "row", "pods_before"]].sort_values("pods_before", kind="stable")

"""When pods and jobs waited for their items. It reads only frames, so that a loaded run has the same pictures."""

from typing import Final

import numpy as np
import pandas as pd

from k8slab.analysis.runtime.pod_jobs import job_rows
from k8slab.domain.arrays import Floats
from k8slab.domain.instants import SECOND_NS
from k8slab.units import listed
lazy from k8slab.analysis.runtime.frame_mapping import RunFrames

FRAME: Final = "start_delays"
HELD: Final = "held"
SHARED: Final = "shared"
FETCHED: Final = "fetched"
_COLUMNS: Final = {
    "pod_row": "int64",
    "node": "object",
    "start_s": "float64",
    "end_s": "float64",
    "awaited": "object",
    "is_aborted": "bool",
}


def item_words(kind: str, name: str) -> str:
    """Return what a pod waits for if its node lacks an item."""
    return f"a cold start of {name}" if kind == "container" else f"the {kind} {name}"


def needed_items(frames: RunFrames) -> pd.DataFrame | None:
    """Return the built-in frame, or None. A custom reporter may have a frame of its name."""
    items = frames._built_in(FRAME) if FRAME in frames else None
    return items if items is not None and {"pod", "kind", "outcome", "bound_s", "ready_s"} <= set(items) else None


def stay_delays(frames: RunFrames) -> pd.DataFrame:
    """Return `_COLUMNS` for each interval in which a bound pod waited for the `awaited` items.

    An interval begins at the binding or at the node's return. It ends with the pod's start or its stay, or else it
    `is_aborted` by an outage of the node.
    """
    items = needed_items(frames)
    if items is None or items.empty:
        return pd.DataFrame(columns=list(_COLUMNS)).astype(_COLUMNS)
    stays = frames._built_in("pod_intervals")
    keys = {"pod": object, "node": object}
    bindings = stays[[*keys, "pod_row", "start_s", "end_s"]].rename(columns={"start_s": "bound_s"}).astype(keys)
    items = pd.merge_asof(items.astype(keys), bindings.sort_values("bound_s", kind="stable"), on="bound_s", by=[*keys])
    attempt = items.groupby(["pod_row", "node", "bound_s"], sort=False).ngroup()
    missing = items.assign(attempt=attempt)[items["outcome"] != HELD].drop_duplicates(["attempt", "kind", "name"])
    words = pd.Series(map(item_words, missing["kind"], missing["name"], strict=False), missing["attempt"], object)

    attempts = items.set_axis(attempt)[~attempt.duplicated().to_numpy()].dropna(subset="pod_row")
    outage_s = _next_outage_s(frames, attempts)
    due_s = np.fmin(attempts["start_s"], attempts["end_s"])
    is_aborted = attempts["start_s"].isna() & (outage_s <= due_s)
    delays = attempts.assign(
        start_s=attempts["bound_s"],
        end_s=due_s.mask(is_aborted, outage_s),
        awaited=words.groupby(level=0).agg(listed).reindex(attempts.index).fillna("the rest of its gang"),
        is_aborted=is_aborted,
    )
    return delays.loc[delays["end_s"] > delays["start_s"], list(_COLUMNS)].astype(_COLUMNS)


def _next_outage_s(frames: RunFrames, attempts: pd.DataFrame) -> Floats:
    """Return when each row's `node` next went down, from its `bound_s` on, or NaN. The rows are sorted by that time."""
    faults = frames._built_in("faults")
    outages = faults[faults["detail"] == "down"].sort_values("start_ns")
    starts = pd.DataFrame({"node": outages["node"].astype(object), "down_s": outages["start_ns"] / SECOND_NS})
    waiting = attempts[["node", "bound_s"]].astype({"node": object})
    found = pd.merge_asof(waiting, starts, left_on="bound_s", right_on="down_s", by="node", direction="forward")
    return np.asarray(found["down_s"], dtype=np.float64)


def job_delays(frames: RunFrames, jobs: pd.DataFrame) -> pd.DataFrame:
    """Return `start_s` and `end_s` of the delays of some rows of the frame `jobs`, with the position as `row`."""
    delays = stay_delays(frames)
    if delays.empty:
        return delays
    rows = jobs.index.get_indexer(job_rows(frames.pods, frames.jobs)[delays["pod_row"]])
    return delays.assign(row=rows)[rows >= 0].drop_duplicates(["row", "start_s", "end_s"])

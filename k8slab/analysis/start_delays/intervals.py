"""When pods and jobs waited for their items. It reads only frames, so that a loaded run has the same pictures."""

from collections.abc import Mapping
from typing import Final

import pandas as pd

from k8slab.units import listed
lazy from k8slab.analysis.runtime.frame_mapping import RunFrames

FRAME: Final = "start_delays"
HELD: Final = "held"
SHARED: Final = "shared"
FETCHED: Final = "fetched"
_COLUMNS: Final = {"pod_row": "int64", "start_s": "float64", "end_s": "float64", "awaited": "object"}


def item_words(kind: str, name: str) -> str:
    """Return what a pod waits for if its node lacks an item."""
    return f"a cold start of {name}" if kind == "container" else f"the {kind} {name}"


def needed_items(frames: RunFrames) -> pd.DataFrame | None:
    """Return the built-in frame, or None. A custom reporter may have a frame of its name."""
    # In a pickled replay of release 0.4.0, the frames are no mapping.
    items = frames._built_in(FRAME) if isinstance(frames, Mapping) and FRAME in frames else None
    return items if items is not None and {"pod", "kind", "outcome", "bound_s", "ready_s"} <= set(items) else None


def stay_delays(frames: RunFrames) -> pd.DataFrame:
    """Return `pod_row`, `start_s`, `end_s` and the `awaited` items of each stay that began with a delay.

    The index is that of the frame `pod_intervals`. A delay lasts until the first start, or else for the whole stay.
    """
    items = needed_items(frames)
    if items is None or items.empty:
        return pd.DataFrame(columns=list(_COLUMNS)).astype(_COLUMNS)
    stays = frames._built_in("pod_intervals")
    keys = {"pod": object, "node": object}
    bindings = stays[[*keys, "start_s"]].rename(columns={"start_s": "bound_s"}).reset_index(names="stay").astype(keys)
    items = pd.merge_asof(items.astype(keys), bindings.sort_values("bound_s", kind="stable"), on="bound_s", by=[*keys])
    first_start_s = items.groupby("stay")["start_s"].min()
    stays = stays.loc[first_start_s.index, ["pod_row", "start_s", "end_s"]]
    missing = items[items["outcome"] != HELD].drop_duplicates(["stay", "kind", "name"])
    words = pd.Series(map(item_words, missing["kind"], missing["name"], strict=False), missing["stay"], object)
    delays = stays.assign(
        end_s=first_start_s.fillna(stays["end_s"]).clip(upper=stays["end_s"]),
        awaited=words.groupby(level=0).agg(listed).reindex(stays.index).fillna("the rest of its gang"),
    )
    return delays[delays["end_s"] > delays["start_s"]]


def job_delays(frames: RunFrames, jobs: pd.DataFrame) -> pd.DataFrame:
    """Return `start_s` and `end_s` of the delays of some rows of the frame `jobs`, with the position as `row`."""
    delays = stay_delays(frames)
    if delays.empty:
        return delays
    pods = frames.pods.iloc[delays["pod_row"]].set_axis(delays.index)
    keys = [key for key in ("job", "tenant", "workflow") if key in jobs and key in pods]
    delays = delays.assign(**pods.assign(job=pods["job"].fillna(pods["pod"]))[keys].astype(object))
    rows = jobs[keys].astype(object).assign(row=range(len(jobs)))
    return delays.merge(rows, on=keys).drop_duplicates(["row", "start_s", "end_s"])

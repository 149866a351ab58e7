"""The first time at which compared runs differ in what the explorer shows."""

from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab.analysis.explorer.timeline import Timeline

_KEYS: Final = ["at", "subject", "text"]


class Difference(NamedTuple):
    """A time at which runs differ.

    pod   : the name of the pod that it concerns, or ""
    texts : for each run, what only some of the runs did then with that pod, node or cluster. "" for nothing
    """

    at: float
    pod: str
    texts: list[str]


def first_difference(timelines: Sequence[Timeline]) -> Difference | None:
    """Return the first change that not all runs have, or None. Only the time that all of them cover counts."""
    if len(timelines) < 2:
        return None
    changes = pd.concat([_changes(timeline).assign(run=run) for run, timeline in enumerate(timelines)])
    changes = changes[changes["at"] <= min(timeline.end for timeline in timelines)].drop_duplicates([*_KEYS, "run"])
    differing = changes[changes.groupby(_KEYS)["run"].transform("size") < len(timelines)]
    if differing.empty:
        return None
    first = differing.sort_values(["at", "order"], kind="stable").iloc[0]
    same_subject = differing[(differing["at"] == first["at"]) & (differing["subject"] == first["subject"])]
    texts = {row.run: f"{row.subject} {row.text}".strip() for row in same_subject.drop_duplicates("run").itertuples()}
    pod = first["subject"] if first["is_pod"] else ""
    return Difference(float(first["at"]), pod, [texts.get(run, "") for run in range(len(timelines))])


def _changes(timeline: Timeline) -> pd.DataFrame:
    """Return `_KEYS`, `is_pod` and `order` for each change. Within one time, causes precede their effects."""
    nodes = timeline.nodes
    stays = timeline.stays
    events = timeline.events[timeline.events["counts"].astype(bool)]
    pods = timeline.pods["name"].to_numpy(object)[stays["pod"]]
    hosts = nodes["name"].to_numpy(object)[stays["node"]]
    # An event without a node has the row -1, which selects the appended "".
    places = np.append(nodes["name"].to_numpy(object) + ":", "")[events["node"]]
    endings = np.where(stays["ended_by"] == "resized", "was resized on ", "left ").astype(object)
    joins = pd.DataFrame({"at": nodes["start"], "subject": nodes["name"], "text": "joined", "is_pod": False})
    bindings = pd.DataFrame({"at": stays["start"], "subject": pods, "text": "was bound to " + hosts, "is_pod": True})
    delays = timeline.delays
    delayed = timeline.pods["name"].to_numpy(object)[delays["pod"]]
    awaited = delays["awaited"].to_numpy(object)
    delay_starts = pd.DataFrame(
        {"at": delays["start"], "subject": delayed, "text": "began to wait for " + awaited, "is_pod": True}
    )
    parts = [
        pd.DataFrame({"at": events["at"], "subject": places, "text": events["text"], "is_pod": False}),
        joins,
        delay_starts.assign(at=delays["end"], text="stopped waiting for " + awaited)[delays["end"] < timeline.end],
        bindings.assign(at=stays["end"], text=endings + hosts)[stays["ended_by"] != "running"],
        joins.assign(at=nodes["end"], text="was removed")[nodes["end"] < timeline.end],
        bindings,
        delay_starts,
    ]
    changes = pd.concat(parts, ignore_index=True).astype({"subject": object, "text": object})
    return changes.assign(order=changes.index)

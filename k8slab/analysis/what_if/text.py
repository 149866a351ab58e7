"""The tables of a what-if answer as titled rows of text, for the terminal and the report."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

import pandas as pd

if TYPE_CHECKING:
    from k8slab.experiments.cluster_what_if.answers import Answer

_TITLES: Final = {
    "pending": "Pods that stay Pending",
    "blocked": "Pods that block the drain",
    "terminating": "Pods that stay Terminating",
    "unreachable": "Pods that stay on unreachable nodes",
    "not created": "Pods that cannot be created",
    "deleted": "Pods that are deleted",
    "moved": "Pods that move",
    "scheduled": "Pods that are newly scheduled",
    "already pending": "Pods that are Pending with or without the change",
}


class Group(NamedTuple):
    """Rows that share a reason, which is "" if they need none."""

    reason: str
    rows: list[tuple[str, ...]]


class Section(NamedTuple):
    """A titled table whose rows are grouped by reason."""

    title: str
    headings: tuple[str, ...]
    groups: list[Group]

    @property
    def size(self) -> int:
        """The number of rows."""
        return sum(len(group.rows) for group in self.groups)

    def head(self, limit: int) -> Section:
        """Return the section with about `limit` rows. Each of the first `limit` reasons keeps at least one."""
        if self.size <= limit:
            return self
        share = max(1, limit // len(self.groups))
        return self._replace(groups=[Group(group.reason, group.rows[:share]) for group in self.groups[:limit]])


def sections(answer: Answer) -> list[Section]:
    """Return the sections of an answer that have rows, most important first."""
    tables = answer.tables
    if "pods" in tables:
        found = [*_rollout_sections(tables["rollouts"]), *_pod_sections(tables["pods"])]
        if (decisions := tables.get("admissions")) is not None:
            found.insert(0, table_section("Decisions of Kueue", decisions.drop(columns="reason"), decisions["reason"]))
        if (evictions := tables.get("evictions")) is not None:
            found.insert(0, _eviction_section(evictions))
    elif "moves" in tables:
        found = _removal_sections(tables["nodes"], tables["moves"])
    else:
        found = [table_section("Nodes of the new replicas", tables["nodes"])]
    return [section for section in found if section.size]


def table_section(title: str, frame: pd.DataFrame, reasons: pd.Series[str] | None = None) -> Section:
    """Return a frame as a section, without its empty columns."""
    text = frame.astype(object).where(frame.notna(), "").astype(str)
    text = text.loc[:, (text != "").any()]
    groups: dict[str, list[tuple[str, ...]]] = {}
    for reason, row in zip([""] * len(text) if reasons is None else reasons, text.to_numpy().tolist(), strict=True):
        groups.setdefault(reason, []).append(tuple(row))
    headings = tuple(name.replace("_", " ") for name in text.columns)
    return Section(title, headings, [Group(reason, rows) for reason, rows in groups.items()])


def _pod_sections(pods: pd.DataFrame) -> list[Section]:
    pods = pods.assign(pod=pods["pod"].where(pods["pod"] != "", "a new pod of " + pods["workload"]))
    return [
        table_section(_TITLES[str(outcome)], rows[["pod", "from_node", "to_node"]], rows["reason"])
        for outcome, rows in pods.groupby("outcome", sort=False)
    ]


def _eviction_section(evictions: pd.DataFrame) -> Section:
    shown = evictions[["pod", "node", "to_node"]].rename(columns={"node": "from_node"})
    shown = shown.assign(later_cycles=evictions["repeats"].map({True: "keep evicting", False: ""}))
    return table_section("Evictions of the descheduler's first cycle", shown, evictions["strategy"])


def _rollout_sections(rollouts: pd.DataFrame) -> list[Section]:
    columns = ["workload", "rollout", "running_old", "min_ready", "remedy"]
    shown = rollouts[columns].rename(columns={"running_old": "old_pods_running", "remedy": "finishes_with"})
    return [table_section("Rollouts", shown, rollouts["reason"])]


def _removal_sections(nodes: pd.DataFrame, moves: pd.DataFrame) -> list[Section]:
    nodes = nodes.rename(columns={"pods": "pods_to_move", "pod": "blocking_pod"})
    kept = nodes[~nodes["removable"]]
    moves = moves.rename(columns={"node": "from_node", "target": "to_node"})
    return [
        table_section("Nodes that can be removed", nodes.loc[nodes["removable"], ["node", "pods_to_move"]]),
        table_section("Nodes that cannot be removed", kept[["node", "blocking_pod"]], kept["reason"]),
        table_section("Pods that would move", moves[["pod", "from_node", "to_node"]]),
    ]

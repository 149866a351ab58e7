"""The findings and the tables of a what-if answer as text, for the terminal, the notebook and the report."""

from typing import Any, Final, NamedTuple

import pandas as pd

from k8slab.units import counted
lazy from k8slab.operations.what_if.answers import Answer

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
_MAX_NODES: Final = 5
# The reason in `Plan.left_alone` of a request that exceeds every node. Unlike the others, it is no possible change.
FITS_NO_NODE: Final = "fits no node"


class FindingGroup(NamedTuple):
    """Findings with one cause and one remedy. `remedy` is "" if none was searched for."""

    fails: bool
    lines: list[str]
    cause: str
    remedy: str


class Group(NamedTuple):
    """Rows that share a reason, which is "" if they need none."""

    reason: str
    rows: list[tuple[str, ...]]


class Section(NamedTuple):
    """A titled table whose rows are grouped by reason. The terminal shows a detail only with --verbose."""

    title: str
    headings: tuple[str, ...]
    groups: list[Group]
    is_detail: bool = False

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


def finding_groups(answer: Answer, only: str = "") -> list[FindingGroup]:
    """Return the findings of an answer, or `only` those of one kind, with the failing ones first."""
    tables = answer.tables
    if "findings" not in tables:
        return []
    workloads = tables["workloads"].to_dict("records") if "workloads" in tables else []
    readiness = {row["workload"]: row for row in workloads if row.get("ready_before")}
    groups: dict[tuple[bool, str, str], list[str]] = {}
    for row in tables["findings"].to_dict("records"):
        if only and row["finding"] != only:
            continue
        kind = answer.finding_kinds[row["finding"]]
        line = _finding_line(row, kind.wording)
        if counts := readiness.get(row["workload"]):
            line += f" (ready: {counts['ready_before']:,} before, {counts['min_ready']:,} at the lowest)"
        fallback = f"{kind.advice} (not simulated)" if kind.advice else "none found"
        remedy = (row["remedy"] or fallback) if "remedy" in row else ""
        groups.setdefault((row["fails"], row["cause"], remedy), []).append(line)
    return [FindingGroup(fails, lines, cause, remedy) for (fails, cause, remedy), lines in groups.items()]


def _finding_line(row: dict[Any, Any], wording: str) -> str:
    names = row["nodes"].split(", ")
    nodes = row["nodes"] if len(names) <= _MAX_NODES else counted(len(names), "node")
    effect = wording.format(pods=counted(row["pods"], "pod"), nodes=nodes)
    line = f"{row['workload']}: {effect}" if row["workload"] else f"the drain of {nodes} does not finish"
    return f"without {row['lost']}, {line}" if "lost" in row else line


def sections(answer: Answer) -> list[Section]:
    """Return the sections of an answer that have rows, most important first."""
    # The tables that an answer has show its kind. In order: a plan, a change, possible losses, removable nodes, and the
    # number of further replicas that fit.
    tables = answer.tables
    if "limits" in tables:
        found = _plan_sections(tables)
    elif "pods" in tables:
        found = [*_rollout_sections(tables["rollouts"]), *_pod_sections(tables["pods"])]
        if (decisions := tables.get("admissions")) is not None:
            found.insert(0, table_section("Decisions of Kueue", decisions.drop(columns="reason"), decisions["reason"]))
        if (evictions := tables.get("evictions")) is not None:
            found.insert(0, _eviction_section(evictions))
        if (later := tables.get("later_blockers")) is not None:
            found.append(
                table_section("Pods that would block later drains", later[["pod", "from_node"]], later["reason"])
            )
        if (actions := tables.get("autoscaling")) is not None:
            found.append(table_section("Nodes of the autoscaler", actions.round({"time_s": 0, "price_per_hour": 4})))
        found.append(table_section("Affected workloads", tables["workloads"]))
        found = [section._replace(is_detail=True) for section in found]
    elif "losses" in tables:
        losses = tables["losses"]
        is_safe = losses["verdict"] == "safe"
        found = [
            table_section("Losses that are not safe", losses[~is_safe]),
            table_section("Losses that are safe", losses[is_safe])._replace(is_detail=True),
        ]
    elif "moves" in tables:
        found = _removal_sections(tables["nodes"], tables["moves"])
    else:
        found = [table_section("Nodes of the new replicas", tables["nodes"])]
    return [section for section in found if section.size]


def table_section(title: str, frame: pd.DataFrame, reasons: pd.Series | None = None) -> Section:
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
        table_section("Pods that would move", moves[["pod", "from_node", "to_node"]])._replace(is_detail=True),
    ]


def _plan_sections(tables: dict[str, pd.DataFrame]) -> list[Section]:
    found = []
    if (unplaced := tables.get("unplaced")) is not None:
        found.append(table_section("Pods without a new node", unplaced[["pod", "from_node"]], unplaced["reason"]))
    if (to_create := tables.get("to_create")) is not None:
        found.append(table_section("Kinds of nodes to create", to_create.round(3)))
    details = [table_section("Node groups", tables["node_groups"])]
    moves = tables["moves"][["pod", "from_node", "to_node"]]
    if "placements" in tables:
        details = [table_section("Moves", moves), table_section("Nodes of the new pods", tables["placements"])]
    if "replay" in tables:
        details.append(table_section("What the new requests change in the replay", _replay_changes(tables["replay"])))
    if "resized" in tables:
        found.append(table_section("New requests", _new_requests(tables["resized"])))
    if (left_alone := tables.get("left_alone")) is not None:
        possible = left_alone[left_alone["reason"] != FITS_NO_NODE]
        found.append(table_section("Left alone: further possible changes, not verified", _new_requests(possible)))
    limits = tables["limits"][["nodes", "example_node", "workload", "reason"]]
    details.append(table_section("What limits the plan", limits))
    if "placements" not in tables:
        details.append(table_section("Moves with chosen destinations, for which there are no commands", moves))
    return [*found, *(section._replace(is_detail=True) for section in details)]


def _replay_changes(replay: pd.DataFrame) -> pd.DataFrame:
    """Return the rows and columns that differ between the two replays, each cell as "OLD -> NEW"."""
    shown = replay[["workload"]].copy()
    has_changed = pd.Series(False, replay.index)
    for name in ("peak_replicas", "wait_s", "evictions", "oom_kills", "rejections"):
        old, new = (replay[column].map("{:,.0f}".format) for column in (f"old_{name}", name))
        shown[name] = (old + " -> " + new).where(old != new, "")
        has_changed |= old != new
    return shown[has_changed]


def _new_requests(resized: pd.DataFrame) -> pd.DataFrame:
    """Return the requests that change as "OLD -> NEW", with the largest cut in CPU first."""
    resized = resized.iloc[(resized["pods"] * (resized["cpu_milli"] - resized["old_cpu_milli"])).argsort(kind="stable")]
    shown = resized[["workload", "container", "pods"]].copy()
    for name, column, size, unit in (("cpu", "cpu_milli", 1, "m"), ("memory", "memory_bytes", 2**20, "Mi")):
        pairs = zip(resized[f"old_{column}"] / size, resized[column] / size, strict=True)
        shown[name] = [f"{old:.0f}{unit} -> {new:.0f}{unit}" if old != new else "" for old, new in pairs]
    return shown.assign(reason=resized.get("reason", ""))

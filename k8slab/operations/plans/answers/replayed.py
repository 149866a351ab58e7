"""What a replay of a plan's new requests shows, beside the same replay with the current requests."""

from dataclasses import dataclass
from typing import Any, Final

import pandas as pd

from k8slab.domain.instants import SECOND_NS
from k8slab.units import counted, format_duration, joined

# The columns that must not grow for any workload.
HARMS: Final = ("wait_s", "evictions", "oom_kills", "rejections")
_LEAST_SHORTAGE_PERCENT: Final = 1
_NOUNS: Final = {"evictions": "eviction", "oom_kills": "OOM kill", "rejections": "rejection by a quota"}


@dataclass(frozen=True, eq=False)
class Replayed:
    """A replay.

    frame       : see `Plan.replay`
    duration_ns : the length of the history, or None for constant usage
    kept_nodes  : the number of nodes that the plan has only because the replay needs them
    grown       : the workloads that have more pods in the history than in the dump
    """

    frame: pd.DataFrame
    duration_ns: int | None
    kept_nodes: int
    grown: tuple[str, ...] = ()

    @property
    def harm(self) -> str:
        """What the new requests add, each with the workload that gets the most, or ""."""
        found = []
        if (waits := self._added("wait_s")).any():
            worst = self.frame[waits > 0].nlargest(1, "longest_wait_s").iloc[0]
            longest = format_duration(max(round(worst["longest_wait_s"]), 1) * SECOND_NS)
            found.append(f"waits of up to {longest} ({worst['workload']})")
        for column, noun in _NOUNS.items():
            if (added := self._added(column)).any():
                count = "rejections by a quota" if column == "rejections" else counted(int(added.sum()), noun)
                found.append(f"{count} ({self.frame['workload'][added.idxmax()]})")
        return joined(found) if found else ""

    @property
    def summary(self) -> dict[str, Any]:
        """The peak replicas of the autoscaled workloads, and the totals that the new requests add."""
        peaks = {name: int(self._autoscaled[name].sum()) for name in ("old_peak_replicas", "peak_replicas")}
        return peaks | {f"added_{name}": self._added(name).sum().item() for name in HARMS}

    @property
    def verdict(self) -> str:
        """What the replay shows, in one sentence."""
        replay = "a simulation of the HPAs"
        if self.duration_ns is not None:
            replay = f"a replay of {format_duration(self.duration_ns)} of usage"
        return f"In {replay}, the new requests add {self.harm or 'no wait, eviction or OOM kill'}."

    @property
    def details(self) -> list[str]:
        """The nodes that the replay needs, and the HPAs that only the new requests bring to their limit."""
        sentences = ["A higher CPU percentile reduces the shortage of CPU."] if self.cpu_shortage else []
        if self.kept_nodes and not self.harm:
            sentences.append(f"The plan has {counted(self.kept_nodes, 'node')} more than the current replicas need.")
        scaled = self._autoscaled
        is_limited = (scaled["peak_replicas"] >= scaled["max_replicas"]) & (
            scaled["old_peak_replicas"] < scaled["max_replicas"]
        )
        if names := scaled.loc[is_limited, "workload"].tolist():
            sentences.append(f"The new requests bring {counted(len(names), 'HPA')} to maxReplicas, such as {names[0]}.")
        return sentences

    @property
    def _autoscaled(self) -> pd.DataFrame:
        return self.frame[self.frame["max_replicas"].notna()]

    def _added(self, column: str) -> pd.Series:
        """Return by how much the new requests raise a column for each workload, or 0 where they do not raise it."""
        return (self.frame[column] - self.frame[f"old_{column}"]).clip(lower=0)

    @property
    def cpu_shortage(self) -> list[str]:
        """The sentence on the CPU shortage that the new requests add, if any.

        A shortage slows pods down without stopping them. It is therefore no harm, and is for the user to accept.
        """
        short = self.frame[self._added("cpu_shortage_percent") >= _LEAST_SHORTAGE_PERCENT]
        if short.empty:
            return []
        worst = short.nlargest(1, "cpu_shortage_percent").iloc[0]
        others = f" and {counted(len(short) - 1, 'other workload')}" if len(short) > 1 else ""
        return [
            f"Full nodes withhold up to {worst['cpu_shortage_percent']:.0f}% of the CPU that pods of "
            f"{worst['workload']}{others} want."
        ]

    @property
    def changes_peaks(self) -> bool:
        """Whether an HPA peaks at other replicas than before, which changes the nodes that a plan needs."""
        scaled = self._autoscaled
        return not scaled.empty and bool((scaled["peak_replicas"] != scaled["old_peak_replicas"]).any())

    @property
    def peaks(self) -> list[str]:
        """The most replicas that the HPAs ask for."""
        scaled = self._autoscaled
        if scaled.empty:
            return []
        before = scaled["old_peak_replicas"].sum()
        after = scaled["peak_replicas"].sum()
        comparison = "as before" if after == before else f"instead of {before:,}"
        if len(scaled) == 1:
            return [f"The HPA of {scaled['workload'].iloc[0]} peaks at {counted(after, 'replica')} {comparison}."]
        return [f"The peaks of {len(scaled):,} HPAs add up to {counted(after, 'replica')} {comparison}."]

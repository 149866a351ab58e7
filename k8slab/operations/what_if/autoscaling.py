"""What the node autoscaler of a dump does after a change: the nodes that it launches and removes, and their cost."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
import pandas as pd

from k8slab.application.node_autoscaling.karpenter.pools import DRIFTED_LABEL
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import Notice
from k8slab.operations.what_if.steady_state import SteadyState
from k8slab.units import counted, format_duration, joined


class NodeRow(NamedTuple):
    """A node that the autoscaler launches or removes. See `Autoscaling` for the fields."""

    node: str
    action: str
    instance_type: str
    zone: str
    time_s: float
    price_per_hour: float
    drifted: bool


@dataclass(frozen=True, eq=False)
class Autoscaling:
    """The reaction of a node autoscaler. Costs are per hour, and count only the nodes that it manages.

    name           : "Karpenter" or "cluster-autoscaler"
    nodes          : one row per action: node, action ("launched" or "removed"), instance_type, zone, time_s (since the
                     change), price_per_hour, and drifted (whether the node no longer matches its NodePool)
    cost_before    : in the dump
    cost_after     : when the cluster has come to rest after the change
    cost_unchanged : when it has come to rest without the change
    still_drifted  : the drifted nodes that are not replaced
    is_estimated   : whether a price is estimated, because no catalog has it
    """

    name: str
    nodes: pd.DataFrame
    cost_before: float
    cost_after: float
    cost_unchanged: float
    still_drifted: tuple[str, ...]
    is_estimated: bool = False

    @property
    def summary(self) -> dict[str, Any]:
        """The main figures by name."""
        actions = Counter(self.nodes["action"])
        return {
            "nodes_launched": actions["launched"],
            "nodes_removed": actions["removed"],
            "nodes_drifted": int(self.nodes["drifted"].sum()) + len(self.still_drifted),
            "autoscaled_s": float(self.nodes["time_s"].max()) if len(self.nodes) else 0.0,
            "cost_per_hour_before": self.cost_before,
            "cost_per_hour_after": self.cost_after,
            "cost_per_hour_unchanged": self.cost_unchanged,
        }

    def describe(self) -> list[str]:
        """Return sentences on the nodes, the time and the cost."""
        summary = self.summary
        sentences = []
        if drifted := summary["nodes_drifted"]:
            removed = drifted - len(self.still_drifted)
            sentences.append(f"{counted(drifted, 'node')} drifted, and {self.name} replaces or removes {removed:,}.")
        if not len(self.nodes):
            return [*sentences, f"{self.name} launches and removes no node."]
        actions = []
        for action, verb in (("launched", "launches"), ("removed", "removes")):
            types = Counter(self.nodes.loc[self.nodes["action"] == action, "instance_type"])
            if types:
                listed = ", ".join(f"{count:,} {name}" for name, count in types.most_common())
                actions.append(f"{verb} {counted(types.total(), 'node')} ({listed})")
        span = format_duration(round(summary["autoscaled_s"]) * SECOND_NS)
        sentences.append(f"{self.name} {joined(actions)} within {span}.")
        difference = self.cost_after - self.cost_before
        subject = "At estimated prices, its nodes" if self.is_estimated else "Its nodes"
        sentences.append(f"{subject} cost {self.cost_after:,.3f} per hour ({difference:+,.3f}).")
        if not np.isclose(self.cost_unchanged, self.cost_before):
            sentences.append(f"Without the change, it would also act, and reach {self.cost_unchanged:,.3f} per hour.")
        return sentences

    def own_outage(self, pods: pd.DataFrame, outages: list[str]) -> list[Notice]:
        """Return a notice if the autoscaler acts although its own pods are gone and fit on no remaining node.

        The simulated autoscaler needs no pod. Its workload is recognized by its name.
        """
        launched = self.nodes.loc[self.nodes["action"] == "launched", "node"]
        remaining = pods[(pods["to_node"] != "") & ~pods["to_node"].isin(launched)]
        own = (name for name in outages if self.name.lower() in name.partition("/")[2])
        down = [name for name in own if name not in set(remaining["workload"])]
        if not down or not len(self.nodes):
            return []
        message = (
            f"{self.name} itself has no pod left, and {joined(down)} fits on none of the remaining nodes. "
            f"{self.name} would then launch no node, not even for itself, although the simulation lets it act."
        )
        return [Notice("autoscaler-down", message, len(down))]


def autoscaling_of(
    name: str, after: SteadyState, unchanged: SteadyState, since_ns: int, zones: Mapping[str, str]
) -> Autoscaling:
    """Read the leases of the runs with and without a change. Times count from `since_ns`. `zones` are by node."""
    cloud = after.world.parts.cloud
    assert cloud is not None
    rows = []
    still_drifted = []
    for lease in cloud.leases:
        # A lease is the lifetime of one node. One without a row never joined the cluster.
        if lease.node_row < 0:
            continue
        group = cloud.node_groups[lease.group]
        node = after.world.state.node_names[lease.node_row]
        kind = group.instance_type
        zone = zones.get(node) or group.zone  # A group of drifted nodes spans zones.
        row = NodeRow(node, "", kind.name, zone, 0.0, kind.price_per_hour, DRIFTED_LABEL in group.labels)
        for action, at_ns in (("launched", lease.joined_ns), ("removed", lease.ended_ns)):
            # The nodes of the dump joined at time 0, and NEVER means that the event has not happened.
            if 0 < at_ns < NEVER:
                rows.append(row._replace(action=action, time_s=max(0, at_ns - since_ns) / SECOND_NS))
        if row.drifted and lease.ended_ns == NEVER:
            still_drifted.append(node)
    rows.sort(key=lambda row: row.time_s)
    types = {"time_s": np.float64, "price_per_hour": np.float64, "drifted": np.bool_}
    return Autoscaling(
        name=name,
        nodes=pd.DataFrame(rows, columns=NodeRow._fields, dtype=object).astype(types),
        cost_before=_cost(unchanged, 0),
        cost_after=_cost(after, after.world.clock.now()),
        cost_unchanged=_cost(unchanged, unchanged.world.clock.now()),
        still_drifted=tuple(still_drifted),
    )


def _cost(steady: SteadyState, at_ns: int) -> float:
    cloud = steady.world.parts.cloud
    if cloud is None:  # The change adds the first NodePool.
        return 0.0
    running = (lease for lease in cloud.leases if lease.joined_ns <= at_ns < lease.ended_ns)
    return round(sum(cloud.groups[lease.group].price_per_hour for lease in running), 6)

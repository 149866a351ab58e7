"""Compare new nodes with a consolidation of the current ones, which is always a candidate."""

from collections.abc import Sequence
from dataclasses import fields, replace
from typing import Final

import numpy as np
import pandas as pd

from k8slab.operations.plans.answers import CheapestNodesPlan, Plan
from k8slab.operations.plans.consolidation import consolidate
from k8slab.operations.plans.effort import TOLERANCE, Effort
from k8slab.operations.plans.new_nodes.node_caveats import price_caveats
from k8slab.operations.plans.reserves import Reserves
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.sizing.trial import Trial
from k8slab.operations.plans.stranded import with_accepted
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue
from k8slab.units import counted

QUESTION: Final = "Which new nodes are the cheapest for all pods?"
_NODE_COLUMNS: Final = ["node", "instance_type", "zone", "price_per_hour", "like", "group", "capacity_type", "action"]
# The fields of a plan that describe its commands, and the cluster after them.
_OF_COMMANDS: Final = ("limits", "stranded", "disruptions", "given_up", "orders", "harm", "replayed", "timeout_minutes")


class CurrentNodes:
    """The nodes that `consolidate` leaves with the same limits. `accept` has the entries of that argument."""

    def __init__(
        self,
        cluster: Settled,
        catalogue: InstanceCatalogue,
        reserves: Reserves,
        effort: Effort,
        trial: Trial | None,
        accept: Sequence[str],
    ) -> None:
        self._cluster = cluster
        self._catalogue = catalogue
        self._names = np.array(list(cluster.nodes.names))
        self._prices = cluster.prices(catalogue)
        self._removal = consolidate(cluster, catalogue, effort, reserves, trial)
        self._accepted = with_accepted(self._removal, cluster, accept).accepted
        self._has_headroom = reserves.is_kept_in_total(cluster.nodes.alive)

    def or_cheaper(self, plan: CheapestNodesPlan) -> CheapestNodesPlan:
        """Return the answer to create no node, unless the plan's new nodes cost less or meet more requirements.

        Where a spot price is unknown, both sides count the on-demand price.
        """
        removal = self._removal
        is_drained = np.isin(self._names, removal.drainable)
        is_planned = np.isin(self._names, [*plan.replaced, *(plan.remaining or ())])
        remains = is_planned & ~is_drained
        saving = self._prices[is_planned].sum() - plan.drain_cost_per_hour
        saves_more = saving > self._prices[is_drained].sum() + TOLERANCE
        only_removal_works = bool(removal.commands) and not plan.commands
        if np.isnan(saving) or (saves_more and not only_removal_works):
            return plan
        if plan.creates_nodes and not only_removal_works and (shortfall := self._shortfall(plan)):
            return replace(plan, consolidation_shortfall=shortfall)
        nodes = np.flatnonzero(remains | is_drained)
        unpriced = self._cluster.unpriced(self._catalogue, nodes)
        plan = replace(
            plan,
            **{name: getattr(removal, name) for name in _OF_COMMANDS},
            current_cost_per_hour=None if unpriced else float(self._prices[nodes].sum()),
            unpriced=unpriced,
            not_recreated=[],
            unplaced=plan.unplaced[plan.unplaced["from_node"] == ""],
            spare=plan.nodes[:0] if removal.drainable else None,
            drain_order=tuple(removal.drainable),
            by_hand=(),
            replaced=self._names[is_planned].tolist(),
            remaining=None,
        )
        if not removal.drainable:
            notices = (*self._cluster.notices(), *price_caveats(self._cluster, self._catalogue, nodes))
            return replace(plan, keeps_current=True, notices=notices, unevaluated=())
        return replace(
            plan,
            consolidation=removal,
            bound=min(plan.bound, float(self._prices[remains].sum())),
            remaining=dict(zip(self._names[remains].tolist(), self._prices[remains].tolist(), strict=True)),
            replaced=self._names[is_drained].tolist(),
            kept=[name for name in plan.kept if name not in removal.drainable],
            notices=removal.notices,
            unevaluated=removal.unevaluated,
        )

    def left_alone(self) -> CheapestNodesPlan:
        """Return the answer for a cluster in which no node may be replaced."""
        removal = replace(self._removal, question=QUESTION)
        pending = self._cluster.moves(self._cluster.pending, [""] * len(self._cluster.pending))
        return CheapestNodesPlan(
            **{item.name: getattr(removal, item.name) for item in fields(Plan)},
            nodes=pd.DataFrame(columns=_NODE_COLUMNS),
            cost_per_hour=0.0,
            bound=0.0,
            current_cost_per_hour=None,
            replaced=[],
            kept=self._names[self._cluster.workers].tolist(),
            not_recreated=[],
            unplaced=pending.drop(columns="to_node").assign(reason="All node pools are left alone"),
            stranded=list(removal.stranded),
            headroom=removal.headroom,
            survive=removal.survive,
            keeps_current=True,
        )

    def _shortfall(self, plan: CheapestNodesPlan) -> str:
        """Return a requirement that the current nodes miss, or ""."""
        removal = self._removal
        if pending := int((plan.moves["from_node"] == "").sum()):
            return f"leave {counted(pending, 'pod')} Pending"
        if not set(removal.stranded) <= {*plan.stranded, *self._accepted}:
            return f"do not survive the loss of a {removal.survive}"
        if removal.replayed is not None and removal.replayed.harm:
            return "fail the replay"
        return "" if self._has_headroom else "lack the headroom"

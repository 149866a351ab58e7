"""Compare new nodes with the current ones, which are always a candidate."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

import numpy as np

from k8slab.domain.resources import CPU, MEMORY
from k8slab.operations.plans.answers import CheapestNodesPlan
from k8slab.operations.plans.answers.disruptions import Disruptions
from k8slab.operations.plans.effort import TOLERANCE, Effort
from k8slab.operations.plans.new_nodes.node_caveats import price_caveats
from k8slab.operations.plans.reserves import Reserves
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.sizing.trial import Trial
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue


def or_current_nodes(
    plan: CheapestNodesPlan, cluster: Settled, catalogue: InstanceCatalogue, effort: Effort, trial: Trial | None
) -> CheapestNodesPlan:
    """Return the plan, or the answer to keep the current nodes if they cost no more and meet the same requirements.

    Where a spot price is unknown, both sides count the on-demand price.
    """
    nodes = np.array([cluster.nodes.names.row(name) for name in plan.replaced], dtype=np.int64)
    current = cluster.prices(catalogue)[nodes].sum()
    places_pending_pods = (plan.moves["from_node"] == "").any()
    if np.isnan(current) or plan.drain_cost_per_hour < current - TOLERANCE or places_pending_pods:
        return plan
    reserves = Reserves(cluster, plan.headroom, plan.survive)
    resources = [cluster.nodes.schema.index(CPU), cluster.nodes.schema.index(MEMORY)]
    free = cluster.nodes.allocatable[resources] - cluster.nodes.requested[resources]
    if (free < reserves.amounts)[:, nodes].any():
        return plan
    stranded = reserves.stranded(None)
    if not set(stranded) <= set(plan.stranded):
        return plan
    replayed = None
    if trial is not None:
        effort.verify(partial(trial.needed_nodes, cluster, [], []))
        replayed = trial.result(0)
        if replayed.harm:
            return plan
    return replace(
        plan,
        keeps_current=True,
        notices=(*cluster.notices(), *price_caveats(cluster, catalogue, nodes)),
        unevaluated=(),
        not_recreated=[],
        unplaced=plan.unplaced[plan.unplaced["from_node"] == ""],
        stranded=stranded,
        already_stranded=stranded,
        spare=None,
        drain_order=(),
        by_hand=(),
        given_up=(),
        disruptions=Disruptions(),
        orders=0,
        harm="",
        replayed=replayed,
    )

"""Find the current nodes that can stay in place of new nodes of the same kind.

Such a node is replaced only if keeping it fails the verification, or the check that the pods survive a loss.
"""

from collections import Counter, defaultdict

import numpy as np
import pandas as pd

from k8slab.operations.plans.model import Problem
from k8slab.operations.plans.new_nodes.offers import Offers
from k8slab.operations.plans.new_nodes.spare_nodes import NodeKind
from k8slab.operations.plans.settled import Settled


def matching_nodes(cluster: Settled, offers: Offers, one_of_each: Problem) -> dict[str, int]:
    """Return the kind of each node that accepts pods and has the headroom.

    The nodes whose drain disturbs the most come first: those with pods that should not move, and then the fullest.
    """
    model = one_of_each.model
    row_of = cluster.nodes.names.row
    homes = np.array([row_of(offers.cluster.pods[row].node) for row in offers.rows[one_of_each.order].tolist()], int)
    requested = np.zeros((len(cluster.nodes), len(one_of_each.resources)), dtype=np.int64)
    np.add.at(requested, homes[homes >= 0], model.request[model.class_of[homes >= 0]])
    may_stay = offers.replaced & (cluster.nodes.state == 0)
    kinds = {row_of(name): kind for kind, offer in enumerate(offers.kinds) for name in offer.in_use}
    nodes = [node for node in kinds if may_stay[node] and (requested[node] <= one_of_each.room[kinds[node]]).all()]
    blockers = Counter(item.node for item in cluster.blockers)
    nodes.sort(key=lambda node: (-blockers[node], -requested[node] @ model.scale))
    return {cluster.nodes.names[node]: kinds[node] for node in nodes}


def substitutes(
    current: dict[str, NodeKind], new: dict[str, NodeKind], moves: pd.DataFrame, *, exact: bool
) -> dict[str, str]:
    """Return, by new node, the current node of the same kind that stays in its place.

    exact : whether a current node stays only if `moves` gives all its pods to that new node
    """
    destinations = defaultdict(set, moves.groupby("from_node")["to_node"].agg(set).items())
    # A Pending pod does not fit on a current node.
    unmatched = {name: kind for name, kind in new.items() if name not in destinations[""]}
    found: dict[str, str] = {}
    for is_first_pass in (True, False):  # The first pass takes the nodes whose pods stay together.
        for name, kind in current.items():
            alike = [other for other in unmatched if unmatched[other] == kind]
            if is_first_pass or (exact and destinations[name]):
                alike = [other for other in alike if destinations[name] == {other}]
            if alike and name not in found.values():
                found[alike[0]] = name
                del unmatched[alike[0]]
    return found

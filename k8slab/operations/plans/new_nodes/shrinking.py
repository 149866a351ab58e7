"""Give each node of a plan the cheapest kind that holds its pods. The search knows only some of the kinds."""

from typing import NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.operations.plans.effort import TOLERANCE
from k8slab.operations.plans.model import Problem


class Kinds(NamedTuple):
    """The K kinds of new nodes.

    price : float64[K]
    pool  : int64[K]  a node keeps its pool, and so its zone
    type  : int64[K]  the number of the instance type
    limit : int64[T]  the most nodes of each type
    """

    price: Floats
    pool: Ints
    type: Ints
    limit: Ints


class Layout(NamedTuple):
    """N new nodes and their pods, which are in the order of the model with one node of each kind.

    kinds    : int64[N]
    opened   : the nodes that the plan has
    node_of  : int64[P]  the node of each pod, or -1
    fallback : int64[P]  its node after the loss of its failure domain, or -1
    domain   : int64[N]  the failure domain of each node
    """

    kinds: Ints
    opened: Ints
    node_of: Ints
    fallback: Ints
    domain: Ints


def shrunk_kinds(one_of_each: Problem, kinds: Kinds, layout: Layout, nodes: Ints) -> Ints:
    """Return `layout.kinds`, in which each of `nodes` has the cheapest kind that admits its pods and has room for them.

    A node also keeps the room for the pods that it gets after the loss of any one failure domain.
    """
    model = one_of_each.model
    count = len(kinds.price)
    room = np.maximum(one_of_each.room[:count], 0)
    request = model.request[model.class_of]
    mask_of = model.mask_of[model.class_of]
    found = layout.kinds.copy()
    used = np.bincount(kinds.type[found[layout.opened]], minlength=len(kinds.limit))
    # The most expensive nodes choose first. `used` counts the nodes of each type against its limit.
    for node in nodes[np.argsort(-kinds.price[found[nodes]], kind="stable")].tolist():
        current = found[node]
        own = np.flatnonzero(layout.node_of == node)
        arriving = np.flatnonzero(layout.fallback == node)
        # Sum the arriving requests by the domain that they come from. Only one domain is lost, so the largest counts.
        by_domain = np.zeros((layout.domain.max() + 2, request.shape[1]), dtype=np.int64)
        np.add.at(by_domain, layout.domain[layout.node_of[arriving]], request[arriving])
        needed = request[own].sum(axis=0) + by_domain.max(axis=0)
        is_suitable = (kinds.pool == kinds.pool[current]) & (kinds.price < kinds.price[current] - TOLERANCE)
        is_suitable &= (used < kinds.limit)[kinds.type] & (needed <= room).all(axis=1)
        is_suitable &= model.allowed[np.unique(mask_of[np.append(own, arriving)]), :count].all(axis=0)
        if is_suitable.any():
            found[node] = np.where(is_suitable, kinds.price, np.inf).argmin()
            used[kinds.type[current]] -= 1
            used[kinds.type[found[node]]] += 1
    return found

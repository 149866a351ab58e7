"""Shrink the nodes that a search has opened, and verify its placement with the scheduler's filters."""

from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab.domain.arrays import Ints
from k8slab.kernels.plans.search import NO_DOMAIN, new_search, open_node_for
from k8slab.operations.plans.new_nodes.node_search import Candidates, NodeSearch
from k8slab.operations.plans.new_nodes.shrinking import Kinds, Layout, shrunk_kinds
from k8slab.operations.plans.verification import Verifier

# The most rounds in which the verification opens nodes for rejected pods.
_MAX_REPAIRS: Final = 12


class Verified(NamedTuple):
    """A placement that has passed the filters.

    chosen   : the candidates that the plan has, which have `names`
    verifier : has placed the pods on them
    stranded : the pods that pass the filters on no other node if their node or zone is lost
    diverged : the candidates that the filters added, or on which they rejected a pod
    """

    candidates: Candidates
    chosen: Ints
    names: list[str]
    verifier: Verifier
    stranded: list[int]
    diverged: Ints

    def rank(self) -> tuple[int, int, float]:
        """Return the same as `Candidates.rank`."""
        price = self.candidates.fleet.cost[self.chosen].sum()
        return int((self.verifier.node_of < 0).sum()), len(self.stranded), round(float(price), 9)

    def pods_to_move(self) -> int:
        """Return the number of pods that do not stay on a current node."""
        return int((self.node_of() != self.candidates.problem.model.home).sum())

    def node_of(self) -> Ints:
        """Return the candidate of each pod, or -1."""
        # The verifier numbers only the chosen nodes. Its -1 selects the appended -1.
        return np.asarray(np.append(self.chosen, -1)[self.verifier.node_of])


def shrink_and_verify(node_search: NodeSearch, candidates: Candidates) -> Verified:
    """Return the placement on the cheapest kinds with which the filters need no further nodes."""
    packing = candidates.packing
    shrunk = _shrunk(node_search, candidates, packing.node_of, np.flatnonzero(packing.is_open))
    first = verify(node_search, shrunk)
    has_shrunk = shrunk is not candidates
    may_have_stranded_pods = has_shrunk and bool(first.stranded)
    if not len(first.diverged) and not may_have_stranded_pods:
        return first

    # The search does not know every filter, so the filters have changed the placement or found stranded pods.
    # Verify the placement without shrinking.
    plain = verify(node_search, candidates) if has_shrunk else first
    # Then shrink its nodes, including the nodes that the filters added, except where a smaller kind has failed.
    was_shrunk = shrunk.kinds[first.diverged] != candidates.kinds[first.diverged]
    too_small = first.diverged[was_shrunk]
    again = _shrunk(node_search, candidates, plain.node_of(), np.setdiff1d(plain.chosen, too_small))
    last = plain if again is candidates else verify(node_search, again)
    return min(plain, first, last, key=Verified.rank)


def _shrunk(node_search: NodeSearch, candidates: Candidates, node_of: Ints, nodes: Ints) -> Candidates:
    """Return the candidates with this placement and with cheaper kinds for some nodes, or else `candidates`."""
    is_open = candidates.packing.is_open
    fallback = np.where(node_of >= 0, candidates.search.best_fallback, -1)
    # Each problem sorts the pods in its own order. `order` gives, for each pod of another problem, the number of
    # the same pod in `candidates.problem`.
    index_of_pod = np.argsort(candidates.problem.order)
    order = index_of_pod[node_search.one_of_each.order]
    layout = Layout(
        candidates.kinds, np.flatnonzero(is_open), node_of[order], fallback[order], candidates.fleet.failure_domain
    )
    pools = np.array([kind.pool for kind in node_search.offers.kinds])
    kinds = shrunk_kinds(
        node_search.one_of_each, Kinds(node_search.price, pools, node_search.type_of, node_search.limit), layout, nodes
    )
    if (kinds == candidates.kinds).all():
        return candidates
    problem = node_search.problem(kinds)
    order = index_of_pod[problem.order]
    packing = problem.packing(node_of[order], is_open, node_search.effort.seed)
    fleet = node_search.new_fleet(problem, kinds)._replace(is_exempt=candidates.fleet.is_exempt[order])
    search = new_search(fleet, packing)._replace(best_fallback=fallback[order])
    return Candidates(kinds, candidates.spare, candidates.rows[order], problem, packing, fleet, search)


def verify(node_search: NodeSearch, candidates: Candidates) -> Verified:
    """Place the pods with the filters, and add nodes for those that they reject, as when GPU shares do not fit."""
    packing = candidates.packing
    search = new_search(candidates.fleet, packing)
    planned = np.flatnonzero(packing.node_of >= 0).tolist()
    pods = node_search.offers.cluster.state.pod_columns(candidates.rows)
    was_open = packing.is_open.copy()
    for attempt in range(_MAX_REPAIRS):
        chosen = np.flatnonzero(packing.is_open)
        names = [f"new-node-{number}" for number in range(len(chosen))]
        nodes = node_search.offers.nodes(candidates.kinds[chosen], names)
        verifier = Verifier(node_search.offers.policy, nodes, pods)
        is_new = np.arange(len(nodes)) < len(chosen)
        # The verifier has only the chosen nodes, so searchsorted translates a candidate to its position among them.
        rejected = verifier.place(planned, np.searchsorted(chosen, packing.node_of), is_new)
        model = candidates.problem.model
        # Open nodes for the first 1, 2, 4, ... rejected pods. The result is -1 for a pod that gets no new node.
        added = [
            open_node_for(model, packing, candidates.fleet, search, pod, candidates.spare, NO_DOMAIN)
            for pod in rejected[: 2**attempt]
        ]
        if max(added, default=-1) < 0:
            break
    diverged = chosen[~was_open[chosen]]
    if len(diverged) or rejected:
        has_left = np.append(chosen, -1)[verifier.node_of] != packing.node_of
        diverged = np.union1d(diverged, packing.node_of[has_left])
    verified = Verified(candidates, chosen, names, verifier, [], diverged)
    return verified._replace(stranded=_stranded(node_search, candidates, verified))


def _stranded(node_search: NodeSearch, candidates: Candidates, verified: Verified) -> list[int]:
    """Return the pods that pass the filters on no other node if their node or zone is lost."""
    if node_search.survive is None:
        return []
    verifier = verified.verifier
    # The failure domain of each chosen node. The appended -1 is for the pods without a node.
    domains = np.append(candidates.fleet.failure_domain[verified.chosen], -1)
    fallback = candidates.search.best_fallback
    # By pod, the verifier's number of the node that the search reserved for it after a loss, or -1.
    wanted = np.where(fallback >= 0, np.searchsorted(verified.chosen, fallback), -1)
    stranded = []
    for domain in np.unique(domains[:-1]).tolist():
        pods = np.flatnonzero(domains[verifier.node_of] == domain).tolist()
        stranded += verifier.rehearse(pods, wanted, np.flatnonzero(domains[:-1] != domain))
    return stranded


def unplaced_pods(node_search: NodeSearch, candidates: Candidates, verifier: Verifier) -> pd.DataFrame:
    """Return the pods without a new node, with the scheduler's message."""
    offers = node_search.offers
    model = candidates.problem.model
    pods = np.flatnonzero(verifier.node_of < 0)
    rows = candidates.rows[pods]
    frame = offers.cluster.moves(rows, [""] * len(rows)).drop(columns="to_node")
    one_of_each = offers.nodes(np.arange(len(offers.kinds)))
    one_of_each = replace(one_of_each, alive=np.arange(len(one_of_each)) < len(offers.kinds))
    alone = Verifier(offers.policy, one_of_each, offers.cluster.state.pod_columns(rows))
    reasons: dict[int, str] = {}
    for index, pod_class in enumerate(model.class_of[pods].tolist()):
        if pod_class in reasons:
            continue
        if model.allowed[model.mask_of[pod_class]].any():
            reasons[pod_class] = f"On the nodes of the plan, {verifier.why_not(int(pods[index]))}"
        else:
            reasons[pod_class] = f"With one empty node of each kind, {alone.why_not(index)}"
    frame["reason"] = [reasons[pod_class] for pod_class in model.class_of[pods].tolist()]
    return frame

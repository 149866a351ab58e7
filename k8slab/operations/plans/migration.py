"""Find the spare nodes with which a drain moves all pods to the cheapest nodes.

The scheduler spreads pods, so it needs more room than the chosen destinations of that plan.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.domain.arrays import Ints
from k8slab.domain.resources import CPU, MEMORY
from k8slab.kernels.plans.drains import Orders
from k8slab.operations.plans.answers import CheapestNodesPlan
from k8slab.operations.plans.answers.cheapest import migration_steps
from k8slab.operations.plans.drain_estimate import DrainEstimate, shuffle_counts
from k8slab.operations.plans.effort import TOLERANCE, Effort
from k8slab.operations.plans.model import read_problem
from k8slab.operations.plans.rehearsal import rehearse
from k8slab.operations.plans.settled import Settled
from k8slab.operations.removal.drain_blockers import BlockCause
from k8slab.operations.what_if.evaluation import Baseline, adopt_without_autoscalers
from k8slab.operations.what_if.new_nodes import attached_copy, attached_objects, node_copy

# A drain waits for these pods forever, refuses them, or makes their Job fail.
_BY_HAND: Final = (
    BlockCause.BUDGET_EXHAUSTED,
    BlockCause.SEVERAL_BUDGETS,
    BlockCause.NO_CONTROLLER,
    BlockCause.JOB_FAILS,
)
# The estimate chooses among this many spare nodes of each kind, and one more for every two that the plan has.
_CANDIDATES: Final = 3
# Up to so many pods, the estimate tries each kind for each spare node, also those that the plan does not have.
_FEW_PODS: Final = 1000
# Up to so many spare nodes, the estimate also tries to do without each of them.
_MAX_PRUNED: Final = 40
# Each failed simulation adds twice as many spare nodes as the last.
_MAX_SIMULATIONS: Final = 6


class NewNode(NamedTuple):
    """A kind of new node: the node that it copies, the number of its type, and how many more of that may be added."""

    model: str
    instance_type: int
    allowance: int


class Migration:
    """The drain of the nodes that a plan replaces. A spare node is given as the entry of `kinds` that it copies.

    models : the dump that has the model of each new node
    kinds  : by name, the nodes of the plan, and further kinds for spare nodes
    table  : the same, with the columns of `plan.nodes`
    """

    def __init__(
        self,
        cluster: Settled,
        plan: CheapestNodesPlan,
        models: Dump,
        kinds: Mapping[str, NewNode],
        table: pd.DataFrame,
        effort: Effort,
    ) -> None:
        self._cluster = cluster
        self._plan = plan
        self._models = models
        self._kinds = kinds
        self._table = table.set_index("node")
        self._new_nodes = {name: kinds[name] for name in plan.nodes["node"]}
        self._effort = effort
        self._attached = {model: attached_objects(models, model) for model in {new.model for new in kinds.values()}}
        # By old node, the new node of its largest pod. The nodes with the largest pods come first.
        self._successors = self._find_successors()

    def confirmed(self) -> CheapestNodesPlan:
        """Return the plan with the spare nodes that its commands need, or with the harm that they do in any case."""
        if not self._plan.commands:
            return self._plan
        order = list(dict.fromkeys([*self._successors, *self._plan.replaced]))
        plan = replace(self._plan, drain_order=order, by_hand=self._pods_to_move_by_hand())
        spare: list[str] = []
        with self._effort.interruptible():
            spare = self._estimated_spare(order)
        steps = migration_steps(plan.drain_order, plan.by_hand)
        for failures in range(_MAX_SIMULATIONS):
            rehearsal = self._effort.verify(partial(rehearse, self._with_nodes(spare), steps, self._cluster.fail_on))
            if not rehearsal.harms:
                plan = replace(plan, spare=self._spare_frame(spare), orders=rehearsal.orders)
                break
            wanted = self._suiting(harm.node for harm in rehearsal.harms if harm.lacks_room)
            added = self._allowed(wanted * 2**failures, spare)[: 2**failures]
            if not added:
                break
            spare += added
        harm = rehearsal.harms[0].text if rehearsal.harms else ""
        return replace(plan, harm=harm, interrupted=self._effort.interrupted)

    def _find_successors(self) -> dict[str, str]:
        cluster = self._cluster
        rows = cluster.relocating
        resources = [cluster.nodes.schema.index(CPU), cluster.nodes.schema.index(MEMORY)]
        requests = cluster.state.pod_request[rows][:, resources]
        sizes = (requests / np.maximum(requests.sum(axis=0), 1)).max(axis=1)
        destinations = dict(zip(self._plan.moves["pod"], self._plan.moves["to_node"], strict=True))
        successors: dict[str, str] = {}
        for row in rows[np.argsort(-sizes, kind="stable")].tolist():
            pod = cluster.pods[row]
            if pod.name in destinations:
                successors.setdefault(pod.node, destinations[pod.name])
        return successors

    def _pods_to_move_by_hand(self) -> list[str]:
        cluster = self._cluster
        replaced = set(self._plan.replaced)
        rows = cluster.relocating[[cluster.pods[row].node in replaced for row in cluster.relocating.tolist()]]
        owners = cluster.state.pod_owner[rows]
        is_listed = np.isin(rows, [item.pod for item in cluster.blockers if item.cause in _BY_HAND])
        is_listed |= np.isin(owners, owners[cluster.beyond_retries(rows)])
        return [cluster.pods[row].name for row in rows[is_listed].tolist()]

    def _estimated_spare(self, order: list[str]) -> list[str]:
        """Return spare nodes with which no pod fails in the estimate, or none if that cannot be reached."""
        is_small = len(self._plan.moves) <= _FEW_PODS
        kinds = self._kinds if is_small else self._new_nodes
        first = {new.model: name for name, new in kinds.items()}
        counts = Counter(new.model for new in kinds.values())
        candidates = [first[model] for model, count in counts.items() for _ in range(_CANDIDATES + count // 2)]
        cluster = Settled(self._with_nodes(candidates), allow=self._cluster.allow)
        row_of = cluster.nodes.names.row
        nodes = np.array([row_of(name) for name in order], dtype=np.int64)
        rows = cluster.relocating[np.isin(cluster.state.pod_node[cluster.relocating], nodes)]
        home = cluster.state.pod_node[rows].astype(np.int64)
        problem = read_problem(cluster.policy, cluster.without(rows), cluster.state.pod_columns(rows), home)
        no_headroom = np.zeros((2, len(cluster.nodes)), dtype=np.int64)
        estimate = DrainEstimate(cluster, problem, rows[problem.order], no_headroom, self._effort.seed)
        unused: defaultdict[str, list[int]] = defaultdict(list)
        for name, original in zip(self._spare_names(candidates), candidates, strict=True):
            unused[self._kinds[original].model].append(row_of(name))
            estimate.set_open(row_of(name), is_open=False)
        opened: dict[int, str] = {}
        for count in shuffle_counts(len(rows)):
            orders = estimate.with_shuffled(estimate.simulated, count, by_node=True)
            while (blame := estimate.blame(nodes, orders)).any():
                crowded = [order[index] for index in np.argsort(-blame, kind="stable")[: np.count_nonzero(blame)]]
                wanted = [*self._suiting(crowded), *first.values()]
                available = [name for name in wanted if unused[self._kinds[name].model]]
                # The blame of one order is in units of about half a node.
                added = self._allowed(available, list(opened.values()))[: max(1, int(blame.sum() / (count + 1) / 2))]
                if is_small:
                    options = [name for name in dict.fromkeys(available) if self._allowed([name], opened.values())]
                    candidate_rows = {name: unused[self._kinds[name].model][-1] for name in options}
                    added = self._best_value(estimate, nodes, orders, candidate_rows) or added
                if not added:
                    return []
                for name in added:
                    if left := unused[self._kinds[name].model]:
                        opened[left[-1]] = name
                        estimate.set_open(left.pop(), is_open=True)
        if len(opened) <= _MAX_PRUNED:
            prices = self._table["price_per_hour"]
            for node in sorted(opened, key=lambda node: -prices[opened[node]]):
                estimate.set_open(node, is_open=False)
                if estimate.fails(nodes, orders):
                    estimate.set_open(node, is_open=True)
                else:
                    del opened[node]
        return list(opened.values())

    def _best_value(
        self, estimate: DrainEstimate, nodes: Ints, orders: Orders, options: Mapping[str, int]
    ) -> list[str]:
        """Return the one of some closed nodes, by name, that removes the most blame for its price, if any does."""
        before = estimate.blame(nodes, orders).sum()
        values = {}
        for name, row in options.items():
            estimate.set_open(row, is_open=True)
            gain = before - estimate.blame(nodes, orders).sum()
            estimate.set_open(row, is_open=False)
            if gain > 0:
                values[name] = gain / (self._table["price_per_hour"][name] + TOLERANCE)
        return sorted(values, key=values.__getitem__, reverse=True)[:1]

    def _suiting(self, old_nodes: Iterable[str]) -> list[str]:
        """Return for each old node a node of the plan that suits its largest pod."""
        return [self._successors[node] for node in old_nodes if node in self._successors]

    def _allowed(self, wanted: Iterable[str], spare: Iterable[str]) -> list[str]:
        """Return the wanted spare nodes that the limits of the catalog allow besides `spare`."""
        used = Counter(self._kinds[name].instance_type for name in spare)
        allowed = []
        for name in wanted:
            new = self._kinds[name]
            if used[new.instance_type] < new.allowance:
                used[new.instance_type] += 1
                allowed.append(name)
        return allowed

    def _spare_names(self, spare: Sequence[str]) -> list[str]:
        return [f"new-node-{len(self._new_nodes) + number}" for number in range(len(spare))]

    def _spare_frame(self, spare: list[str]) -> pd.DataFrame:
        frame = self._table.loc[spare].reset_index()
        return frame.assign(node=np.array(self._spare_names(spare), dtype=object))

    def _with_nodes(self, spare: Sequence[str]) -> Baseline:
        """Return the cluster with the nodes of the plan, and with these spare nodes."""
        baseline = self._cluster.baseline
        objects = []
        names = [*self._new_nodes, *self._spare_names(spare)]
        for name, original in zip(names, [*self._new_nodes, *spare], strict=True):
            model = self._models.get("Node", self._kinds[original].model)
            assert model is not None
            objects += [node_copy(model, name), *(attached_copy(item, name) for item in self._attached[model.name])]
        dump = baseline.dump.copy()
        dump.add_source(objects)
        adoption = adopt_without_autoscalers(dump, baseline.adoption)
        return replace(baseline, dump=dump, adoption=adoption, steady_states={})

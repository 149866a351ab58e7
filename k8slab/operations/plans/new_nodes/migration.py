"""Verify the drain that moves all pods to the cheapest nodes, and add the spare nodes that it needs.

The scheduler spreads pods, so it needs more room than the chosen destinations of that plan.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

import numpy as np
import pandas as pd

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.operations.plans.answers import CheapestNodesPlan
from k8slab.operations.plans.answers.cheapest import migration_steps
from k8slab.operations.plans.commands.rehearsal import rehearse
from k8slab.operations.plans.commands.simulated_cluster import Harm
from k8slab.operations.plans.cron_jobs import CronJobs
from k8slab.operations.plans.effort import Effort
from k8slab.operations.plans.new_nodes.after_migration import described
from k8slab.operations.plans.new_nodes.cron_job_nodes import CronJobRoom, Simulated
from k8slab.operations.plans.new_nodes.matching_nodes import substitutes
from k8slab.operations.plans.new_nodes.spare_nodes import NodeKind, SpareSearch, within_limits
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.sizing.trial import Trial
from k8slab.operations.removal.drain_blockers import BlockCause
from k8slab.operations.what_if.baseline import Baseline, adopt_for_steady_state
from k8slab.operations.what_if.new_nodes import attached_copy, attached_objects, node_copy
from k8slab.operations.what_if.steady_state import SteadyState

# A drain waits for these pods forever, refuses them, or makes their Job fail.
_BY_HAND: Final = (
    BlockCause.BUDGET_EXHAUSTED,
    BlockCause.SEVERAL_BUDGETS,
    BlockCause.NO_CONTROLLER,
    BlockCause.JOB_FAILS,
)
# The estimate chooses among this many spare nodes of each kind, and one more for every two that the plan has.
_CANDIDATES: Final = 3
# Each failed simulation adds twice as many spare nodes as the last.
_MAX_SIMULATIONS: Final = 6
# A replay may add this many nodes for each one of the plan, and a few more.
_GROWTH: Final = 4


class Migration:
    """The drain of the nodes that a plan replaces.

    models : the dump that has the model of each new node
    kinds  : by name, the nodes of the plan, and further kinds for spare nodes
    table  : the same, with the columns of `plan.nodes`
    reusable : by name, the current nodes that may stay in place of a spare node, the preferred ones first
    """

    def __init__(
        self,
        cluster: Settled,
        plan: CheapestNodesPlan,
        models: Dump,
        kinds: Mapping[str, NodeKind],
        table: pd.DataFrame,
        effort: Effort,
        reusable: Mapping[str, NodeKind] | None = None,
    ) -> None:
        self._reusable = {name: kind for name, kind in (reusable or {}).items() if name not in kinds}
        self._cluster = cluster
        self._plan = plan
        self._models = models
        self._kinds = list(kinds.values())
        self._table = table
        self._new_nodes = {name: kinds[name] for name in plan.nodes["node"]}
        self._effort = effort
        self._attached = {kind: attached_objects(models, kind.model) for kind in set(self._kinds)}
        # By old node, the kind of spare node to add if its pods lack room.
        self._suitable = self._kinds_by_old_node()

    def confirmed(
        self, room: CronJobRoom, by_number: Mapping[int, NodeKind], trial: Trial | None = None
    ) -> CheapestNodesPlan:
        """Return the plan with the spare nodes that its commands need, or with the harm that they do in any case.

        A spare node is a new node beyond those of the plan. Spare nodes come from four steps in turn: an estimate,
        the replay of the usage, simulations of the commands in which pods lack room, and the needs of CronJobs.

        room      : finds the spare nodes that the runs of CronJobs need
        by_number : the kind of node for each number by which `room` refers to a kind
        trial     : replays the usage with the new requests, if there is such a replay
        """
        if self._plan._left_behind or self._plan.keeps_current:
            return self._plan
        # The nodes with the largest pods are drained first, and the nodes without a pod to move last.
        order = [name for name in dict.fromkeys([*self._suitable, *self._plan.replaced]) if name not in self._new_nodes]
        plan = replace(self._plan, drain_order=order, by_hand=self._pods_to_move_by_hand())
        spare: list[NodeKind] = []
        with self._effort.interruptible():
            spare = self._estimated_spare(order)
        if trial is not None:
            more = self._effort.verify(partial(self._needed_in_replay, trial, order, spare))
            replayed = trial.result(len(more))
            plan = replace(plan, replayed=replayed)
            if not replayed.harm:
                spare += more
        plan = self._rehearsed(plan, spare, room, by_number)
        return replace(plan, interrupted=self._effort.interrupted)

    def _rehearsed(
        self, plan: CheapestNodesPlan, spare: list[NodeKind], room: CronJobRoom, by_number: Mapping[int, NodeKind]
    ) -> CheapestNodesPlan:
        """Simulate the commands with ever more spare nodes until they do no harm, or else report the last harm."""
        simulate = partial(self._simulate, plan, room.cron_jobs)
        for failures in range(_MAX_SIMULATIONS):
            simulated = simulate(spare)
            harms = simulated.rehearsal.harms
            if not harms:
                # The drain works. Last, add the nodes that the CronJobs need.
                for_cron_jobs = room.spare_nodes(spare, simulated, by_number, simulate)
                spare += for_cron_jobs.nodes
                plan = replace(self._with_spare(plan, spare), orders=for_cron_jobs.rehearsal.orders)
                plan = described(plan, self._cluster, self._with_nodes(spare, reuses=True), for_cron_jobs.rehearsal)
                notices = (*plan.notices, *for_cron_jobs.notices)
                return replace(plan, notices=notices, given_up=(*plan.given_up, *for_cron_jobs.given_up), harm="")
            added = self._nodes_against(harms, spare, count=2**failures)
            if not added:
                break
            spare += added
        return replace(plan, harm=harms[0].text)

    def _nodes_against(self, harms: Sequence[Harm], spare: list[NodeKind], count: int) -> list[NodeKind]:
        """Return up to `count` further spare nodes that suit the old nodes whose pods have lacked room."""
        crowded = [harm.node for harm in harms if harm.lacks_room]
        wanted = [self._suitable[node] for node in crowded if node in self._suitable]
        # The list is repeated so that even one crowded node can ask for `count` nodes.
        return within_limits(wanted * count, spare)[:count]

    def _simulate(self, plan: CheapestNodesPlan, cron_jobs: CronJobs, spare: list[NodeKind]) -> Simulated:
        """Simulate the commands with some spare nodes."""
        missing: Counter[str] = Counter()

        def note_missing(end: SteadyState) -> list[Harm]:
            # Several orders of placement are simulated. Raise each CronJob's count to the highest of any order.
            increase = cron_jobs.missing_at(end) - missing
            missing.update(increase)
            return []

        plan = self._with_spare(plan, spare)
        steps = migration_steps(plan.drain_order, plan.nodes_of_manual_moves)
        run = partial(rehearse, self._with_nodes(spare, reuses=True), steps, self._cluster.fail_on, note_missing)
        return Simulated(self._effort.verify(run), missing)

    def _needed_in_replay(self, trial: Trial, order: list[str], spare: list[NodeKind]) -> list[NodeKind]:
        """Return the further spare nodes that the replay of the new requests needs, the cheapest kinds first.

        `Trial` can only choose which removed nodes must stay. So the cluster gets all candidates, and the trial treats
        the further candidates as optional nodes that are removed together with the old nodes in `order`.
        """
        counts = Counter(self._kinds)
        wanted = [kind for kind, count in counts.items() for _ in range(_CANDIDATES + _GROWTH * count)]
        further = within_limits(sorted(wanted, key=lambda kind: kind.price_per_hour), spare)
        candidates = [*spare, *further]
        kind_by_name = self._named(candidates)
        further_names = list(kind_by_name)[len(spare) :]
        cluster = Settled(self._with_nodes(candidates), allow=self._cluster.allow)
        needed_names = trial.needed_nodes(cluster, [*further_names, *order], further_names)
        return [kind_by_name[name] for name in needed_names]

    def _kinds_by_old_node(self) -> dict[str, NodeKind]:
        """Return the kind of node that gets each node's largest pod. The nodes with the largest pods come first."""
        cluster = self._cluster
        rows = cluster.relocating
        resources = [cluster.nodes.schema.index(CPU), cluster.nodes.schema.index(MEMORY)]
        requests = cluster.state.pod_request[rows][:, resources]
        sizes = (requests / np.maximum(requests.sum(axis=0), 1)).max(axis=1)
        destinations = dict(zip(self._plan.moves["pod"], self._plan.moves["to_node"], strict=True))
        kinds: dict[str, NodeKind] = {}
        for row in rows[np.argsort(-sizes, kind="stable")].tolist():
            pod = cluster.pods[row]
            if pod.name in destinations:
                kinds.setdefault(pod.node, self._new_nodes[destinations[pod.name]])
        return kinds

    def _pods_to_move_by_hand(self) -> list[str]:
        cluster = self._cluster
        replaced = set(self._plan.replaced)
        rows = cluster.relocating[[cluster.pods[row].node in replaced for row in cluster.relocating.tolist()]]
        owners = cluster.state.pod_owner[rows]
        is_listed = np.isin(rows, [item.pod for item in cluster.blockers if item.cause in _BY_HAND])
        is_listed |= np.isin(owners, owners[cluster.beyond_retries(rows)])
        return [cluster.pods[row].name for row in rows[is_listed].tolist()]

    def _estimated_spare(self, order: list[str]) -> list[NodeKind]:
        counts = Counter(self._kinds)
        kinds = [kind for kind, count in counts.items() for _ in range(_CANDIDATES + count // 2)]
        cluster = Settled(self._with_nodes(kinds), allow=self._cluster.allow)
        return SpareSearch(cluster, order, self._named(kinds), self._suitable, self._effort.seed).run()

    def _named(self, spare: Sequence[NodeKind]) -> dict[str, NodeKind]:
        return {f"new-node-{number}": kind for number, kind in enumerate(spare, start=len(self._new_nodes))}

    def _substitutes(self, spare: Sequence[NodeKind]) -> dict[str, str]:
        """Return, by the name of a spare node, the current node of its kind that stays in its place."""
        return substitutes(self._reusable, self._named(spare), self._plan.moves[:0], exact=False)

    def _with_spare(self, plan: CheapestNodesPlan, spare: Sequence[NodeKind]) -> CheapestNodesPlan:
        frame = self._table.iloc[[self._kinds.index(kind) for kind in spare]].reset_index(drop=True)
        frame["node"] = np.array(list(self._named(spare)), dtype=object)
        return replace(plan, spare=frame)._keeping(self._substitutes(spare))

    def _with_nodes(self, spare: Sequence[NodeKind], *, reuses: bool = False) -> Baseline:
        """Return the cluster with the nodes of the plan and these spare nodes, or with `reuses` their substitutes."""
        existing = {*(self._plan.remaining or ()), *(self._substitutes(spare) if reuses else ())}
        baseline = self._cluster.baseline
        objects = []
        for name, kind in {**self._new_nodes, **self._named(spare)}.items():
            if name in existing:
                continue
            model = self._models.get("Node", kind.model)
            assert model is not None
            objects += [node_copy(model, name), *(attached_copy(item, name) for item in self._attached[kind])]
        dump = baseline.dump.copy()
        if objects:
            dump.add_source(objects)
        adoption = adopt_for_steady_state(dump, baseline.adoption)
        return replace(baseline, dump=dump, adoption=adoption, steady_states={})

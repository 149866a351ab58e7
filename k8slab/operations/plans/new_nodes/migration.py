"""Checks that a cluster can be drained onto the nodes of a cheapest-nodes plan, and adds the spare nodes for that.

The plan names the cheapest new nodes that hold all pods, if each pod goes exactly where the plan's search has put it.
But in a real drain the scheduler chooses the nodes, and it spreads pods, so it needs more room. A spare node is a new
node beyond those of the plan. This module finds enough of them for a simulation of the plan's commands to do no harm,
such as leaving a pod pending.

A `NodeKind` is a kind of node that can be bought. A new node is simulated as a copy of its kind's model, which is a
Node object in a dump of the cluster. A list of spare nodes has the kind of each.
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
from k8slab.operations.plans.new_nodes.after_migration import with_drain_results
from k8slab.operations.plans.new_nodes.cron_job_nodes import CronJobRoom, NodesForRuns, Simulated
from k8slab.operations.plans.new_nodes.matching_nodes import substitutes
from k8slab.operations.plans.new_nodes.spare_nodes import NodeKind, SpareSearch, within_limits
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.sizing.trial import Trial
from k8slab.operations.removal.drain_blockers import BlockCause
from k8slab.operations.what_if.baseline import Baseline, adopt_for_steady_state
from k8slab.operations.what_if.new_nodes import attached_copy, attached_objects, node_copy
from k8slab.operations.what_if.steady_state import SteadyState

# The user must move these pods by hand: a drain waits for them forever, refuses them, or makes their Job fail.
_MANUAL_MOVE_CAUSES: Final = (
    BlockCause.BUDGET_EXHAUSTED,
    BlockCause.SEVERAL_BUDGETS,
    BlockCause.NO_CONTROLLER,
    BlockCause.JOB_FAILS,
)
# At least this many candidates for spare nodes are offered of each kind, and more if the plan has many of that kind.
_MIN_CANDIDATES: Final = 3
# The commands are simulated at most this often. Each failure adds twice as many spare nodes as the one before.
_MAX_SIMULATIONS: Final = 6
# A replay of the usage gets this many further candidates for each node of the plan.
_REPLAY_CANDIDATES_PER_NODE: Final = 4


class Migration:
    """The drain of the old nodes that a plan replaces.

    cluster  : the current cluster, after its simulation has come to rest
    plan     : the plan without spare nodes
    models   : a dump that has the model of each kind
    kinds    : by node name, the kind of each node of the plan, followed by further kinds that spare nodes may have
    table    : a row for each entry of `kinds`, with the columns of `plan.nodes`
    effort   : the seed of the search, and its response to Ctrl-C. The first Ctrl-C leaves an `interruptible` block, but
               `verify` runs its function again, because no plan may be offered without its simulations
    reusable : by name, the old nodes that may stay in place of a spare node of their kind, the preferred ones first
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
        self._planned_nodes = {name: kinds[name] for name in plan.nodes["node"]}
        self._effort = effort
        # By kind, the objects that belong to its model and are copied with it, such as its CSINode.
        self._attached_objects = {kind: attached_objects(models, kind.model) for kind in set(self._kinds)}
        # By old node, the kind of spare node to add if its pods lack room.
        self._kind_for_old_node = self._kinds_by_old_node()

    def add_spare_nodes(
        self, cron_job_room: CronJobRoom, kind_by_index: Mapping[int, NodeKind], replay: Trial | None = None
    ) -> CheapestNodesPlan:
        """Return the plan with the spare nodes that its commands need, or with the harm that they do in any case.

        cron_job_room : finds the spare nodes that leave room for the next runs of the CronJobs
        kind_by_index : the kind for each index by which `cron_job_room` refers to one
        replay        : given if the plan also changes the pods' requests to fit their usage. It simulates that usage
                        over time, during which autoscalers can add replicas
        """
        # There is nothing to drain if the plan finds no node for some running pod, or keeps the current nodes.
        if self._plan._left_behind or self._plan.keeps_current:
            return self._plan
        # The nodes with the largest pods are drained first, and the nodes without a pod to move last.
        old_nodes = dict.fromkeys([*self._kind_for_old_node, *self._plan.replaced])
        drain_order = [name for name in old_nodes if name not in self._planned_nodes]
        plan = replace(self._plan, drain_order=drain_order, by_hand=self._pods_to_move_by_hand())

        # 1. Estimate the spare nodes quickly. If the user interrupts this, the simulations start without any.
        spare_nodes: list[NodeKind] = []
        with self._effort.interruptible():
            spare_nodes = self._estimate_spare_nodes(drain_order)

        # 2. Add the nodes for the replicas that autoscalers create under the new requests.
        if replay is not None:
            extra_nodes = self._effort.verify(partial(self._nodes_needed_by_replay, replay, drain_order, spare_nodes))
            replay_result = replay.result(kept_nodes=len(extra_nodes))  # It reports that number to the user.
            plan = replace(plan, replayed=replay_result)
            # With harm, even all candidates were not enough, so buying them would not help.
            if not replay_result.harm:
                spare_nodes = [*spare_nodes, *extra_nodes]

        # 3. Simulate the commands, and add nodes while pods lack room.
        plan = self._add_nodes_until_drain_succeeds(plan, spare_nodes, cron_job_room, kind_by_index)
        return replace(plan, interrupted=self._effort.interrupted)

    def _add_nodes_until_drain_succeeds(
        self,
        plan: CheapestNodesPlan,
        spare_nodes: list[NodeKind],
        cron_job_room: CronJobRoom,
        kind_by_index: Mapping[int, NodeKind],
    ) -> CheapestNodesPlan:
        """Simulate the commands with ever more spare nodes until they do no harm, and return the finished plan.

        If more nodes cannot help, return the plan without spare nodes, and with the first harm of the last simulation.
        """
        simulate = partial(self._simulate_commands, plan, cron_job_room.cron_jobs)
        for failure_count in range(_MAX_SIMULATIONS):
            outcome = simulate(spare_nodes)
            harms = outcome.rehearsal.harms
            if not harms:
                # The drain works. A CronJob that does not run now may still have lost its room, and need more nodes.
                for_cron_jobs = cron_job_room.spare_nodes(spare_nodes, outcome, kind_by_index, simulate)
                return self._finished_plan(plan, [*spare_nodes, *for_cron_jobs.nodes], for_cron_jobs)
            extra_nodes = self._nodes_to_relieve(harms, spare_nodes, count=2**failure_count)
            if not extra_nodes:
                break
            spare_nodes = [*spare_nodes, *extra_nodes]
        return replace(plan, harm=harms[0].text)

    def _finished_plan(
        self, plan: CheapestNodesPlan, spare_nodes: list[NodeKind], for_cron_jobs: NodesForRuns
    ) -> CheapestNodesPlan:
        """Return the plan with all its spare nodes, and with what the successful simulation has shown."""
        rehearsal = for_cron_jobs.rehearsal  # the simulation with exactly these nodes
        plan = self._plan_with(plan, spare_nodes)
        plan = replace(plan, orders=rehearsal.orders)  # the number of orders of events that were simulated
        enlarged_cluster = self._cluster_with(spare_nodes, reuses_old_nodes=True)
        plan = with_drain_results(plan, self._cluster, enlarged_cluster, rehearsal)
        return replace(
            plan,
            notices=(*plan.notices, *for_cron_jobs.notices),
            given_up=(*plan.given_up, *for_cron_jobs.given_up),  # what the cluster loses, such as room for a CronJob
            harm="",  # none
        )

    def _nodes_to_relieve(self, harms: Sequence[Harm], spare_nodes: list[NodeKind], count: int) -> list[NodeKind]:
        """Return up to `count` further spare nodes that suit the old nodes whose pods have lacked room."""
        crowded_nodes = [harm.node for harm in harms if harm.lacks_room]
        wanted = [self._kind_for_old_node[node] for node in crowded_nodes if node in self._kind_for_old_node]
        # The list is repeated so that even one crowded node can ask for `count` nodes. The catalog limits each type.
        return within_limits(wanted * count, spare_nodes)[:count]

    def _simulate_commands(
        self, plan: CheapestNodesPlan, cron_jobs: CronJobs, spare_nodes: list[NodeKind]
    ) -> Simulated:
        """Simulate the drain with some spare nodes. Also count, by CronJob, the pods that would then lack room."""
        missing_pods: Counter[str] = Counter()

        def count_missing_pods(end: SteadyState) -> list[Harm]:
            # `rehearse` simulates several orders of events, and asks this function for harm at the end of each. A
            # CronJob without room is no harm, so only keep each CronJob's highest count.
            increase = cron_jobs.missing_at(end) - missing_pods
            missing_pods.update(increase)
            return []

        plan = self._plan_with(plan, spare_nodes)
        steps = migration_steps(plan.drain_order, plan.nodes_of_manual_moves)
        enlarged_cluster = self._cluster_with(spare_nodes, reuses_old_nodes=True)
        # `fail_on` has the kinds of findings that count as harm.
        run = partial(rehearse, enlarged_cluster, steps, fail_on=self._cluster.fail_on, check=count_missing_pods)
        return Simulated(self._effort.verify(run), missing_pods)

    def _nodes_needed_by_replay(
        self, replay: Trial, drain_order: list[str], spare_nodes: list[NodeKind]
    ) -> list[NodeKind]:
        """Return the further spare nodes that the replay of the usage needs, the cheapest kinds first.

        A replay cannot add nodes. It can only choose which of the nodes to remove must stay. So the cluster gets all
        candidates, and the replay is told to remove them together with the old nodes, but may keep them.
        """
        wanted = []
        for kind, count in Counter(self._kinds).items():
            wanted += [kind] * (_MIN_CANDIDATES + _REPLAY_CANDIDATES_PER_NODE * count)
        candidates = within_limits(sorted(wanted, key=lambda kind: kind.price_per_hour), spare_nodes)
        added_nodes = [*spare_nodes, *candidates]
        kind_by_name = self._name_spare_nodes(added_nodes)
        candidate_names = list(kind_by_name)[len(spare_nodes) :]
        needed_names = replay.needed_nodes(
            self._settled_with(added_nodes), gone=[*candidate_names, *drain_order], optional=candidate_names
        )
        return [kind_by_name[name] for name in needed_names]

    def _kinds_by_old_node(self) -> dict[str, NodeKind]:
        """Return the kind of node that gets each old node's largest pod. The nodes with the largest pods come first."""
        cluster = self._cluster
        rows = cluster.relocating  # the running pods, apart from DaemonSet and static pods
        resources = [cluster.nodes.schema.index(CPU), cluster.nodes.schema.index(MEMORY)]
        requests = cluster.state.pod_request[rows][:, resources]
        # A pod's size is its share of all pods' CPU or memory, whichever is larger.
        sizes = (requests / np.maximum(requests.sum(axis=0), 1)).max(axis=1)
        destinations = dict(zip(self._plan.moves["pod"], self._plan.moves["to_node"], strict=True))
        kinds: dict[str, NodeKind] = {}
        for row in rows[np.argsort(-sizes, kind="stable")].tolist():
            pod = cluster.pods[row]
            if pod.name in destinations:
                kinds.setdefault(pod.node, self._planned_nodes[destinations[pod.name]])
        return kinds

    def _pods_to_move_by_hand(self) -> list[str]:
        """Return the names of the pods on replaced nodes that a drain cannot move without harm."""
        cluster = self._cluster
        replaced_nodes = set(self._plan.replaced)
        is_on_replaced_node = [cluster.pods[row].node in replaced_nodes for row in cluster.relocating.tolist()]
        rows = cluster.relocating[is_on_replaced_node]
        blocking_rows = [blocker.pod for blocker in cluster.blockers if blocker.cause in _MANUAL_MOVE_CAUSES]
        # Evictions count toward a Job's backoffLimit. If they would exceed it together, all pods of the Job are listed.
        owners = cluster.state.pod_owner[rows]
        failing_jobs = owners[cluster.beyond_retries(rows)]
        is_manual = np.isin(rows, blocking_rows) | np.isin(owners, failing_jobs)
        return [cluster.pods[row].name for row in rows[is_manual].tolist()]

    def _estimate_spare_nodes(self, drain_order: list[str]) -> list[NodeKind]:
        """Let `SpareSearch` choose spare nodes among some candidates, which is much faster than a simulation."""
        candidates = []
        for kind, count in Counter(self._kinds).items():
            candidates += [kind] * (_MIN_CANDIDATES + count // 2)
        search = SpareSearch(
            self._settled_with(candidates),
            drain_order,
            candidates=self._name_spare_nodes(candidates),
            suitable=self._kind_for_old_node,
            seed=self._effort.seed,
        )
        return search.run()

    def _name_spare_nodes(self, spare_nodes: Sequence[NodeKind]) -> dict[str, NodeKind]:
        """Return the kinds by node name. The numbers in the names continue those of the plan's nodes."""
        return {f"new-node-{number}": kind for number, kind in enumerate(spare_nodes, start=len(self._planned_nodes))}

    def _substitutes(self, spare_nodes: Sequence[NodeKind]) -> dict[str, str]:
        """Return, by the name of a spare node, the old node of its kind that stays in its place."""
        # The plan moves no pod to a spare node, so only the kinds must match.
        no_moves = self._plan.moves[:0]
        return substitutes(self._reusable, self._name_spare_nodes(spare_nodes), no_moves, exact=False)

    def _plan_with(self, plan: CheapestNodesPlan, spare_nodes: Sequence[NodeKind]) -> CheapestNodesPlan:
        """Return the plan with a table of these spare nodes. Where an old node can stay instead, it is not drained."""
        spare_table = self._table.iloc[[self._kinds.index(kind) for kind in spare_nodes]].reset_index(drop=True)
        spare_table["node"] = np.array(list(self._name_spare_nodes(spare_nodes)), dtype=object)
        return replace(plan, spare=spare_table)._keeping(self._substitutes(spare_nodes))

    def _settled_with(self, spare_nodes: Sequence[NodeKind]) -> Settled:
        """Return the enlarged cluster at rest. `allow` passes on the restrictions that the user has lifted."""
        return Settled(self._cluster_with(spare_nodes), allow=self._cluster.allow)

    def _cluster_with(self, spare_nodes: Sequence[NodeKind], *, reuses_old_nodes: bool = False) -> Baseline:
        """Return the inputs of a simulation of the current cluster plus the plan's nodes and these spare nodes.

        reuses_old_nodes : whether to leave out the spare nodes in whose place an old node stays
        """
        needs_no_copy = set(self._plan.remaining or ())  # the old nodes that the plan itself keeps
        if reuses_old_nodes:
            needs_no_copy.update(self._substitutes(spare_nodes))
        new_objects = []
        for name, kind in (self._planned_nodes | self._name_spare_nodes(spare_nodes)).items():
            if name in needs_no_copy:
                continue
            model = self._models.get("Node", kind.model)
            assert model is not None
            new_objects.append(node_copy(model, name))
            new_objects += [attached_copy(item, name) for item in self._attached_objects[kind]]
        baseline = self._cluster.baseline
        dump = baseline.dump.copy()
        if new_objects:
            dump.add_source(new_objects)
        # Derive the simulation's inputs from the new dump, and drop the cached results of the old one.
        adoption = adopt_for_steady_state(dump, baseline.adoption)
        return replace(baseline, dump=dump, adoption=adoption, steady_states={})

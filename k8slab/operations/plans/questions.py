"""The questions of `ClusterWhatIf` whose answer is a plan. The searches are imported on first use."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from os import PathLike
from typing import Any, Final, Literal

from k8slab._collector import infrequent_gc
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.sources import Source
from k8slab.errors import InputError, UnknownName
from k8slab.operations.plans.allowances import MOVES, NEW_NODES, as_allowed
from k8slab.operations.plans.answers import CheapestNodesPlan, ConsolidationPlan, Plan, RoomPlan
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.sizing.rule import ByResource, Floor, SizingRule
from k8slab.operations.what_if.baseline import Baseline
from k8slab.operations.what_if.change import Names
from k8slab.simulation.adoption.node_autoscalers.group_members import group_name
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue, as_catalogue
from k8slab.validation import check_integer, check_number
lazy from k8slab.operations.plans.consolidation import consolidate
lazy from k8slab.operations.plans.effort import Effort
lazy from k8slab.operations.plans.make_room import make_room
lazy from k8slab.operations.plans.new_nodes.left_out import plan_usual_types
lazy from k8slab.operations.plans.new_nodes.node_search import Survive
lazy from k8slab.operations.plans.reserves import Reserves
lazy from k8slab.operations.plans.sizing.question import plan_with_requests
lazy from k8slab.operations.plans.sizing.trial import Trial
lazy from k8slab.operations.plans.stranded import as_accepted, with_accepted
lazy from k8slab.simulation.workloads.usage_input import UsageLike

type Requests = UsageLike | Mapping[str, Any]
Catalogue = InstanceCatalogue | str | PathLike[str]

_GROUP_WORDS: Final = ("pool", "nodepool", "node-pool", "nodegroup", "node-group")


def _check_reserves(headroom: float, survive: str | None) -> None:
    if check_number(headroom, "headroom", 0) >= 1:
        raise InputError(f"headroom={headroom!r}; expected a share below 1, such as 0.2 for 20%")
    if survive not in (None, "node", "zone"):
        raise UnknownName("value of survive", str(survive), ["node", "zone"])


def _group_names(dump: Dump) -> dict[str, str]:
    """Return the node group of each node that has one. Without a provider's label, a label such as pool names it."""
    names = {}
    for node in dump.of("Node"):
        own = [value for key, value in node.labels.items() if key.rpartition("/")[2] in _GROUP_WORDS]
        if name := group_name(node) or next(iter(own), ""):
            names[node.name] = name
    return names


class PlanQuestions(ABC):
    """The base class of `ClusterWhatIf` that searches for changes."""

    def consolidate(
        self,
        catalogue: Catalogue | None = None,
        *,
        requests: Requests | None = None,
        move_local_data: bool = False,
        effort: float = 1.0,
        headroom: float = 0.0,
        survive: Literal["node", "zone"] | None = None,
        allow: Names = (),
        percentile: ByResource = 100,
        margin: ByResource = 0.0,
        floor: Floor | None = None,
        accept: Names = (),
        exclude: Names = (),
    ) -> ConsolidationPlan:
        """Find the most nodes, or with prices the most cost, that can go while the pods of the other nodes stay.

        A node stays if a pod on it may not move, by the rules of `removable_nodes`. Pods are evicted one after
        another, so a disruption budget keeps a node only if it allows no disruption. Among drains that save the same,
        the plan prefers the fewest outages, then the fewest restarted Jobs, and then the fewest evicted pods.

        The plan keeps room for the next run of each CronJob, one CronJob at a time: for all its parallel pods, or for
        one if they do not all fit now. If the dump lacks a CronJob, its latest Job stands for it. A suspended CronJob
        keeps no node, and `given_up` names it if it loses its room.

        Parameters
        ----------
        catalogue : InstanceCatalogue or path, optional
            The price of each instance type in use. By default, every node counts the same. A spot node without a spot
            price counts as on-demand in the search, and the saving from its removal is unknown. A node whose type
            has no price stays.
        requests : "vpa", RecordedUsage, path, pandas.DataFrame or another `usage` of a `Simulation`, optional
            Other requests for the pods: the recommendations of the dump's VerticalPodAutoscalers, or the usage to
            derive them from. A table has the columns workload or pod, cpu and memory, and optionally time, namespace
            and container. The plan keeps the nodes that the dump's HPAs then need. Usage over time is replayed, and the
            plan is not `ok` if the new requests add a wait, an eviction or an OOM kill.
        move_local_data : bool, default False
            Whether pods with emptyDir or hostPath volumes may move, and lose that data.
        effort : float, default 1.0
            Multiplies the length of the search. Ctrl-C ends it early, with the best plan so far.
        headroom : float, default 0.0
            The share of allocatable CPU and memory that stays free on each node that gets pods, and on all worker
            nodes together, from 0 to below 1.
        survive : {"node", "zone"}, optional
            Require that the pods of any one remaining node, or of any one zone, fit on the other nodes.
        allow : str or sequence of str, optional
            The moves to allow: to an "other-architecture" or "other-os" than the pod runs on, or to a "virtual-node".
        percentile : float or mapping, default 100
            The percentile of a container's samples, from all pods of its workload, that becomes its request. A mapping
            such as ``{"cpu": 95}`` sets it for one resource.
        margin : float or mapping, default 0.0
            The share that is added to that usage, such as 0.15 or ``{"memory": 0.15}``.
        floor : mapping, optional
            The smallest new request of a container, such as ``{"cpu": "10m", "memory": "64Mi"}``. A request stays at or
            below the container's limit.
        accept : str or sequence of str, default ()
            With `survive`, the pods that may be stranded, if a loss strands them without the plan too. Give
            "already-stranded" for all of them, or workloads or pods as NAMESPACE/NAME, KIND, KIND/NAME or
            KIND/NAMESPACE/NAME. A pod that only the plan strands is never accepted.
        exclude : str or sequence of str, default ()
            The workloads that keep their requests, as NAMESPACE/NAME or NAME. A ``*`` matches any text.

        Returns
        -------
        ConsolidationPlan
            The nodes that the commands drain, the best plan with chosen destinations, and a bound.

        Raises
        ------
        InputError
            If an argument is invalid, or `requests` applies to no workload.
        """
        _check_reserves(headroom, survive)
        accepted = as_accepted(accept, survive)
        prices = None if catalogue is None else as_catalogue(catalogue, "consolidate", self._baseline().dump)
        allowed = as_allowed(allow, MOVES)
        limits = self._effort(effort)

        def plan(baseline: Baseline, trial: Trial | None) -> ConsolidationPlan:
            cluster = Settled(baseline, move_local_data=move_local_data, allow=allowed)
            found = consolidate(cluster, prices, limits, Reserves(cluster, headroom, survive), trial)
            return with_accepted(found, cluster, accepted)

        return self._with_requests(plan, limits, requests, SizingRule.of(percentile, margin, floor), exclude)

    def cheapest_nodes(
        self,
        catalogue: Catalogue,
        *,
        headroom: float = 0.0,
        survive: Literal["node", "zone"] | None = None,
        requests: Requests | None = None,
        effort: float = 1.0,
        allow: Names = (),
        percentile: ByResource = 100,
        margin: ByResource = 0.0,
        floor: Floor | None = None,
        max_types: int | None = None,
        accept: Names = (),
        exclude: Names = (),
    ) -> CheapestNodesPlan:
        """Find the cheapest new nodes for all pods. Control-plane nodes stay, and so do nodes that already match.

        A new node has an instance type of the catalog, and the zone, pool labels, taints, architecture and capacity
        type of an existing node. It runs the DaemonSet pods that select it. The pods of on-demand nodes get room on
        on-demand nodes. As in Karpenter, a hard spread over hosts allows `maxSkew` pods on each new node. A type with
        devices goes only to pools that have such devices, and Mac types are never used.

        The answer is that of `consolidate` with the same limits if no cheaper nodes are found, unless the current
        nodes lack the headroom, do not survive the loss, leave a Pending pod that the new nodes hold, or fail the
        replay of `requests`. In both plans, a node with GPUs stays if the catalog lists its type without any, since
        they may cost extra. That does not apply to types of AWS and Azure.

        If a CronJob would lose the room for its next run (see `consolidate`), the plan adds spare nodes for it. If that
        fails, `given_up` names the CronJob.

        Parameters
        ----------
        catalogue : InstanceCatalogue or path
            The instance types, with their allocatable resources, prices and limits. A spot node has the spot price of
            its type and zone. A node whose type is not listed stays. If no current type is listed, all nodes are
            replaced, and the saving is unknown.
        headroom : float, default 0.0
            The share of each node's allocatable CPU and memory that stays free, from 0 to below 1.
        survive : {"node", "zone"}, optional
            Require that the pods of any one node, or of any one zone, fit on the other nodes.
        requests : "vpa", RecordedUsage, path, pandas.DataFrame or another `usage` of a `Simulation`, optional
            Other requests for the pods; see `consolidate`.
        effort : float, default 1.0
            Multiplies the length of the search. Ctrl-C ends it early, with the best plan so far.
        allow : str or sequence of str, optional
            The types to consider although the cluster has none like them: "burstable", "other-architecture", and
            "special" for those with accelerators, bare metal, HPC and earlier generations. With "other-architecture"
            or "other-os", pods may also move to such nodes.
        percentile, margin : float or mapping, default 100 and 0.0
            How usage becomes a request; see `consolidate`.
        floor : mapping, optional
            The smallest new requests; see `consolidate`.
        max_types : int, optional
            The most instance types for the new nodes of each existing node group or NodePool. Nodes that no label
            assigns to a group form one for each set of taints, selected labels and capacity type. A group gets more
            types, with a notice, only if no plan is found with fewer. The plan says what the limit costs.
        accept : str or sequence of str, default ()
            With `survive`, the pods that may be stranded; see `consolidate`.
        exclude : str or sequence of str, default ()
            The workloads that keep their requests; see `consolidate`.

        Returns
        -------
        CheapestNodesPlan
            The nodes, the node of each pod, the price and a lower bound.

        Raises
        ------
        InputError
            If an argument is invalid, or no instance type has room for the DaemonSet pods.
        """
        if catalogue is None:
            raise InputError("catalogue=None; expected an InstanceCatalogue or a file path")
        types = as_catalogue(catalogue, "cheapest_nodes", self._baseline().dump)
        _check_reserves(headroom, survive)
        if max_types is not None:
            check_integer(max_types, "max_types", 1)
        accepted = as_accepted(accept, survive)
        allowed = as_allowed(allow, NEW_NODES)
        lost = None if survive is None else Survive(survive)
        limits = self._effort(effort)

        def plan(baseline: Baseline, trial: Trial | None) -> CheapestNodesPlan:
            cluster = Settled(baseline, allow=allowed)
            found = plan_usual_types(cluster, types, headroom, lost, limits, trial, max_types, accepted)
            return with_accepted(found, cluster, accepted)

        return self._with_requests(plan, limits, requests, SizingRule.of(percentile, margin, floor), exclude)

    def make_room(
        self,
        workload: Source,
        *,
        namespace: str | None = None,
        move_local_data: bool = False,
        effort: float = 1.0,
        allow: Names = (),
    ) -> RoomPlan:
        """Find the fewest moves after which a Pending pod, a gang or a manifest fits without preemption.

        Pods move one at a time, each to a node that has room for it. Those that `consolidate` may not move stay.
        Pods never swap places. A gang that must share a topology domain is not evaluated.

        Parameters
        ----------
        workload : str, path, open file, parsed objects, or a list of these
            The name of a Pending pod, or of its gang or workload, as ``[NAMESPACE/]NAME``; or manifests to apply.
        namespace : str, optional
            The namespace of a name or of manifests without one; see `apply`.
        move_local_data : bool, default False
            Whether pods with emptyDir or hostPath volumes may move, and lose that data.
        effort : float, default 1.0
            Multiplies the length of the search. Ctrl-C ends it early, with the best plan so far.
        allow : str or sequence of str, optional
            The moves to allow: to an "other-architecture" or "other-os" than the pod runs on, or to a "virtual-node".

        Returns
        -------
        RoomPlan
            The moves, the nodes of the new pods and a lower bound. It is not `ok` if no plan was found.

        Raises
        ------
        InputError
            If the name is unknown or ambiguous, or the manifests add no pod.
        """
        limits = self._effort(effort)
        ask = partial(make_room, self._baseline(), workload, namespace, limits)
        return limits.answer(partial(ask, move_local_data=move_local_data, allow=as_allowed(allow, MOVES)))

    @abstractmethod
    def _baseline(self) -> Baseline:
        """Return the cluster without a change."""

    def _effort(self, factor: float) -> Effort:
        baseline = self._baseline()
        return Effort(factor, baseline.seed, progress=baseline.progress)

    @infrequent_gc()
    def _with_requests[P: Plan](
        self,
        plan: Callable[[Baseline, Trial | None], P],
        effort: Effort,
        requests: Requests | None,
        rule: SizingRule,
        exclude: Names = (),
    ) -> P:
        if requests is None and (exclude or rule != SizingRule.of()):
            raise InputError("exclude, percentile, margin and floor require requests, the usage that they apply to")
        baseline = self._baseline()
        if requests is None:
            found = effort.answer(partial(plan, baseline, None))
        else:
            # A plan on its own lacks the changes of the requests on which it depends.
            ask = partial(plan_with_requests, plan, baseline, requests, rule, exclude)
            found = effort.answer(ask, may_skip_simulation=False)
        return replace(found, group_names=_group_names(baseline.dump))

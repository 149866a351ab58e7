"""Whether a pod or a gang fit the nodes at an earlier time, and what the filters said.

A node matches the pods if it passes the static filters, such as those for taints and node affinity, and lies in a
topology domain that the pods may use. It has room if its free amounts also suffice for one of the pods. Pods without a
topology key have a single domain with all nodes. Shapes use N nodes, R resources and G node groups.
"""

from dataclasses import replace
from functools import cached_property
from itertools import compress
from typing import Any, NamedTuple

import numpy as np

from k8slab.analysis.explain.filters import DEVICE_FILTERS, Exclusion, Kinds, PastFilters
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import Codes, NodeColumns, PlacedPods, PodColumns, Toleration
from k8slab.domain.cluster.resources import CPU
from k8slab.domain.node_autoscaling.node_template import NodeTemplate, with_templates
from k8slab.policies import Evaluation, plugins
from k8slab.policies.engine.compiled import ignores_other_pods
from k8slab.policies.snapshot import SchedulingSnapshot
from k8slab.units import format_amount, joined


class Demand(NamedTuple):
    """Pending pods that need nodes: one pod, or a gang.

    pods         : int64[n]  the rows of the pods, largest first
    needed       : the number of pods that must start together
    topology_key : the node label whose value all of them must share, or ""
    peer_node    : a node in the domain that they must use, or -1
    noun         : what a text calls the demand, "pod" or "job"
    """

    pods: Ints
    needed: int = 1
    topology_key: str = ""
    peer_node: int = -1
    noun: str = "pod"


class Fit:
    """One demand on the nodes. It is valid until the state moves to another time.

    The filters run only if the free amounts do not decide, because their snapshot takes time for each bound pod.

    all_available   : assume that no node is down, cordoned or being removed, and that their terminating pods are gone
    with_nominated  : whether nominated pods reserve capacity
    drained         : a node to leave out along with its pods, or -1
    pods            : the columns of the pods, if these are to differ from those in the state

    The attribute `matching` is bool[N], and `free` is int64[R, N] under these assumptions.
    """

    def __init__(
        self,
        filters: PastFilters,
        demand: Demand,
        *,
        all_available: bool = False,
        with_nominated: bool = True,
        drained: int = -1,
        pods: PodColumns | None = None,
    ) -> None:
        self.demand = demand
        self._filters = filters
        self._state = filters.state
        self._all_available = all_available
        self._with_nominated = with_nominated
        self._drained = drained
        self._edited = pods
        self._pods = self._state.pod_columns(demand.pods) if pods is None else pods
        self._kinds = filters.kinds(self._pods) if pods is None else _edited_kinds(filters, pods)
        self._profile = filters.policy.for_pod(self._pods, 0)
        self._domain = self._domains()
        if drained >= 0:
            self._domain[drained] = -1
        self.matching = self._matching(all_available=all_available)
        self.free = filters.free(self._pods)
        # The bound pods that are assumed to be gone. Their requests count as free.
        self._gone = filters.stuck_pods() if all_available else np.zeros(0, dtype=np.int64)
        if drained >= 0:
            self._gone = np.flatnonzero(self._state.pod_node == drained)
        if len(self._gone):
            np.add.at(self.free.T, self._state.pod_node[self._gone], self._state.pod_request[self._gone])
        requests = self._pods.requests * filters.is_checked
        # By resource, two lower bounds: the smallest request of any pod, and the sum of the `needed` smallest requests.
        self._smallest = requests.min(axis=0)
        self._total = np.sort(requests, axis=0)[: demand.needed].sum(axis=0)

    def variant(self, *, demand: Demand | None = None, **assumptions: Any) -> Fit:
        """Return the fit of the same pods under other assumptions."""
        return Fit(self._filters, demand or self.demand, pods=self._edited, **assumptions)

    def tolerating(self, key: str) -> Fit:
        """Return the fit of the same pods if they tolerated a taint."""
        added = Toleration(key, "Exists")
        tolerations = Codes.of([(*(self._pods.tolerations[pod] or ()), added) for pod in range(len(self._pods))])
        return Fit(self._filters, self.demand, pods=replace(self._pods, tolerations=tolerations))

    def _matching(self, *, all_available: bool) -> Mask:
        return self._filters.matching(self._pods, self._kinds, all_available=all_available) & (self._domain >= 0)

    def _domains(self) -> Ints:
        """Return int64[N]: the topology domain of each node, or -1 if the pods cannot use it."""
        key = self.demand.topology_key
        peer = self.demand.peer_node
        if not key:
            return np.zeros(self._state.node_count, dtype=np.int64)
        codes = (self._state.node_label(key) or Codes.none(self._state.node_count)).codes.astype(np.int64)
        return codes if peer < 0 else np.where(codes == codes[peer], codes, -1)

    @cached_property
    def _nodes(self) -> NodeColumns:
        nodes = self._filters.nodes(all_available=self._all_available)
        if self._drained >= 0:
            nodes = replace(nodes, alive=nodes.alive & (np.arange(len(nodes)) != self._drained))
        return nodes if self._with_nominated else replace(nodes, nominated=None)

    def _snapshot(self) -> SchedulingSnapshot:
        snapshot = self._filters.policy.snapshot(self._nodes, self._pods)
        if len(self._gone):
            for position in snapshot.placed.pods.rows.searchsorted(self._gone).tolist():
                snapshot.evict(position)
        return snapshot

    @property
    def gate(self) -> str:
        """Why the scheduler does not attempt the largest pod, or ""."""
        return plugins.SchedulingGates().holds(self._pods.spec(0))

    @cached_property
    def evaluation(self) -> Evaluation:
        """The result of the filters for the largest pod."""
        return self._profile.evaluate_snapshot(self._snapshot(), 0)

    @property
    def nominated(self) -> PlacedPods | None:
        """The nominated pods that reserve capacity."""
        return self._nodes.nominated

    @cached_property
    def has_room(self) -> Mask:
        """bool[N]: the matching nodes whose free amounts suffice for one of the pods."""
        return self.with_room(self.free)

    def with_room(self, free: Ints, nodes: Mask | None = None) -> Mask:
        """Return the `nodes` whose free amounts suffice for one of the pods. The default is the matching nodes."""
        nodes = self.matching if nodes is None else nodes & (self._domain >= 0)
        return np.asarray(nodes & (free >= self._smallest[:, None]).all(axis=0))

    def domains_with_room(self, free: Ints, nodes: Mask | None = None) -> Ints:
        """Return the domains in which `nodes` may hold the pods. The default is the matching nodes.

        Only the free amounts, int64[R, N], are checked.
        """
        nodes = self.matching if nodes is None else nodes
        free = free[:, nodes]
        domain = self._domain[nodes]
        if (free.sum(axis=1) < self._total).any():
            return domain[:0]
        requested = self._smallest > 0
        # An upper bound on the number of pods that each node holds.
        slots = (free[requested] // self._smallest[requested, None]).min(axis=0, initial=self.demand.needed)
        # A domain needs enough slots. Its totals must suffice too, which for a single domain was checked above.
        enough = np.bincount(domain, slots) >= self.demand.needed
        if self.demand.topology_key:
            for amounts, total in zip(free, self._total, strict=True):
                enough &= np.bincount(domain, amounts) >= total
        return enough.nonzero()[0]

    @cached_property
    def depends_on_amounts(self) -> bool:
        """Whether `domains_with_room` is exact, apart from nominated pods."""
        return self._filters.depend_on_amounts(self._pods, self._kinds)

    @cached_property
    def has_constraints(self) -> bool:
        """Whether a filter may reject a matching node for another reason than its free amounts and devices."""
        return not (self._filters.by_amount and self._state.plain(self.demand.pods).all())

    @cached_property
    def fits(self) -> bool:
        """Whether enough of the pods pass all filters."""
        if len(self.lacking):
            return False
        domains = self.domains_with_room(self.free)
        # The filters need not run if no domain has room, or if the amounts are known to decide.
        if not len(domains):
            return False
        if self.depends_on_amounts and self._nodes.nominated is None:
            return True
        if len(self._pods) == 1:
            return bool((self.evaluation.feasible & self.matching).any())
        return any(self._placed_in(domain) >= self.demand.needed for domain in domains.tolist())

    def _placed_in(self, domain: int) -> int:
        """Place the pods first fit in one domain, and count those that get a node."""
        policy = self._filters.policy
        snapshot = self._snapshot()
        placed = 0
        for pod in range(len(self._pods)):
            evaluation = policy.for_pod(self._pods, pod).evaluate_snapshot(snapshot, pod)
            (feasible,) = (evaluation.feasible & (self._domain == domain)).nonzero()
            if len(feasible):
                snapshot.assume(pod, feasible.item(0))
                placed += 1
        return placed

    @cached_property
    def unavailable(self) -> Ints:
        """The nodes that would match if they were not down, cordoned or being removed."""
        if self._filters.available().all():
            return np.zeros(0, dtype=np.int64)
        return (self._matching(all_available=True) & ~self.matching).nonzero()[0]

    def exclusions(self, nodes: Mask) -> list[Exclusion]:
        """Say which taints and selectors keep the pods off some nodes."""
        return self._filters.exclusions(self._pods, self._kinds, nodes)

    def constraint_rejections(self) -> dict[str, Mask]:
        """Return the nodes that each filter rejects, apart from the static filters and those for amounts."""
        filters = self._profile.filters
        by_amount = (plugins.NodeResourcesFit, *DEVICE_FILTERS)
        names = {plugin.name for plugin in filters if not (ignores_other_pods(plugin) or isinstance(plugin, by_amount))}
        rejections = [(filters[index].name, rejection.nodes) for index, rejection in self.evaluation.rejections]
        prefilter = self.evaluation.prefilter
        if prefilter is not None:
            rejections.insert(0, (prefilter.plugin, prefilter.outside))
        rejected: dict[str, Mask] = {}
        for name, nodes in rejections:
            if name in names:
                rejected[name] = rejected[name] | nodes if name in rejected else nodes
        return rejected

    @property
    def largest_request(self) -> Ints:
        """int64[R]: the amounts of the largest pod that the filters check."""
        return np.asarray(self._pods.requests[0] * self._filters.is_checked)

    def matching_templates(self, templates: tuple[NodeTemplate, ...]) -> Mask:
        """Return bool[G]: the templates whose new nodes would match, whatever their size."""
        return self._filters.on_templates(self._pods, self._kinds, templates)

    def on_templates(self, templates: tuple[NodeTemplate, ...]) -> Mask:
        """Return bool[G]: the templates whose new nodes could run the largest pod."""
        available = np.array([template.available for template in templates])
        suitable = (self.largest_request <= available).all(axis=1) & self.matching_templates(templates)
        if self.demand.topology_key:
            suitable &= self._in_usable_domain(templates)
        if self.has_constraints and suitable.any():
            nodes = with_templates(self._nodes, list(compress(templates, suitable)))
            evaluation = self._profile.evaluate_snapshot(self._filters.policy.snapshot(nodes, self._pods), 0)
            # The nodes of the suitable templates follow the real nodes.
            candidates = np.flatnonzero(suitable)
            suitable[candidates] = evaluation.feasible[self._state.node_count :]
        return np.asarray(suitable)

    def _in_usable_domain(self, templates: tuple[NodeTemplate, ...]) -> Mask:
        """Return bool[G]: the templates that have the topology key, with the value of the peer's node if it has one."""
        key = self.demand.topology_key
        peer = self.demand.peer_node
        values = [template.labels.get(key) for template in templates]
        peer_value = self._state.node_labels(peer).get(key) if peer >= 0 else None
        if peer_value is None:
            return np.array([value is not None for value in values])
        return np.array([value == peer_value for value in values])

    @cached_property
    def lacking(self) -> Ints:
        """The resources of which the matching nodes together have too little free."""
        return np.flatnonzero(self.free @ self.matching < self._total)

    @cached_property
    def scarcest(self) -> int:
        """The first lacking resource, or else the resource with the highest ratio of request to largest free amount."""
        if len(self.lacking):
            return int(self.lacking[0])
        most_free = self.free[:, self.matching].max(axis=1, initial=0)
        return int((self._smallest / np.maximum(most_free, 1e-9)).argmax())

    def shortage(self, free: Ints, adjective: str) -> str:
        """Describe how the request compares with some amounts, int64[R, N], that do not hold it.

        The text names the first of these that applies: the resources whose total is too small, those that are too
        small on every node, those that are too small on some node, or all requested resources.
        """
        free = free[:, self.matching]
        # Three masks over the resources.
        short_in_total = free.sum(axis=1) < self._total
        short_everywhere = (free < self._smallest[:, None]).all(axis=1)
        short_somewhere = (free < self._smallest[:, None]).any(axis=1)
        resources = np.flatnonzero(self._total)
        for is_short in (short_in_total, short_everywhere, short_somewhere):
            if is_short.any():
                resources = np.flatnonzero(is_short)
                break

        def text(amounts: Ints) -> str:
            return joined(amount_text(self._state.schema.names[row], amounts.item(row)) for row in resources)

        pods = f" in {self.demand.needed:,} pods" if self.demand.needed > 1 else ""
        domain = f" within one {self.demand.topology_key}" if self.demand.topology_key else ""
        nodes = "node" if free.shape[1] == 1 else f"{free.shape[1]:,} nodes"
        start = (
            f"The {self.demand.noun} requests {text(self._total)}{pods}{domain}. "
            f"The {nodes} that it could use had {text(free.sum(axis=1))} {adjective}"
        )
        if short_in_total.any():
            return f"{start}."
        if short_everywhere.any():
            return f"{start}, but at most {text(free.max(axis=1))} on one node."
        if self.demand.needed == 1:
            return f"{start}, but no node had enough of each."
        return f"{start}, but not in pieces that hold so many of its pods{domain}."


def _edited_kinds(filters: PastFilters, pods: PodColumns) -> Kinds:
    """Return the kinds of pods whose tolerations or specs were edited.

    The filters cache their results by the key of a kind, which consists of codes. Edited pods have codes of their own,
    which can equal the codes of other pods in the state. So these keys also hold the tolerations and the spec.
    """
    return {(pods.tolerations[pod], pods.specs[pod], *key): pod for key, pod in filters.kinds(pods).items()}


def amount_text(resource: str, amount: int) -> str:
    """Format an amount with the name of its resource."""
    text = "0 cores" if resource == CPU and not amount else format_amount(resource, amount)
    return text if text.endswith(("core", "cores")) else f"{text} {resource}"

"""Karpenter's scheduling simulation for pods with inter-pod constraints or preferences.

It applies the rules of `kernels.node_claims` one pod at a time, using the filter plugins. A simulation with only
built-in filters, no GPU devices and no claims other than bound volumes uses the `CompiledSimulator` instead.

Each pod takes the first target that fits: an existing or upcoming node, a NodeClaim of this simulation, or a new
NodeClaim. A NodeClaim ("claim") is a node to launch, with a set of launch options that its pods narrow. The filters
know only concrete nodes, so a claim is represented by one empty node, a host, in each topology domain. In the array
shapes, P counts pods, M the input's nodes, G launch options and D domains.
"""

from collections import deque
from collections.abc import Sequence
from dataclasses import replace
from functools import reduce
from operator import and_
from typing import NamedTuple

import numpy as np

from k8slab.application.node_autoscaling.karpenter.claim_hosts import ClaimHosts
from k8slab.application.node_autoscaling.karpenter.devices import SimulatedDevices
from k8slab.application.node_autoscaling.karpenter.domains import (
    HOST_GROWTH,
    ClaimDomains,
    claim_domains,
    topology_keys,
)
from k8slab.application.node_autoscaling.karpenter.inter_pod import CompiledSimulator
from k8slab.application.node_autoscaling.karpenter.pools import Offerings
from k8slab.application.node_autoscaling.karpenter.preferences import PodPreferences, PodStep, matching_nodes
from k8slab.application.node_autoscaling.node_provider import NodeProviderPort
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.claims.subjects import has_claims
from k8slab.domain.cluster.columns import NodeColumns
from k8slab.domain.cluster.devices import device_requests
from k8slab.domain.node_autoscaling.karpenter.preferences import RelaxationPolicy
from k8slab.domain.node_autoscaling.node_template import template_columns, with_node_name, with_templates
from k8slab.domain.ports import ClusterStatePort
from k8slab.kernels.node_autoscaling.node_claims_columns import (
    CLAIM_LIMIT,
    MOVING,
    PENDING,
    UNSCHEDULABLE,
    UPCOMING,
)
from k8slab.policies.claims.filters import CLAIM_FILTERS
from k8slab.policies.claims.view import claim_ledger
from k8slab.policies.engine.compiled import is_static
from k8slab.policies.feasibility import gpu_filters, tracks_devices
from k8slab.policies.filtering import passing_nodes
from k8slab.policies.plugins import Filter, GpuDeviceFit, NodeResourcesFit
from k8slab.policies.plugins.base import Decision
from k8slab.policies.policy import Policy
from k8slab.policies.random_plugins import custom_plugins
from k8slab.policies.trials.inputs import without_nodes
lazy from k8slab.application.node_autoscaling.karpenter.simulation import SimulationInput, SingleNodeSearch


class RelationalSimulator:
    """The counterpart of `kernels.node_claims.schedule` for relational pods.

    A pod's preferences start as requirements. If the pod does not fit, the preferences are relaxed one at a time (see
    `relaxations`) before the next pod is tried. A pod that still does not fit and has pod affinity or spread
    constraints is retried after all other pods, with its preferences restored. The simulation ends after a full pass
    that places no pod.

    A NodeClaim starts with all options of its pool, and each pod narrows them. Its topology domain (zone, rack, ...)
    thus stays open until a pod needs one; see `ClaimHosts`.
    """

    def __init__(
        self,
        policy: Policy,
        state: ClusterStatePort,
        provider: NodeProviderPort,
        offerings: Offerings,
        *,
        relaxation: RelaxationPolicy,
    ) -> None:
        # Static filters and capacity are checked per option, because a claim has several.
        by_option = (NodeResourcesFit, GpuDeviceFit)
        self._gpu_filters = gpu_filters(policy) if tracks_devices(policy) else []
        filters = tuple(item for item in policy.filters if not (is_static(item) or isinstance(item, by_option)))
        self._policy = replace(policy.profiles[0], filters=filters)
        self._state = state
        self._provider = provider
        self._offerings = offerings
        self._relaxation = relaxation
        self._compiled = CompiledSimulator(self._policy, state, provider, offerings, relaxation)

    def run(
        self,
        inputs: SimulationInput,
        queue: Ints,
        marked: Mask,
        closed: Sequence[int],
        *,
        strict: bool,
        max_claims: int,
    ) -> tuple[int, Ints, Mask]:
        """Return the claim count or a failure code, the targets and the options of each claim.

        The targets are int64[P], and the options bool[claims, G].

        queue  : indices into the input's pods, in scheduling order
        marked : bool[N]  nodes that are treated as removed, with their pods
        closed : further removed nodes, as indices into the input's nodes
        strict : fail if a pod that is not pending finds no target, or if a candidate's pod needs an upcoming node
        max_claims : the simulation fails if it needs more claims
        """
        gpu = self._gpu_filters if self._needs_devices(inputs.rows[queue]).any() else []
        if not gpu:
            compiled = self._compiled.run(inputs, queue, marked, closed, strict=strict, max_claims=max_claims)
            if compiled is not None:
                return compiled
        removed = marked.copy()
        removed[inputs.nodes.row[list(closed)]] = True
        nodes = without_nodes(self._state.node_columns(), removed)
        pods = PodPreferences(self._state, inputs.rows[queue], self._relaxation)
        simulation = _SimulationState(
            self._policy, nodes, pods, self._offerings, self._provider, inputs, queue, closed, gpu
        )
        result = simulation.place_all(strict=strict, max_claims=max_claims)
        target = np.full(len(inputs.rows), -1, dtype=np.int64)
        target[queue] = simulation.target
        return result, target, simulation.options()

    def search(self, inputs: SimulationInput, search: SingleNodeSearch, marked: Mask, begin: int) -> int:
        """Write the outcomes of candidates from `begin` on, in one kernel call.

        Returns the first candidate that is consolidatable or that needs `run`, or else the number of candidates.
        """
        return self._compiled.search(inputs, search, marked, begin, self._needs_devices(inputs.rows))

    def _needs_devices(self, rows: Ints) -> Mask:
        """Return which of these pods, bool[n], must be checked against single GPU devices."""
        if not self._gpu_filters:
            return np.zeros(len(rows), dtype=np.bool_)
        return device_requests(self._state.schema.names, self._state.pod_request[rows]) > 0


class _FeasibleTargets(NamedTuple):
    """The targets that pass a pod's filters at one relaxation step, ignoring capacity.

    step    : the relaxation step
    columns : a mask over the snapshot's nodes
    nodes   : bool[M]  a mask over the input's nodes
    options : bool[G]  a mask over the launch options
    """

    step: PodStep
    columns: Mask
    nodes: Mask
    options: Mask


class _SimulationState:
    """The state of one simulation: existing nodes, upcoming nodes, claims and empty nodes in each domain.

    Pods are numbered by their position in the queue. `target` has each pod's index in the input's nodes, or the number
    of these nodes plus the index of its claim, or -1 while the pod is unplaced.
    """

    def __init__(
        self,
        policy: Policy,
        nodes: NodeColumns,
        pods: PodPreferences,
        offerings: Offerings,
        provider: NodeProviderPort,
        inputs: SimulationInput,
        queue: Ints,
        closed: Sequence[int],
        gpu_filters: Sequence[Filter],
    ) -> None:
        self._policy = policy
        # The filters for pods that have no volume claims or resource claims.
        self._without_claims = [item for item in policy.filters if type(item) not in CLAIM_FILTERS]
        self._nodes = nodes
        self._pods = pods
        self._offerings = offerings
        self._inputs = inputs
        self._role = inputs.pods.role[queue]
        self._class = inputs.pods.pod_class[queue].tolist()
        self._request = inputs.pods.request
        # By node of the input: its free capacity, and whether it accepts pods.
        self._free = inputs.nodes.free[inputs.nodes.row]
        self._open = inputs.nodes.is_open.copy()
        self._open[list(closed)] = False
        # By pool: the unused part of its limits, int64[K, R].
        self._remaining = inputs.options.remaining.copy()
        upcoming = np.repeat(np.arange(len(provider.groups)), provider.upcoming()).tolist()
        self._upcoming = [
            with_node_name(provider.groups[group_index].template, f"coming-{number}")
            for number, group_index in enumerate(upcoming)
        ]
        templates = [group.template for group in provider.groups]
        self._templates = template_columns(templates, nodes.schema)
        self._devices = SimulatedDevices(gpu_filters, nodes, self._upcoming, self._templates, pods.columns)
        keys = topology_keys(nodes.bound_specs) | topology_keys(pods.columns.specs.compact().values)
        index = claim_ledger(nodes).index if has_claims(pods.columns.specs).any() else None
        # The domain of each launch option, and the template of each domain's empty host.
        # A user's filter may read anything of a node, so each option is then a domain of its own.
        self._domain, self._spare = (
            ClaimDomains(np.arange(len(templates)), templates)
            if custom_plugins(policy)
            else claim_domains(templates, offerings.pool, keys, index)
        )
        # The snapshot has rounds of one empty host per domain. The first round stays empty, and claims take the others.
        self._empty = len(nodes) + len(self._upcoming) + np.arange(len(self._spare))
        # By domain: the number of rounds whose host a claim has taken.
        self._hosts_taken = np.zeros(len(self._spare), dtype=np.int64)
        # By claim: its host in each domain, int64[D], which is valid for the domains of its options.
        self._claim_hosts: list[Ints] = []
        # The pods that were placed, each with its node or the hosts that its claim then had.
        self._assumed: dict[int, Ints] = {}
        # By claim: its number of pods.
        self._count: list[int] = []
        # The claims in the order in which they are tried: fewest pods first.
        self._order: list[int] = []
        # By claim: the total request of its pods.
        self._used: list[Ints] = []
        self.claim_options: list[Mask] = []
        self.target = np.full(len(queue), -1, dtype=np.int64)
        self._build_snapshot(1)

    def options(self) -> Mask:
        """Return the remaining options of each claim, bool[claims, G]."""
        return np.array(self.claim_options, dtype=np.bool_).reshape(len(self.claim_options), len(self._offerings.pool))

    def place_all(self, *, strict: bool, max_claims: int) -> int:
        """Place all pods, and return the number of claims or a failure code."""
        required = (self._role != PENDING) & strict
        queue = deque(range(len(required)))
        # The number of pods that were queued again since the last success. Once that is all of them, none can fit.
        failures = 0
        while failures < len(queue):
            pod = queue.popleft()
            code = self._place_with_relaxation(pod, strict=strict, max_claims=max_claims)
            if code in (CLAIM_LIMIT, UPCOMING):
                return code
            is_placed = code == 0
            if is_placed:
                failures = 0
            elif self._pods.is_retryable(pod):
                queue.append(pod)
                failures += 1
            elif required[pod]:
                return UNSCHEDULABLE
        return UNSCHEDULABLE if required[list(queue)].any() else len(self.claim_options)

    def _place_with_relaxation(self, pod: int, *, strict: bool, max_claims: int) -> int:
        """Try a pod with fewer and fewer preferences until it has a target. Return 0 or a failure code."""
        for step in self._pods.steps(pod):
            failure = self._place(pod, step, strict=strict, max_claims=max_claims)
            if failure != UNSCHEDULABLE:
                return failure
        return UNSCHEDULABLE

    def _place(self, pod: int, step: PodStep, *, strict: bool, max_claims: int) -> int:
        """Place a pod under the requirements of one relaxation step. Return 0 or a failure code."""
        inputs = self._inputs
        pod_class = self._class[pod]
        feasible = self._feasible_targets(step, pod_class)
        request = self._request[pod_class]
        if feasible is None:
            return UNSCHEDULABLE

        # Take the first node that fits. The upcoming nodes come last, from the index `ready` on.
        fits = ((request <= 0) | (request <= self._free)).all(axis=1)
        fits &= self._devices.fit_nodes(pod)[inputs.nodes.row]
        nodes = np.flatnonzero(self._open & feasible.nodes & fits)
        if len(nodes):
            if strict and self._role[pod] == MOVING and nodes[0] >= inputs.nodes.ready:
                return UPCOMING
            self._free[nodes[0]] -= request
            self._devices.add_to_node(pod, int(inputs.nodes.row[nodes[0]]))
            self._assume(pod, int(nodes[0]), inputs.nodes.row[nodes[:1]])
            return 0

        # Otherwise join an existing claim, or else open a new claim.
        if self._try_claims(pod, feasible):
            return 0
        opened = self._new_claim_options(pod, feasible)
        if opened is None:
            return UNSCHEDULABLE
        if len(self.claim_options) == max_claims:
            return CLAIM_LIMIT
        self._open_claim(pod, opened)
        return 0

    def _feasible_targets(self, step: PodStep, c: int) -> _FeasibleTargets | None:
        """Return the targets that pass the filters for a pod of class `c` at a step, or None if there can be none."""
        inputs = self._inputs
        nodes = inputs.allowed(c)
        options = inputs.options.on_option[c]
        if step.node.terms or step.node.tolerated is not None:
            nodes = nodes & matching_nodes(step.node, self._snapshot.nodes)[inputs.nodes.row]
            options = options & matching_nodes(step.node, self._templates)
        if not (nodes.any() or options.any()):
            return None
        filters = self._policy.filters if self._pods.columns.spec(step.rows[0]).claims else self._without_claims
        # A step can consist of several versions of the pod (`step.rows`), and a node must pass for all of them.
        columns = reduce(and_, [passing_nodes(filters, Decision.on(self._snapshot, row)) for row in step.rows])
        return _FeasibleTargets(step, columns, nodes & columns[inputs.nodes.row], options)

    def _try_claims(self, pod: int, feasible: _FeasibleTargets) -> bool:
        """Add a pod to the first existing claim that keeps enough options with it. Return whether there was one."""
        self._order.sort(key=lambda claim: self._count[claim])
        for claim in self._order:
            options = self.claim_options[claim] & self._fitting_options(pod, self._used[claim])
            options = self._narrowed(pod, feasible, claim, options, self._claim_hosts[claim])
            if self._offerings.are_enough(options):
                self._add_to_claim(pod, claim, options)
                return True
        return False

    def _new_claim_options(self, pod: int, feasible: _FeasibleTargets) -> Mask | None:
        """Return the options of a new claim, bool[G], from the first pool that fits, or None."""
        offerings = self._offerings
        fitting = self._fitting_options(pod, np.zeros(self._request.shape[1], dtype=np.int64))
        for pool, remaining in enumerate(self._remaining):
            options = fitting & (offerings.pool == pool) & (offerings.capacity <= remaining).all(axis=1)
            options = self._narrowed(pod, feasible, len(self.claim_options), options, self._empty)
            if offerings.are_enough(options):
                return options
        return None

    def _fitting_options(self, pod: int, used: Ints) -> Mask:
        """Return the options, bool[G], that have the capacity for a pod in addition to `used`."""
        request = self._request[self._class[pod]]
        return np.asarray(((request <= 0) | (used + request <= self._offerings.available)).all(axis=1))

    def _narrowed(self, pod: int, feasible: _FeasibleTargets, claim: int, options: Mask, hosts: Ints) -> Mask:
        """Return the claim's options that a pod accepts. `hosts`, int64[D], has the claim's host in each domain."""
        host_of_option = hosts[self._domain]
        options = self._devices.fit_claim(pod, claim, options & feasible.options & feasible.columns[host_of_option])
        for row in feasible.step.rows:
            options = self._hosts.fix_topology_keys(row, options, host_of_option)
        claims = self._pods.columns.spec(pod).claims
        if claims is not None and claims.devices and options.any():
            # A resource claim is allocated on one host, so keep only the domain of the cheapest option.
            cheapest = self._offerings.ranked(options)[0]
            options = options & (self._domain == self._domain[cheapest])
        return options

    def _open_claim(self, pod: int, options: Mask) -> None:
        offerings = self._offerings
        claim = len(self.claim_options)
        # All options are of one pool. Any of them may be launched, so the largest counts against the pool's limits.
        self._remaining[offerings.pool[options.argmax()]] -= offerings.capacity[options].max(axis=0)
        # Take the next host in each domain of the options. If a domain has none left, build a larger snapshot.
        self._hosts_taken[np.unique(self._domain[options])] += 1
        if self._hosts_taken.max() > self._rounds:
            self._build_snapshot(HOST_GROWTH * self._rounds)
        self._claim_hosts.append(self._empty + self._hosts_taken * len(self._spare))
        self.claim_options.append(options)
        self._used.append(np.zeros(self._request.shape[1], dtype=np.int64))
        self._count.append(0)
        self._order.append(claim)
        self._add_to_claim(pod, claim, options)

    def _add_to_claim(self, pod: int, claim: int, options: Mask) -> None:
        self.claim_options[claim] = options
        self._used[claim] += self._request[self._class[pod]]
        self._count[claim] += 1
        self._devices.add_to_claim(pod, claim, options)
        domains = np.unique(self._domain[options])
        hosts = self._claim_hosts[claim][domains]
        self._assume(pod, target=len(self._open) + claim, hosts=hosts)

    def _assume(self, pod: int, target: int, hosts: Ints) -> None:
        self.target[pod] = target
        self._assumed[pod] = hosts
        self._hosts.assume(pod, hosts)

    def _build_snapshot(self, rounds: int) -> None:
        """Build the snapshot with hosts for `rounds` claims in each domain, and add the pods that were placed."""
        self._rounds = rounds
        spare = [
            with_node_name(template, f"spare-{domain}-{k}")
            for k in range(1 + rounds)
            for domain, template in enumerate(self._spare)
        ]
        # As in the simulation input, upcoming nodes follow all node rows of the state.
        columns = with_templates(self._nodes, [*self._upcoming, *spare])
        self._snapshot = self._policy.snapshot(columns, self._pods.columns)
        self._hosts = ClaimHosts(self._snapshot, self._policy.filters)
        for pod, hosts in self._assumed.items():
            self._hosts.assume(pod, hosts)

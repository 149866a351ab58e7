"""Karpenter's compiled simulations of pods with inter-pod constraints or preferences.

The kernels work on tables of nodes and of pod counts, which `TableCache` keeps up to date with the cluster state. For
each simulation input, the nodes that are marked for deletion are removed from the tables, and the upcoming nodes and a
few empty nodes are added. These changes are undone when the next input comes.

A host is a node row of the tables. A NodeClaim, which is a node to launch, has one empty host in each topology domain.
"Claim" alone means a NodeClaim in `max_claims`, `claim_options` and `claims`, but a pod's volume claim or resource
claim in `with_claims` and `_claim_filters`. A pod's relaxation steps are its versions with fewer and fewer preferences.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from k8slab.application.node_autoscaling.karpenter.domains import (
    HOST_GROWTH,
    ClaimDomains,
    claim_domains,
    topology_keys,
)
from k8slab.application.node_autoscaling.karpenter.pools import Offerings
from k8slab.application.node_autoscaling.karpenter.steps import StepTable
from k8slab.application.node_autoscaling.karpenter.volumes import BoundVolumes, has_only_bound_volumes
from k8slab.application.node_autoscaling.node_provider import ManagedGroup, NodeProviderPort
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.claims.index import ClaimIndex
from k8slab.domain.claims.subjects import claiming_pods
from k8slab.domain.node_autoscaling.karpenter.preferences import RelaxationPolicy
from k8slab.domain.node_autoscaling.node_template import template_columns
from k8slab.domain.ports import ClusterStatePort
from k8slab.kernels.node_autoscaling.node_claims_columns import ClaimPods, RelaxationSteps, TopologyHosts
from k8slab.kernels.trials.tables import Tables
from k8slab.policies.claims.filters import CLAIM_FILTERS
from k8slab.policies.claims.view import claim_ledger
from k8slab.policies.plugins import NodeResourcesFit
from k8slab.policies.policy import Policy
from k8slab.policies.resident.cache import TableCache
lazy from k8slab.application.node_autoscaling.karpenter.simulation import SimulationInput, SingleNodeSearch
lazy from k8slab.kernels.node_autoscaling.node_claims_inter_pod import (
    TOO_FEW_HOSTS,
    find_consolidatable_with_constraints,
    schedule_with_constraints,
)


class _Encoding(NamedTuple):
    """The kernel's arguments for one input.

    steps       : the relaxation steps of the pods
    hosts       : the rows in `tables` of the nodes and of the claims' hosts
    tables      : the tables of the cluster, with the changes for this input
    possible    : `tables` with counts of its own, which are 0
    with_claims : bool[P]  the pods that have volumes or resource claims
    volumes     : the hosts that bound volumes allow; None if no pod has claims
    """

    steps: RelaxationSteps
    hosts: TopologyHosts
    tables: Tables
    possible: Tables
    with_claims: Mask
    volumes: BoundVolumes | None


class CompiledSimulator:
    """Runs the `node_claims_inter_pod` kernel, which ignores GPU devices, or declines an unsupported input.

    policy : has only the filters that depend on other pods
    """

    def __init__(
        self,
        policy: Policy,
        state: ClusterStatePort,
        provider: NodeProviderPort,
        offerings: Offerings,
        relaxation: RelaxationPolicy,
    ) -> None:
        self._state = state
        self._provider = provider
        self._offerings = offerings
        self._relaxation = relaxation
        self._claim_filters = [item for item in policy.filters if type(item) in CLAIM_FILTERS]
        self._cache = TableCache(replace(policy, filters=(NodeResourcesFit(), *policy.filters)), state)
        # The relaxation steps for the current tables. `_encode` replaces it when the cache has built new tables.
        self._steps: StepTable | None = None
        # The pods of the last input, which identify that input, and its encoding. None declines the input.
        self._encoded_pods: ClaimPods | None = None
        self._encoding: _Encoding | None = None
        self._read_groups(provider.groups)

    def _read_groups(self, groups: Sequence[ManagedGroup]) -> None:
        self._groups = groups
        self._templates = [group.template for group in groups]
        self._options = template_columns(self._templates, self._state.schema)
        self._domains: dict[tuple[frozenset[str], ClaimIndex | None], ClaimDomains] = {}

    def run(
        self,
        inputs: SimulationInput,
        queue: Ints,
        marked: Mask,
        closed: Sequence[int],
        *,
        strict: bool,
        max_claims: int,
    ) -> tuple[int, Ints, Mask] | None:
        """Return the result of `RelationalSimulator.run`, or None to decline."""
        encoding = self._encoded(inputs, marked)
        while encoding is not None:
            result = self._schedule(encoding, inputs, queue, closed, strict=strict, max_claims=max_claims)
            # The first item is the claim count or a failure code. If the claims ran out of hosts, retry with more.
            if result is None or result[0] != TOO_FEW_HOSTS:
                return result
            encoding = self._encoding = self._encode(inputs, marked, HOST_GROWTH * len(encoding.hosts.new))
        return None

    def _schedule(
        self,
        encoding: _Encoding,
        inputs: SimulationInput,
        queue: Ints,
        closed: Sequence[int],
        *,
        strict: bool,
        max_claims: int,
    ) -> tuple[int, Ints, Mask] | None:
        # The kernel supports only bound volumes, and only with at most one NodeClaim.
        with_claims = queue[encoding.with_claims[queue]]
        volumes = encoding.volumes if len(with_claims) else None
        if len(with_claims) and (volumes is None or max_claims > 1 or self._needs_ledger(inputs.rows[with_claims])):
            return None
        # `host_masks` is a table of allowed hosts, and `mask_of_pod` each pod's row in it. Row 0 allows every host.
        if volumes is None:
            mask_of_pod: Ints = np.zeros(len(inputs.rows), dtype=np.int64)
            host_masks: Mask = np.ones_like(encoding.tables.present)[None]
        else:
            mask_of_pod, host_masks = volumes.masks(with_claims)
        target = np.full(len(inputs.rows), -1, dtype=np.int64)
        claim_options = np.zeros((max_claims, len(inputs.options.pool)), dtype=np.bool_)
        hosts = encoding.hosts
        result = schedule_with_constraints(
            queue,
            np.array(closed, dtype=np.int64),
            strict,
            inputs.pods,
            inputs.nodes,
            inputs.options,
            encoding.steps,
            hosts,
            encoding.tables,
            encoding.possible,
            mask_of_pod,
            host_masks,
            target,
            claim_options,
        )
        if volumes is not None and not _can_attach(volumes, hosts, with_claims, target, claim_options[0]):
            return None
        return result, target, claim_options[: max(result, 0)]

    def search(self, inputs: SimulationInput, search: SingleNodeSearch, marked: Mask, begin: int, skip: Mask) -> int:
        """Write the outcomes of the candidates from `begin` on.

        The search stops at the first candidate that is consolidatable, or has a pod with claims or in `skip`. Returns
        that candidate, or else the number of candidates.
        """
        encoding = self._encoded(inputs, marked)
        if encoding is None:
            return begin
        # By pod: whether the kernel cannot handle it. If every simulation includes such a pod, nothing is searched.
        stops = skip | encoding.with_claims
        if stops[search.base].any():
            return begin
        end = _first_candidate_with(stops, search, begin)
        found: int = find_consolidatable_with_constraints(
            begin,
            search.nodes[:end],
            search.price,
            search.option,
            search.head,
            search.pods,
            search.base,
            inputs.pods,
            inputs.nodes,
            inputs.options,
            encoding.steps,
            encoding.hosts,
            encoding.tables,
            encoding.possible,
            search.outcome,
        )
        return found

    def _needs_ledger(self, rows: Ints) -> bool:
        """Return whether one of these pods has a claim other than a bound volume."""
        ledger = claim_ledger(self._state.node_columns())
        pods = claiming_pods(self._state.pod_columns(rows))
        return not all(has_only_bound_volumes(ledger, pod) for pod in pods.values())

    # -- encoding ---------------------------------------------------------------------------

    def _encoded(self, inputs: SimulationInput, marked: Mask) -> _Encoding | None:
        if self._encoded_pods is not inputs.pods:
            self._encoding = self._encode(inputs, marked, 1)
            self._encoded_pods = inputs.pods
        return self._encoding

    def _encode(self, inputs: SimulationInput, marked: Mask, claims: int) -> _Encoding | None:
        """Set up the tables for an input, with hosts for `claims` NodeClaims in each domain."""
        if self._groups is not self._provider.groups:  # A DaemonSet has changed.
            self._read_groups(self._provider.groups)
        if self._steps is not None:
            self._steps.tables.undo(0)  # Undo all changes for the previous input.
        with self._cache.current(self._state.node_columns()) as tables:
            if tables is None:
                return None
            if self._steps is None or self._steps.tables is not tables:
                self._steps = StepTable(self._state, tables, self._relaxation)
            nodes = inputs.nodes
            steps = self._steps.prepare(inputs.rows, nodes.row[: nodes.ready], nodes.upcoming, self._options)
            if steps is None:
                return None
            return self._add_hosts(self._steps, steps, inputs, marked, claims)

    def _add_hosts(
        self, table: StepTable, steps: RelaxationSteps, inputs: SimulationInput, marked: Mask, claims: int
    ) -> _Encoding:
        """Remove the marked nodes from the tables, add the upcoming nodes and empty hosts, and return the encoding."""
        tables = table.tables
        with_claims = table.with_claims[steps.kind]
        index = claim_ledger(tables.nodes).index if with_claims.any() else None
        keys = topology_keys(tables.nodes.bound_specs)
        domains = self._claim_domains(keys | table.topology_keys(steps), index)

        # The new rows are the upcoming nodes, and then 1 + claims rounds of one empty host for each domain. `spare` has
        # the rows of these hosts, by round and domain. Round 0 stays empty, and NodeClaims take the later rounds.
        added = [self._templates[option] for option in inputs.nodes.upcoming.tolist()]
        first = len(tables.nodes) + len(added)
        added += domains.templates * (1 + claims)
        tables.remove_nodes(marked)
        tables.add_hosts(added)
        spare = np.arange(first, tables.node_count).reshape(1 + claims, -1)
        hosts = TopologyHosts(
            inputs.nodes.row, spare[0], spare[1:], domains.of_option, domains.values(tables.layout_keys)
        )
        volumes = None
        if index is not None:
            volumes = BoundVolumes(
                self._claim_filters, tables.nodes, marked, added, self._state.pod_columns(inputs.rows)
            )
        tables.make_room_in_log(len(inputs.rows) + len(inputs.nodes.row))
        arrays = tables.arrays()
        possible = arrays._replace(counts=np.zeros(len(arrays.counts), dtype=np.int64))
        return _Encoding(steps, hosts, arrays, possible, with_claims & bool(self._claim_filters), volumes)

    def _claim_domains(self, keys: frozenset[str], index: ClaimIndex | None) -> ClaimDomains:
        if (keys, index) not in self._domains:
            self._domains[keys, index] = claim_domains(self._templates, self._offerings.pool, keys, index)
        return self._domains[keys, index]


def _can_attach(volumes: BoundVolumes, hosts: TopologyHosts, pods: Ints, target: Ints, claim_options: Mask) -> bool:
    """Return whether the volumes of these pods stay within the attach limits, which the kernel does not update.

    target        : int64[P]  each pod's index in the input's nodes; one past them for the NodeClaim, or -1 for none
    claim_options : bool[G]   the launch options of the only NodeClaim. All are False if there is no NodeClaim
    """
    allowed_domains = hosts.domain[claim_options]
    claim_hosts = set(hosts.new[0, allowed_domains].tolist())
    # The NodeClaim may get any of its hosts, so each is checked. Without a NodeClaim, one check is enough.
    for claim_host in claim_hosts or {-1}:
        # The last entry is for the target -1 of an unplaced pod.
        host_of_target = np.append(hosts.of_node, [claim_host, -1])
        if not volumes.stay_within_limits(pods, host_of_target[target[pods]]):
            return False
    return True


def _first_candidate_with(is_unsupported: Mask, search: SingleNodeSearch, begin: int) -> int:
    """Return the first candidate from `begin` on that has an unsupported pod, or else the number of candidates."""
    # Candidate n has the entries of `search.pods` from `head[n]` up to `head[n + 1]`.
    start = search.head[begin]
    (offsets,) = is_unsupported[search.pods[start:]].nonzero()
    if not len(offsets):
        return len(search.nodes)
    first_unsupported_entry = start + offsets[0]
    return int(search.head.searchsorted(first_unsupported_entry, side="right")) - 1

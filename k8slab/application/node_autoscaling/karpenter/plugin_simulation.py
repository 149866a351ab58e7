"""Karpenter's scheduling simulation for pods with inter-pod constraints or preferences.

It applies the rules of `kernels.node_claims` one pod at a time, using the filter plugins. Consolidation with only
built-in filters and no GPU devices uses the compiled `node_claims_inter_pod` kernel instead.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from k8slab.application.node_autoscaling.karpenter.devices import TrialDevices
from k8slab.application.node_autoscaling.karpenter.inter_pod import Company, alike, company_of
from k8slab.application.node_autoscaling.karpenter.pools import Offerings
from k8slab.application.node_autoscaling.karpenter.preferences import Preferences, Step, matching
from k8slab.application.node_autoscaling.node_provider import NodeProviderPort
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import NodeColumns, PodColumns
from k8slab.domain.devices import asked_units
from k8slab.domain.node_autoscaling.karpenter.preferences import Relaxing
from k8slab.domain.node_autoscaling.node_template import NodeTemplate, columns_of, named, with_templates
from k8slab.domain.pod_spec import HOSTNAME, PodSpec
from k8slab.domain.ports import ClusterStatePort
from k8slab.policies.engine.compiled import is_static
from k8slab.policies.feasibility import gpu_filters, tracks_devices
from k8slab.policies.filtering import Filtering
from k8slab.policies.plugins import (
    Filter,
    GpuDeviceFit,
    InterPodAffinity,
    NodePorts,
    NodeResourcesFit,
    PodTopologySpread,
)
from k8slab.policies.plugins.base import Decision
from k8slab.policies.policy import Policy
from k8slab.policies.trial_placement import without_nodes

if TYPE_CHECKING:
    from k8slab.application.node_autoscaling.karpenter.simulation import Scene
    from k8slab.kernels.node_autoscaling.node_claims_columns import Pods

# Copies of the constants in kernels.node_claims, whose import would load numba.
PENDING, LEAVING, MOVING = range(3)
STUCK, MANY, UPCOMING = -1, -2, -3


class RelationalTrials:
    """The counterpart of `kernels.node_claims.schedule` for relational pods.

    A pod's preferences start as requirements. If it does not fit, they are relaxed one at a time (see `relaxations`)
    before the next pod is tried. If it still does not fit and has pod affinity or spread constraints, it is retried
    after all other pods, with its preferences restored. The simulation ends after a full pass that places no pod.

    Pods can be counted on a NodeClaim only if its topology domain (zone, rack, ...) is known. The first pod therefore
    fixes the claim to the domain of its cheapest feasible option. Upstream leaves the domain open for pods that do not
    constrain it.
    """

    def __init__(
        self, policy: Policy, state: ClusterStatePort, provider: NodeProviderPort, offerings: Offerings, *,
        relaxing: Relaxing,
    ) -> None:  # fmt: skip
        # Static filters and capacity are checked per option, because a claim has several.
        by_option = (NodeResourcesFit, GpuDeviceFit)
        self._gpu_filters = gpu_filters(policy) if tracks_devices(policy) else []
        kept = tuple(item for item in policy.filters if not (is_static(item) or isinstance(item, by_option)))
        self._policy = replace(policy.profiles[0], filters=kept)
        self._state = state
        self._provider = provider
        self._offerings = offerings
        self._relaxing = relaxing
        self._compiles = all(type(item) in (NodePorts, PodTopologySpread, InterPodAffinity) for item in kept)
        self._written: tuple[Pods, Company] | None = None

    def run(
        self, scene: Scene, queue: Ints, marked: Mask, closed: Sequence[int], *, strict: bool, most: int
    ) -> tuple[int, Ints, Mask]:
        """Return the claim count or a failure code, the targets and the options of each claim.

        The targets are int64[P], and the options bool[claims, G].

        queue  : indices into the input's pods, in scheduling order
        marked : bool[N]  nodes that are treated as removed, with their pods
        closed : further removed nodes, as indices into the input's nodes
        """
        state, gpu = self._state, self._gpu_filters
        if gpu and not asked_units(state.schema.names, state.pod_request[scene.rows[queue]]).any():
            gpu = []
        if strict and most == 1 and self._compiles and not gpu:
            return self._at_once(scene, queue, marked, closed)
        gone = marked.copy()
        gone[scene.nodes.row[list(closed)]] = True
        nodes = without_nodes(self._state.node_columns(), gone)
        pods = Preferences(self._state, scene.rows[queue], self._relaxing)
        world = _World(self._policy, nodes, pods, self._offerings, self._provider, scene, queue, closed, gpu)
        found, target = world.place_all(strict=strict, most=most), np.full(len(scene.rows), -1, dtype=np.int64)
        target[queue] = world.target
        return found, target, world.options()

    def _at_once(
        self, scene: Scene, queue: Ints, marked: Mask, closed: Sequence[int]
    ) -> tuple[int, Ints, Mask]:
        """Run the simulation in one kernel call. Consolidation repeats it for every candidate at every scan."""
        from k8slab.kernels.node_autoscaling.node_claims_inter_pod import schedule_in_company

        if self._written is None or self._written[0] is not scene.pods:
            self._written = scene.pods, self._write(scene, marked)
        is_open = scene.nodes.is_open.copy()
        is_open[list(closed)] = False
        target = np.full(len(scene.rows), -1, dtype=np.int64)
        left = np.zeros(len(scene.options.pool), dtype=np.bool_)
        found = schedule_in_company(
            queue, np.array(closed, dtype=np.int64), scene.pods, scene.nodes._replace(is_open=is_open), scene.options,
            *self._written[1], target, left,
        )  # fmt: skip
        return found, target, left[None][: max(found, 0)]

    def _write(self, scene: Scene, marked: Mask) -> Company:
        nodes, groups = without_nodes(self._state.node_columns(), marked), self._provider.groups
        kind, sample = alike(self._state.pod_columns(scene.rows))
        pods = Preferences(self._state, scene.rows[sample], self._relaxing)
        coming = [named(groups[g].template, f"coming-{k}") for k, g in enumerate(scene.nodes.coming.tolist())]
        templates = [group.template for group in groups]
        domains = _domains(templates, self._offerings, nodes, pods.columns)
        return company_of(
            self._policy, nodes, coming, scene.nodes.row, templates, domains, self._offerings, kind, pods
        )


class _Suitable(NamedTuple):
    """The targets that pass a pod's filters, ignoring capacity.

    `columns` is a mask over the snapshot's nodes, `nodes` is bool[M], and `options` is bool[G].
    """

    columns: Mask
    nodes: Mask
    options: Mask


class _World:
    """The state of one simulation: existing nodes, upcoming nodes, claims and empty nodes in each domain."""

    def __init__(
        self, policy: Policy, nodes: NodeColumns, pods: Preferences, offerings: Offerings, provider: NodeProviderPort,
        scene: Scene, queue: Ints, closed: Sequence[int], gpu_filters: Sequence[Filter],
    ) -> None:  # fmt: skip
        self._policy = policy
        self._nodes = nodes
        self._pods = pods
        self._offerings = offerings
        self._scene = scene
        self._duty, self._class = scene.pods.duty[queue], scene.pods.pod_class[queue].tolist()
        self._request = scene.pods.request
        self._free = scene.nodes.free[scene.nodes.row]
        self._open = scene.nodes.is_open.copy()
        self._open[list(closed)] = False
        self._remaining = scene.options.remaining.copy()
        coming = np.repeat(np.arange(len(provider.groups)), provider.upcoming()).tolist()
        self._coming = [named(provider.groups[g].template, f"coming-{k}") for k, g in enumerate(coming)]
        templates = [group.template for group in provider.groups]
        self._templates = columns_of(templates, nodes.schema)
        self._devices = TrialDevices(gpu_filters, nodes, self._coming, self._templates, pods.columns)
        self._domain, self._spare = _domains(templates, offerings, nodes, pods.columns)
        self._claims: list[NodeTemplate] = []
        self._count: list[int] = []
        self._order: list[int] = []
        self._used: list[Ints] = []
        self.left: list[Mask] = []
        self.target = np.full(len(queue), -1, dtype=np.int64)
        self._renew()

    def options(self) -> Mask:
        """Return the remaining options of each claim, bool[claims, G]."""
        return np.array(self.left, dtype=np.bool_).reshape(len(self.left), len(self._offerings.pool))

    def place_all(self, *, strict: bool, most: int) -> int:
        """Place all pods, and return the number of claims or a failure code."""
        must = (self._duty != PENDING) & strict
        waiting, in_vain = deque(range(len(must))), 0
        while in_vain < len(waiting):
            pod = waiting.popleft()
            failed = STUCK
            for step in self._pods.steps(pod):
                failed = self._place(pod, step, strict=strict, most=most)
                if failed != STUCK:
                    break
            if failed in (MANY, UPCOMING):
                return failed
            if not failed:
                in_vain = 0
            elif self._pods.wants_others(pod):
                waiting.append(pod)
                in_vain += 1
            elif must[pod]:
                return STUCK
        return STUCK if must[list(waiting)].any() else len(self.left)

    def _place(self, pod: int, step: Step, *, strict: bool, most: int) -> int:
        """Place a pod under the requirements of one relaxation step. Return 0 or a failure code."""
        scene, c = self._scene, self._class[pod]
        suits, request = self._suitable(step, c), self._request[c]
        if suits is None:
            return STUCK
        room = ((request <= 0) | (request <= self._free)).all(axis=1)
        room &= self._devices.fit_nodes(pod)[scene.nodes.row]
        nodes = np.flatnonzero(self._open & suits.nodes & room)
        if len(nodes):
            if strict and self._duty[pod] == MOVING and nodes[0] >= scene.nodes.ready:
                return UPCOMING
            self._free[nodes[0]] -= request
            self._devices.add_to_node(pod, int(scene.nodes.row[nodes[0]]))
            self._put(pod, int(nodes[0]))
            return 0
        if self._on_claim(pod, c, suits):
            return 0
        opened = self._new(c, suits._replace(options=self._devices.fit_claim(pod, len(self.left), suits.options)))
        if opened is None:
            return STUCK
        if len(self.left) == most:
            return MANY
        self._add(pod, c, opened)
        return 0

    def _suitable(self, step: Step, c: int) -> _Suitable | None:
        scene = self._scene
        nodes = scene.allowed(c) & matching(step.node, self._snapshot.nodes)[scene.nodes.row]
        options = scene.options.on_option[c] & matching(step.node, self._templates)
        if not (nodes.any() or options.any()):
            return None
        decisions = [Decision.on(self._snapshot, row) for row in step.rows]
        columns = np.logical_and.reduce([Filtering.of(self._policy.filters, one).feasible for one in decisions])
        return _Suitable(columns, nodes & columns[scene.nodes.row], options)

    def _on_claim(self, pod: int, c: int, suits: _Suitable) -> bool:
        self._order.sort(key=lambda claim: self._count[claim])
        for claim in self._order:
            target = len(self._open) + claim
            options = self.left[claim] & suits.options & self._holds(c, self._used[claim])
            options = self._devices.fit_claim(pod, claim, options)
            if suits.columns[self._at[target]] and options.any():
                self.left[claim] = options
                self._used[claim] = self._used[claim] + self._request[c]
                self._count[claim] += 1
                self._put(pod, target)
                return True
        return False

    def _holds(self, c: int, used: Ints) -> Mask:
        """Return the options, bool[G], that fit a pod of class c in addition to `used`."""
        request = self._request[c]
        return np.asarray(((request <= 0) | (used + request <= self._offerings.room)).all(axis=1))

    def _new(self, c: int, suits: _Suitable) -> Mask | None:
        """Return the options of a new claim, bool[G], from one domain of the first pool that fits, or None."""
        offerings = self._offerings
        for k in range(len(self._remaining)):
            able = suits.options & self._holds(c, np.zeros_like(self._request[c])) & (offerings.pool == k)
            able &= (offerings.capacity <= self._remaining[k]).all(axis=1)
            for option in offerings.ranked(able).tolist():
                if suits.columns[self._empty[self._domain[option]][0]]:
                    return np.asarray(able & (self._domain == self._domain[option]))
        return None

    def _add(self, pod: int, c: int, options: Mask) -> None:
        offerings, claim = self._offerings, len(self.left)
        option = int(np.flatnonzero(options)[0])
        self._remaining[int(offerings.pool[option])] -= offerings.capacity[options].max(axis=0)
        domain = self._domain[option]
        self._claims.append(named(self._spare[domain], f"claim-{claim}"))
        self.left.append(options)
        self._used.append(self._request[c].copy())
        self._count.append(1)
        self._order.append(claim)
        if len(self._empty[domain]) > 1:
            self._at.append(self._empty[domain].pop())
        else:
            self._renew()
        self._put(pod, len(self._open) + claim)

    def _put(self, pod: int, target: int) -> None:
        self.target[pod] = target
        if (claim := target - len(self._open)) >= 0:
            self._devices.add_to_claim(pod, claim, self.left[claim])
        self._snapshot.assume(pod, self._at[target])

    def _renew(self) -> None:
        """Rebuild the snapshot with the current claims and several empty nodes per domain.

        The first empty node of a domain stays empty. The others become later claims, because a rebuild for each claim
        would dominate the run time.
        """
        claims, domains = len(self._claims), len(self._spare)
        first = len(self._nodes) + len(self._coming)
        spare = [
            named(one, f"spare-{domain}-{k}") for k in range(1 + min(max(claims, 1), 32))
            for domain, one in enumerate(self._spare)
        ]  # fmt: skip
        columns = with_templates(self._nodes, [*self._coming, *self._claims, *spare])
        self._snapshot = self._policy.snapshot(columns, self._pods.columns)
        # As in the simulation input, upcoming nodes follow all node rows of the state.
        self._at = [*self._scene.nodes.row.tolist(), *range(first, first + claims)]
        self._empty = [list(range(first + claims + domain, len(columns), domains)) for domain in range(domains)]
        placed = np.flatnonzero(self.target >= 0)
        if len(placed):
            self._snapshot.assume_all(placed, np.array(self._at, dtype=np.int64)[self.target[placed]])


def _domains(
    templates: Sequence[NodeTemplate], offerings: Offerings, nodes: NodeColumns, pods: PodColumns
) -> tuple[Ints, list[NodeTemplate]]:
    """Group the options by pool and by the topology labels that the pods' constraints use.

    Returns the domain of each option, int64[G], and an empty node for each domain.
    """
    keys = sorted({key for spec in (*nodes.bound_specs, *pods.specs.values) if spec for key in _topology_keys(spec)})
    values = [
        (pool, *(template.labels.get(key) for key in keys))
        for pool, template in zip(offerings.pool.tolist(), templates, strict=True)
    ]
    distinct = list(dict.fromkeys(values))
    spare = []
    for one in distinct:
        alike = [template for template, other in zip(templates, values, strict=True) if other == one]
        shared = set.intersection(*(set(template.labels.items()) for template in alike))
        spare.append(replace(alike[0], labels=dict(sorted(shared))))
    return np.array([distinct.index(one) for one in values], dtype=np.int64), spare


def _topology_keys(spec: PodSpec) -> set[str]:
    keys = {term.topology_key for term in (*spec.affinity, *spec.anti_affinity)}
    spread = {one.topology_key for one in spec.spread if one.hard}
    if spread:
        # A spread constraint ignores nodes that the pod may not use, so these keys matter too.
        keys |= {key for key, _ in spec.node_selector}
        keys |= {rule.key for term in spec.node_required or () for rule in term.expressions}
    return (keys | spread) - {HOSTNAME}

"""Leave the unusual instance types of a catalog out of a plan, and find what they would save."""

import math
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.domain.cluster.resources import is_extended
from k8slab.domain.cluster.selectors import node_value_matches
from k8slab.operations.plans.allowances import Allow
from k8slab.operations.plans.answers import CheapestNodesPlan
from k8slab.operations.plans.effort import Effort
from k8slab.operations.plans.limits import nodes_left_alone
from k8slab.operations.plans.new_nodes.cheapest import CheapestNodes
from k8slab.operations.plans.new_nodes.current_nodes import CurrentNodes
from k8slab.operations.plans.new_nodes.node_search import Survive
from k8slab.operations.plans.reserves import Reserves
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.sizing.trial import Trial
from k8slab.operations.plans.stranded import already_stranded
from k8slab.simulation.node_autoscaling import providers
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue
from k8slab.simulation.node_autoscaling.instance_types import PLATFORM_LABELS, TYPE_LABEL, InstanceType
from k8slab.simulation.node_autoscaling.node_labels import ARCH, required_rules

# The types for which each comparison searches again.
_COMPARISONS: Final = (
    frozenset({Allow.OTHER_ARCHITECTURE}),
    frozenset({Allow.BURSTABLE}),
    frozenset({Allow.OTHER_ARCHITECTURE, Allow.BURSTABLE}),
)
_EFFORT_OF_COMPARISON: Final = 0.25
# The ends of the label keys by which a pod names a type, its family or its category.
_TYPE_KEYS: Final = ("/instance-type", "-family", "/instance-category")
# These categories have usual and unusual types.
_GENERAL_CATEGORIES: Final = frozenset("cmr")


class LeftOut(NamedTuple):
    """A row of `CheapestNodesPlan.left_out`."""

    allow: str
    types: int
    saving_per_hour: float


class TypeChoice:
    """Decides which types of a catalog a plan for a cluster may use.

    needs : by type, the values of `allow` without which a plan may not use the type
    """

    def __init__(self, cluster: Settled, catalogue: InstanceCatalogue) -> None:
        self._catalogue = catalogue
        machines = [
            (name, platform.architecture)
            for name, platform in zip(_types_of(cluster), cluster.origins.platforms, strict=True)
            if not platform.is_virtual
        ]
        self._in_use = {name for name, _ in machines}
        self._architectures = {architecture for _, architecture in machines}
        pods = cluster.state.pod_columns(np.concatenate([cluster.relocating, cluster.pending]))
        # The distinct specs of the pods to place, and the types, families and categories that they select by name.
        self._specs = {pods.spec(index) for index in np.unique(pods.specs.codes, return_index=True)[1].tolist()}
        self._named = set(_named_types(self._specs))
        types = [providers.with_named_hardware(item) for item in catalogue.values()]
        types = [item for item in types if not providers.runs_macos(providers.type_name(item))]
        running = [item for item in types if providers.type_name(item) in self._in_use]
        self._runs_burstable = any(map(providers.is_burstable, self._in_use)) or any(item.burstable for item in running)
        self._special_families = {providers.family_of(name) for name in self._in_use if providers.is_special(name)}
        requested = {pods.schema.names[row] for row in np.flatnonzero(pods.requests.any(axis=0))}
        known = [item for item in types if not self._is_unknown_special(item)]
        nodes = cluster.nodes
        present = {nodes.schema.names[row] for row in np.flatnonzero(nodes.allocatable.any(axis=1))}
        # The devices that pods request, and that neither the cluster nor a familiar type has. A special type that
        # offers such a device needs no permission.
        absent_devices = {name for name in requested - present if is_extended(name)}
        offered_by_known = {name for item in known for name in _offered_resources(item)}
        self._lacking_devices = absent_devices - offered_by_known
        self.needs = {item.name: self._needs(item) for item in types}

    def unavoidable(self) -> frozenset[Allow]:
        """Return the values of `allow` without which no type is left.

        Each value in turn rules out the types that need it. If it would rule out all remaining types, it is granted.
        """
        found: set[Allow] = set()
        remaining = list(self.needs.values())
        for value in (Allow.OTHER_ARCHITECTURE, Allow.SPECIAL, Allow.BURSTABLE):
            if others := [needs for needs in remaining if value not in needs]:
                remaining = others
            else:
                found.add(value)
        return frozenset(found)

    def catalogue(self, allow: frozenset[Allow]) -> InstanceCatalogue:
        """Return the types that need no more than `allow`."""
        types = [self._catalogue[name] for name, needs in self.needs.items() if needs <= allow]
        return InstanceCatalogue(types, self._catalogue.source)

    def _needs(self, listed: InstanceType) -> frozenset[Allow]:
        name = providers.type_name(listed)
        family = providers.family_of(name)
        category = re.split(r"\d", family)[0]  # The category of the family g5 is g.
        if name in self._in_use or self._named & {name, family, category}:
            return frozenset()
        needs = set()
        architecture = listed.labels.get(ARCH, PLATFORM_LABELS[ARCH])
        if architecture not in self._architectures and not self._is_required(architecture):
            needs.add(Allow.OTHER_ARCHITECTURE)
        if providers.has_bursts(listed) and not self._runs_burstable:
            needs.add(Allow.BURSTABLE)
        if self._is_unknown_special(listed) and not self._lacking_devices & _offered_resources(listed):
            needs.add(Allow.SPECIAL)
        return frozenset(needs)

    def _is_unknown_special(self, listed: InstanceType) -> bool:
        """Return whether a type is special and of a family that the cluster lacks, so that its GPUs may differ."""
        name = providers.type_name(listed)
        return providers.is_special(name) and providers.family_of(name) not in self._special_families

    def _is_required(self, architecture: str) -> bool:
        """Return whether some pod accepts an architecture, and none of the cluster's."""
        return any(
            _accepts(spec, architecture) and not any(_accepts(spec, other) for other in self._architectures)
            for spec in self._specs
            if spec.node_selector or spec.node_required
        )


def plan_usual_types(
    cluster: Settled,
    catalogue: InstanceCatalogue,
    headroom: float,
    survive: Survive | None,
    effort: Effort,
    trial: Trial | None = None,
    max_types: int | None = None,
    accept: Sequence[str] = (),
) -> CheapestNodesPlan:
    """Return the plan of `ClusterWhatIf.cheapest_nodes`."""
    reserves = Reserves(cluster, headroom, None if survive is None else survive.value)
    current = CurrentNodes(cluster, catalogue, reserves, effort, trial, accept)
    if cluster.workers.any() and set(np.flatnonzero(cluster.workers)) <= nodes_left_alone(cluster, catalogue).keys():
        return current.left_alone()
    choice = TypeChoice(cluster, catalogue)
    allow = cluster.allow | choice.unavoidable()

    def search(allowed: frozenset[Allow], limits: Effort) -> CheapestNodes:
        settled = cluster if allowed == cluster.allow else Settled(cluster.baseline, allow=allowed)
        return CheapestNodes(settled, choice.catalogue(allowed), headroom, survive, limits)

    usual = search(allow, effort)
    found = usual.plan()
    if max_types is None:
        effort.unsimulated = lambda: found
    unlimited = usual.with_migration(found, current, trial)
    plan = unlimited if max_types is None else usual.with_type_limit(unlimited, max_types, current, trial)
    # For each type that was left out, the values of `allow` that it lacks.
    lacking = [needs - allow for needs in choice.needs.values() if not needs <= allow]
    quick = Effort(effort.factor * _EFFORT_OF_COMPARISON, effort.seed, progress=effort.progress)
    quick.interrupted = effort.interrupted
    rows = []
    for more in _COMPARISONS:
        added = [needs for needs in lacking if needs <= more]
        # Skip a comparison unless the types that it adds need all its values. Otherwise, it repeats a smaller one.
        needed_values = frozenset().union(*added)
        if needed_values != more:
            continue
        saving = math.nan
        with quick.interruptible():
            if not (quick.interrupted or _has_unknown_prices(plan)):
                saving = _saving(unlimited, search(allow | more, quick))
        rows.append(LeftOut(",".join(sorted(more)), len(added), saving))
    if count := sum(Allow.SPECIAL in needs for needs in lacking):
        rows.append(LeftOut(Allow.SPECIAL.value, count, math.nan))
    left_out = pd.DataFrame(rows, columns=LeftOut._fields) if rows else None
    plan = replace(plan._with_actions(), already_stranded=already_stranded(cluster, plan.stranded, plan.survive))
    return replace(plan, left_out=left_out, interrupted=plan.interrupted or quick.interrupted)


def _saving(plan: CheapestNodesPlan, search: CheapestNodes) -> float:
    """Return how much less the result of another search costs, or NaN if that is for other pods."""
    other = search.plan()
    if (other.kept, len(other.unplaced), len(other.stranded)) != (plan.kept, len(plan.unplaced), len(plan.stranded)):
        return math.nan
    return max(min(plan.cost_per_hour, plan.drain_cost_per_hour) - other.cost_per_hour, 0.0)


def _has_unknown_prices(plan: CheapestNodesPlan) -> bool:
    """Return whether new spot nodes may have the on-demand price in place of their own."""
    return bool(plan.unpriced) and bool((plan.nodes["capacity_type"] == "spot").any())


def _types_of(cluster: Settled) -> list[str]:
    nodes = cluster.origins.cluster
    return (
        [name or "" for name in nodes.labels[TYPE_LABEL].to_array()]
        if TYPE_LABEL in nodes.labels
        else [""] * len(nodes)
    )


def _named_types(specs: Iterable[PodSpec]) -> Iterator[str]:
    """Yield the types, families and categories that pods select."""
    for rule in {rule for spec in specs for rule in required_rules(spec)}:
        if rule.operator == "In" and rule.key.endswith(_TYPE_KEYS):
            yield from (value for value in rule.values if value and value not in _GENERAL_CATEGORIES)


def _offered_resources(listed: InstanceType) -> set[str]:
    return {name for name, amount in listed.amounts().items() if amount}


def _accepts(spec: PodSpec, architecture: str) -> bool:
    keys = (ARCH, f"beta.{ARCH}")
    if any(key in keys and value != architecture for key, value in spec.node_selector):
        return False
    return spec.node_required is None or any(
        all(node_value_matches(rule, architecture) for rule in term.expressions if rule.key in keys)
        for term in spec.node_required
    )

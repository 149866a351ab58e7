"""Replace the requests of a dump's pods with a VerticalPodAutoscaler's recommendations, or with measured usage.

Both sources take the same path: usage is first turned into a made-up VerticalPodAutoscaler that recommends it.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from fractions import Fraction
from typing import Any, Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab.datasets.kubernetes.admission import Admission
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.keda import horizontal_autoscalers
from k8slab.datasets.kubernetes.requests import effective_requests, is_sidecar, pod_total
from k8slab.domain.admission.limit_range import LimitRangeItem
from k8slab.domain.arrays import Floats
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.operations.plans.commands.steps import Step
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.sizing import caveats
from k8slab.operations.plans.sizing.caveats import notice_about
from k8slab.operations.plans.sizing.left_alone import excluded, holds_at_maximum, why_unknown, why_unreachable
from k8slab.operations.plans.sizing.measurements import WHOLE_POD, Measurements, Series, measure, running_workloads
from k8slab.operations.plans.sizing.patches import (
    Changes,
    Targets,
    changed_resources,
    container_requests,
    patch_of,
    patched_pod,
)
from k8slab.operations.plans.sizing.rollouts import ResizedInPlace, with_pods
from k8slab.operations.plans.sizing.rule import UNITS, SizingRule, divided
from k8slab.operations.removal.drain_blockers import BlockCause
from k8slab.operations.what_if.baseline import Baseline
from k8slab.operations.what_if.change import Names
from k8slab.operations.what_if.output.text import FITS_NO_NODE
from k8slab.simulation.adoption.hpa_versions import as_version_2
from k8slab.simulation.adoption.mutations import CONTAINER_LISTS, only_recommends, with_recommendation
from k8slab.simulation.adoption.workloads import AdoptedWorkload
from k8slab.simulation.workloads.usage_input import WORKLOADS
from k8slab.units import amount, counted

VPA: Final = "vpa"
_KIND: Final = "VerticalPodAutoscaler"
_HPA: Final = "HorizontalPodAutoscaler"
_COLUMNS: Final = ["workload", "container", "pods", "old_cpu_milli", "cpu_milli", "old_memory_bytes", "memory_bytes"]
# A rollout could move a pod that no drain can evict to a node that the plan drains.
_NO_EVICTION: Final = (BlockCause.BUDGET_EXHAUSTED, BlockCause.SEVERAL_BUDGETS)


class Resized(NamedTuple):
    """The cluster with other requests.

    baseline : the cluster in which the pods have the new requests
    frame    : the `resized` frame of a plan
    notices  : what the input leaves open
    steps    : the commands that set the requests in the real cluster
    measured : the usage behind the requests, which is empty for the recommendations of a VPA
    left_alone : the frame of that name of a plan
    """

    baseline: ResizedInPlace
    frame: pd.DataFrame
    notices: list[Notice]
    steps: tuple[Step, ...]
    measured: Measurements
    left_alone: pd.DataFrame


class _Recommended(NamedTuple):
    """By workload, an autoscaler that recommends its new requests."""

    autoscalers: dict[str, ApiObject]
    notices: list[Notice]
    measured: Measurements


class _Proposal(NamedTuple):
    """A pod of a workload, the same pod as the source wants it, and by container and resource why a request stays."""

    pod: ApiObject
    wanted: ApiObject
    kept: dict[tuple[str, str], str]

    @property
    def changes(self) -> Changes:
        return changed_resources(self.pod, self.wanted, self.kept)

    @property
    def result(self) -> ApiObject:
        return patched_pod(self.pod, self.changes)

    def requests(self) -> list[tuple[str, str]]:
        """Return the container and the resource of each request that still changes."""
        return [(name, resource) for name, own in self.changes.items() for resource in own.get("requests", ())]

    def keep(self, reason: str, resource: str | None = None) -> None:
        """Give up the remaining changes, or those of one resource."""
        self.kept.update({(name, own): reason for name, own in self.requests() if resource in (None, own)})

    def grows(self, resource: str) -> bool:
        """Return whether the changes raise a request that the pod has."""
        return 0 < pod_total(self.pod).get(resource, 0) < pod_total(self.result).get(resource, 0)


def resized(baseline: Baseline, requests: Any, rule: SizingRule | None = None, exclude: Names = ()) -> Resized:
    """Return the cluster in which the pods have other requests. Raises InputError if the source applies to no pod."""
    workloads = running_workloads(baseline)
    rule = rule or SizingRule.of()
    uses_vpa = isinstance(requests, str) and requests == VPA
    if uses_vpa and rule != SizingRule.of():
        raise InputError("percentile, margin and floor apply to usage, and not to the recommendations of a VPA")
    cluster = Settled(baseline, move_local_data=True)
    kept = _kept_workloads(cluster, exclude, uses_vpa=uses_vpa)
    found = _from_vpa(baseline.dump, workloads) if uses_vpa else _from_usage(baseline, requests, rule)
    hpas = {name: as_version_2(hpa) for hpa, name in _targeted(baseline.dump, workloads, _HPA) if name}
    # Without measurements, the status of each HPA gives the load.
    load = measure(baseline, WORKLOADS) if uses_vpa and hpas else found.measured
    admission = Admission(baseline.dump.copy())
    largest = dict(zip(cluster.nodes.schema.names, cluster.nodes.allocatable.max(axis=1), strict=True))
    proposals = {}
    for name, autoscaler in found.autoscalers.items():
        workload = workloads[name]
        pod = workload.pods[0]
        ranges = admission.limit_ranges(pod.namespace)
        if not uses_vpa:  # The limits stay as they are, so only the minimums bound a request.
            ranges = [replace(item, max={}) for item in ranges]
        proposal = proposals[name] = _Proposal(pod, _recommended_pod(pod, autoscaler, ranges), {})
        for key in proposal.requests():
            reason = kept.get(name) or why_unreachable(workload, *key) or why_unknown(workload, *key, found.measured)
            if reason:
                proposal.kept[key] = reason
        for resource in (CPU, MEMORY):
            is_read = name in hpas and not proposal.grows(resource)
            if is_read and holds_at_maximum(hpas[name], proposal.result, resource, load.by_workload.get(name, [])):
                proposal.keep("HPA at its maximum", resource)
            if amount(resource, pod_total(proposal.result).get(resource, 0)) > largest[resource]:
                proposal.keep(FITS_NO_NODE)
        if admission.rejection(proposal.result):
            proposal.keep("rejected by admission")
    changed = _with_finished_rollouts(baseline, proposals)
    results = {name: proposals[name].result for name in changed.patched}
    found.measured.unevaluated += caveats.container_metrics(hpas, results)
    notices = [*found.notices, *caveats.side_effects(workloads, results)]
    steps = tuple(
        patch_of(workloads[name].controller, workloads[name].pods, proposals[name].changes, changed.minutes_for(name))
        for name in results
    )
    rows = [row for name, pod in results.items() for row in _rows(workloads[name], pod)]
    return Resized(
        changed, pd.DataFrame(rows, columns=_COLUMNS), notices, steps, found.measured, _left(workloads, proposals)
    )


def _kept_workloads(cluster: Settled, exclude: Names, *, uses_vpa: bool) -> dict[str, str]:
    """Return the workloads that keep all their requests, each with the reason."""
    baseline = cluster.baseline
    workloads = baseline.adoption.workloads_by_name
    kept = {cluster.subject(item.pod): "disruption budget" for item in cluster.blockers if item.cause in _NO_EVICTION}
    for autoscaler, name in _targeted(baseline.dump, workloads):
        if name and not uses_vpa and not only_recommends(autoscaler):
            kept[name] = "set by a VPA"
    return kept | dict.fromkeys(excluded(exclude, workloads), "excluded")


def _with_finished_rollouts(baseline: Baseline, proposals: Mapping[str, _Proposal]) -> ResizedInPlace:
    """Return the resized cluster, after giving up the proposals whose rollout fails."""
    workloads = running_workloads(baseline)
    # Cuts come first, and a failed rollout gets a second attempt at the end, because the others may make room for it.
    order = sorted(proposals, key=lambda name: proposals[name].grows(CPU) or proposals[name].grows(MEMORY))
    retried: set[str] = set()
    while True:
        changes = {name: own for name in order if (own := proposals[name].changes)}
        old = {baseline.dump.get("Pod", pod.full_name) or pod: name for name in changes for pod in workloads[name].pods}
        new = [patched_pod(pod, changes[name]) for pod, name in old.items()]
        changed = ResizedInPlace(**with_pods(baseline, new), patched=list(changes), old_pods=list(old))
        failed = changed.failed_rollouts()
        if not failed:
            return changed
        for name in failed & retried:
            proposals[name].keep("no room for the rollout")
        retried |= failed
        order.sort(key=lambda name: name in retried)


def _left(workloads: Mapping[str, AdoptedWorkload], proposals: Mapping[str, _Proposal]) -> pd.DataFrame:
    """Return the changes that were given up, with a row for each container and reason."""
    rows = []
    for name, proposal in proposals.items():
        for reason in dict.fromkeys(proposal.kept.values()):
            others = [*proposal.requests(), *(key for key, own in proposal.kept.items() if own != reason)]
            pod = patched_pod(proposal.pod, changed_resources(proposal.pod, proposal.wanted, others))
            rows += [(*row, reason) for row in _rows(workloads[name], pod)]
    return pd.DataFrame(rows, columns=[*_COLUMNS, "reason"])


def _unused(noun: str, names: Sequence[str]) -> list[Notice]:
    return notice_about("unused-requests", "Skipped {} without new requests for a running workload", noun, names)


def overcommitted(usage: pd.DataFrame) -> list[Notice]:
    """Return the notice about nodes of a plan that are too small for the new requests of the pods that stay on them."""
    after = usage[usage["when"] == "after"]
    lacks_cpu = after["requested_cpu_milli"] > after["allocatable_cpu_milli"]
    names = after.loc[
        lacks_cpu | (after["requested_memory_bytes"] > after["allocatable_memory_bytes"]), "node"
    ].tolist()
    if not names:
        return []
    message = f"The new requests exceed the capacity of {counted(len(names), 'node')}, such as {names[0]}."
    return [Notice("overcommitted", message, len(names))]


def _targeted(
    dump: Dump, workloads: Mapping[str, AdoptedWorkload], kind: str = _KIND
) -> Iterator[tuple[ApiObject, str | None]]:
    """Yield each autoscaler of a kind with its workload."""
    names = {(item.controller.kind, item.controller.full_name): name for name, item in workloads.items()}
    for autoscaler in horizontal_autoscalers(dump) if kind == _HPA else dump.of(kind):
        target = autoscaler.spec.inside("scaleTargetRef" if kind == _HPA else "targetRef")
        yield autoscaler, names.get((target.text("kind"), f"{autoscaler.namespace}/{target.text('name')}"))


def _from_vpa(dump: Dump, workloads: Mapping[str, AdoptedWorkload]) -> _Recommended:
    """Return the autoscalers of the dump, as if they were turned on."""
    found = {}
    unused = []
    for autoscaler, name in _targeted(dump, workloads):
        if name is None or not autoscaler.status.inside("recommendation").items("containerRecommendations"):
            unused.append(autoscaler.full_name)
            continue
        spec = {**autoscaler.spec.content, "updatePolicy": {}}
        found[name] = replace(autoscaler, content={**autoscaler.content, "spec": spec})
    if not found:
        raise InputError("the dump has no VerticalPodAutoscaler with a recommendation for a workload that has pods")
    return _Recommended(found, _unused(_KIND, unused), Measurements())


def _from_usage(baseline: Baseline, source: Any, rule: SizingRule) -> _Recommended:
    """Return autoscalers that recommend what the rule gives."""
    workloads = running_workloads(baseline)
    measured = measure(baseline, source)
    if not measured.series:
        example = (
            f". For example, the dump has no {measured.unused[0]!r}, or that has no sample" if measured.unused else ""
        )
        raise InputError(f"no row of the usage table names a workload of the dump, or a pod of one{example}")
    measured.unevaluated += caveats.implausible_memory(measured)
    found = {}
    for name, series in measured.by_workload.items():
        pod = workloads[name].pods[0]
        found[name] = _as_autoscaler(pod, _targets(pod, series, rule))
    notices = [
        Notice("usage-as-requests", rule.describe()),
        *measured.notices,
        *caveats.implausible_cpu(measured, workloads),
        *caveats.partly_measured(measured, workloads),
        *_unused("row" if measured.history is None else "name", measured.unused),
        *caveats.single_sample(measured),
    ]
    return _Recommended(found, notices, measured)


def _targets(pod: ApiObject, series: Sequence[Series], rule: SizingRule) -> Targets:
    """Return the requests for the samples of a workload. Those of a container prevail over those of the whole pod."""
    samples: defaultdict[tuple[str, str], list[Floats]] = defaultdict(list)
    for item in series:
        samples[item.container, item.resource].append(item.values[~np.isnan(item.values)])
    current = container_requests(pod)
    targets: defaultdict[str, dict[str, Fraction]] = defaultdict(dict)
    for (container, resource), values in sorted(samples.items()):
        total = rule.request(resource, np.concatenate(values))
        shares = _shares(pod, resource, total) if container == WHOLE_POD else {container: total}
        for name, share in shares.items():
            # An HPA cannot compute the utilization of a request of 0.
            least = max(rule.floor[resource], 1 if resource == CPU else 0)
            # An init container that ends before the others start keeps its requests.
            if name in current:
                targets[name][resource] = Fraction(max(share, least), UNITS[resource])
    return targets


def _shares(pod: ApiObject, resource: str, total: int) -> dict[str, int]:
    """Divide a pod's usage among its containers in proportion to their requests, or equally if they have none."""
    weights = {}
    limits = {}
    for container in pod.spec.items("containers"):
        resources = container.inside("resources")
        weights[container.text("name")] = amount(resource, effective_requests(resources).get(resource, 0))
        if limit := resources.quantities("limits").get(resource):
            limits[container.text("name")] = amount(resource, limit)
    requesting = {name: weight for name, weight in weights.items() if weight}
    return divided(total, requesting or dict.fromkeys(weights, 1), limits)


def _as_autoscaler(pod: ApiObject, targets: Targets) -> ApiObject:
    listed = [{"containerName": name, "target": target} for name, target in targets.items()]
    content = {
        "metadata": {"name": pod.name, "namespace": pod.namespace},
        "spec": {"resourcePolicy": {"containerPolicies": [{"containerName": "*", "controlledValues": "RequestsOnly"}]}},
        "status": {"recommendation": {"containerRecommendations": listed}},
    }
    return replace(pod, kind=_KIND, content=content, previous=None)


def _recommended_pod(pod: ApiObject, autoscaler: ApiObject, ranges: list[LimitRangeItem]) -> ApiObject:
    """Return a pod with an autoscaler's requests. Unlike in Kubernetes, they also apply to sidecars."""
    sidecars = [item.content for item in pod.spec.items("initContainers") if is_sidecar(item)]
    containers = [item.content for item in pod.spec.items("containers")]
    flat = replace(pod, content={**pod.content, "spec": {"containers": [*containers, *sidecars]}})
    changed = with_recommendation(flat, autoscaler, ranges).spec.items("containers")
    by_name = {item.text("name"): item.content for item in changed}
    lists = {key: pod.spec.items(key) for key in CONTAINER_LISTS}
    resized_lists = {key: [by_name.get(item.text("name"), item.content) for item in lists[key]] for key in lists}
    return replace(pod, content={**pod.content, "spec": {**pod.spec.content, **resized_lists}})


def _rows(workload: AdoptedWorkload, resized_pod: ApiObject) -> Iterator[tuple[Any, ...]]:
    """Yield the `_COLUMNS` of the containers whose requests change."""
    before = container_requests(workload.pods[0])
    for name, after in container_requests(resized_pod).items():
        if after != before[name]:
            amounts = [amount(key, side.get(key, 0)) for key in (CPU, MEMORY) for side in (before[name], after)]
            yield workload.part.name, name, len(workload.pods), *amounts

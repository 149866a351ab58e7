"""Replace the requests of a dump's pods with a VerticalPodAutoscaler's recommendations, or with measured usage.

Both sources take the same path: usage is first turned into a made-up VerticalPodAutoscaler that recommends it.
"""

from __future__ import annotations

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
from k8slab.datasets.kubernetes.requests import effective_requests, is_sidecar
from k8slab.domain.admission.limit_range import LimitRangeItem
from k8slab.domain.arrays import Floats
from k8slab.domain.notices import Notice
from k8slab.domain.resources import CPU, MEMORY
from k8slab.errors import InputError
from k8slab.operations.plans.commands.steps import Patch, Step
from k8slab.operations.plans.sizing import caveats
from k8slab.operations.plans.sizing.caveats import notice_about
from k8slab.operations.plans.sizing.measurements import WHOLE_POD, Measurements, Series, measure, running_workloads
from k8slab.operations.plans.sizing.patches import patched
from k8slab.operations.plans.sizing.rule import UNITS, SizingRule, divided
from k8slab.operations.what_if.evaluation import Baseline, adopt_without_autoscalers
from k8slab.simulation.adoption.mutations import CONTAINER_LISTS, only_recommends, with_recommendation
from k8slab.simulation.adoption.workloads import AdoptedWorkload
from k8slab.units import amount, counted

# By container name: the amount of each resource.
Targets = dict[str, dict[str, Fraction]]

VPA: Final = "vpa"
_KIND: Final = "VerticalPodAutoscaler"
_COLUMNS: Final = ["workload", "container", "pods", "old_cpu_milli", "cpu_milli", "old_memory_bytes", "memory_bytes"]


class Resized(NamedTuple):
    """The cluster with other requests.

    baseline : the cluster in which the pods have the new requests
    frame    : the `resized` frame of a plan
    notices  : what the input leaves open
    steps    : the commands that set the requests in the real cluster
    measured : the usage behind the requests, which is empty for the recommendations of a VPA
    rolling  : the workloads whose pods the steps replace
    """

    baseline: Baseline
    frame: pd.DataFrame
    notices: list[Notice]
    steps: tuple[Step, ...]
    measured: Measurements
    rolling: list[str]


class _Recommended(NamedTuple):
    """By workload, an autoscaler that recommends its new requests."""

    autoscalers: dict[str, ApiObject]
    notices: list[Notice]
    measured: Measurements


def resized(baseline: Baseline, requests: Any, rule: SizingRule | None = None) -> Resized:
    """Return the cluster in which the pods have other requests. Raises InputError if no pod gets any."""
    workloads = running_workloads(baseline)
    rule = rule or SizingRule.of()
    uses_vpa = isinstance(requests, str) and requests == VPA
    if uses_vpa and rule != SizingRule.of():
        raise InputError("percentile, margin and floor apply to usage, and not to the recommendations of a VPA")
    found = _from_vpa(baseline.dump, workloads) if uses_vpa else _from_usage(baseline, requests, rule)
    dump = baseline.dump.copy()
    admission = Admission(dump)
    rows = []
    steps: list[Step] = []
    rejected = []
    by_hand = []
    rolling = []
    affected: defaultdict[str, list[str]] = defaultdict(list)
    for name, autoscaler in found.autoscalers.items():
        pods = workloads[name].pods
        ranges = admission.limit_ranges(pods[0].namespace)
        if not uses_vpa:  # The limits stay as they are, so only the minimums bound a request.
            ranges = [replace(item, max={}) for item in ranges]
        for pod in pods:
            dump.put(_resized_pod(dump.get("Pod", pod.full_name) or pod, autoscaler, ranges))
        example = _resized_pod(pods[0], autoscaler, ranges)
        rows += [(name, container, len(pods), *amounts) for container, amounts in _changes(pods[0], example)]
        if reason := admission.rejection(example):
            rejected.append(f"{name} ({reason})")
        patch = patched(workloads[name].controller, pods[0], example)
        steps += patch.steps
        if any(isinstance(step, Patch) and step.waits for step in patch.steps):
            rolling.append(name)
        if not patch.is_complete:
            by_hand.append(name)
        for code in caveats.side_effects(pods[0], example):
            affected[code].append(name)
    notices = [
        *found.notices,
        *notice_about("rejected-requests", "Admission rejects the new requests of {}", "workload", rejected),
        *notice_about("requests-by-hand", "A patch alone does not change the requests of {}", "workload", by_hand),
    ]
    for code, names in affected.items():
        notices += notice_about(code, caveats.SIDE_EFFECTS[code], "workload", names)
    frame = pd.DataFrame(rows, columns=_COLUMNS)
    found.measured.unevaluated += caveats.container_metrics(baseline.dump, workloads, set(frame["workload"]))
    changed = replace(baseline, dump=dump, adoption=adopt_without_autoscalers(dump.copy()), steady_states={})
    return Resized(changed, frame, notices, tuple(steps), found.measured, rolling)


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


def _targeted(dump: Dump, workloads: Mapping[str, AdoptedWorkload]) -> Iterator[tuple[ApiObject, str | None]]:
    """Yield each VerticalPodAutoscaler with its workload."""
    names = {(item.controller.kind, item.controller.full_name): name for name, item in workloads.items()}
    for autoscaler in dump.of(_KIND):
        target = autoscaler.spec.inside("targetRef")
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
        example = f". For example, the dump has no {measured.unused[0]!r}" if measured.unused else ""
        raise InputError(f"no row of the usage table names a workload of the dump, or a pod of one{example}")
    measured.unevaluated += caveats.implausible_memory(measured)
    found = {}
    for name, series in measured.by_workload().items():
        pod = workloads[name].pods[0]
        found[name] = _as_autoscaler(pod, _targets(pod, series, rule))
    overridden = [name for item, name in _targeted(baseline.dump, workloads) if name and not only_recommends(item)]
    notices = [
        Notice("usage-as-requests", rule.describe()),
        *measured.notices,
        *caveats.partly_measured(measured, workloads),
        *_unused("row" if measured.history is None else "name", measured.unused),
        *notice_about(
            "overridden-requests",
            "A VerticalPodAutoscaler overrides the new requests of {}",
            "workload",
            [name for name in overridden if name in found],
        ),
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


def container_requests(pod: ApiObject) -> Targets:
    """Return the requests of the containers that run as long as a pod does, which includes sidecars."""
    containers = [*pod.spec.items("containers"), *filter(is_sidecar, pod.spec.items("initContainers"))]
    return {item.text("name"): effective_requests(item.inside("resources")) for item in containers}


def _recommended_spec(pod: ApiObject, autoscaler: ApiObject, ranges: list[LimitRangeItem]) -> dict[str, Any]:
    """Return a pod's spec with an autoscaler's requests. Unlike in Kubernetes, they also apply to sidecars."""
    sidecars = [item.content for item in pod.spec.items("initContainers") if is_sidecar(item)]
    containers = [item.content for item in pod.spec.items("containers")]
    flat = replace(pod, content={**pod.content, "spec": {"containers": [*containers, *sidecars]}})
    changed = with_recommendation(flat, autoscaler, ranges).spec.items("containers")
    by_name = {item.text("name"): item.content for item in changed}
    lists = {key: pod.spec.items(key) for key in CONTAINER_LISTS}
    resized_lists = {key: [by_name.get(item.text("name"), item.content) for item in lists[key]] for key in lists}
    return {**pod.spec.content, **resized_lists}


def _resized_pod(pod: ApiObject, autoscaler: ApiObject, ranges: list[LimitRangeItem]) -> ApiObject:
    """Return a pod as the autoscaler's admission controller would have created it. Its replacements follow it."""
    annotations = {**pod.metadata.inside("annotations").content, "vpaUpdates": "recommended requests"}
    # The container statuses still report the old resources, so these fields are dropped.
    reported = ("resources", "allocatedResources")
    status = dict(pod.status.content)
    for field in ("containerStatuses", "initContainerStatuses"):
        status[field] = [
            {key: value for key, value in item.content.items() if key not in reported}
            for item in pod.status.items(field)
        ]
    metadata = {**pod.metadata.content, "annotations": annotations}
    spec = _recommended_spec(pod, autoscaler, ranges)
    return replace(pod, content={**pod.content, "metadata": metadata, "spec": spec, "status": status})


def _changes(pod: ApiObject, resized_pod: ApiObject) -> Iterator[tuple[str, list[int]]]:
    """Yield the containers whose requests change, with the old and the new CPU and memory."""
    before = container_requests(pod)
    for name, after in container_requests(resized_pod).items():
        if after != before[name]:
            yield name, [amount(key, side.get(key, 0)) for key in (CPU, MEMORY) for side in (before[name], after)]

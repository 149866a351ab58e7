"""Replace the requests of a dump's pods with a VerticalPodAutoscaler's recommendations, or with measured usage."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from fractions import Fraction
from os import PathLike
from typing import Final, NamedTuple, TypeAlias

import pandas as pd

from k8slab.datasets.kubernetes.admission import Admission
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.requests import effective_requests
from k8slab.datasets.tables.usage import Usage, read_usage
from k8slab.domain.admission.limit_range import LimitRangeItem
from k8slab.domain.notices import Notice
from k8slab.domain.resources import CPU, MEMORY
from k8slab.errors import InputError
from k8slab.operations.what_if.evaluation import Baseline, adopt_without_autoscalers
from k8slab.simulation.adoption.mutations import with_recommendation
from k8slab.simulation.adoption.workloads import AdoptedWorkload
from k8slab.units import amount, counted

Requests: TypeAlias = str | PathLike[str] | pd.DataFrame
# By container name, or "" for a whole pod: the amount of each resource.
Targets = dict[str, dict[str, Fraction]]

VPA: Final = "vpa"
_KIND: Final = "VerticalPodAutoscaler"
_COLUMNS: Final = ["workload", "container", "pods", "old_cpu_milli", "cpu_milli", "old_memory_bytes", "memory_bytes"]


class Resized(NamedTuple):
    """The cluster with other requests, the `resized` frame of a plan, and what the input leaves open."""

    baseline: Baseline
    frame: pd.DataFrame
    notices: list[Notice]


def resized(baseline: Baseline, requests: Requests) -> Resized:
    """Return the cluster in which the pods have other requests. Raises InputError if no pod gets any."""
    workloads = {item.part.name: item for item in baseline.adoption.workloads if item.pods}
    notices = []
    if not isinstance(requests, str | PathLike | pd.DataFrame):
        raise InputError(f'requests={requests!r}; expected "{VPA}", a file or a data frame')
    uses_vpa = isinstance(requests, str) and requests == VPA
    if uses_vpa:
        autoscalers, unused = _recommendations(baseline.dump, workloads)
        noun = _KIND
        nothing = "the dump has no VerticalPodAutoscaler with a recommendation for a workload that has pods"
    else:
        usage = read_usage(requests)
        autoscalers, unused = _from_usage(usage, workloads)
        noun = "row"
        nothing = "no row of the usage table names a workload of the dump, or a pod of one"
        message = "The new requests are the highest usage in the table, without a margin for peaks that it lacks."
        notices += [Notice("usage-as-requests", message), *usage.notices]
    if not autoscalers:
        raise InputError(nothing)
    if unused:
        message = (
            f"Skipped {counted(len(unused), noun)} without new requests for a running workload, such as {unused[0]}."
        )
        notices.append(Notice("unused-requests", message, len(unused)))
    dump = baseline.dump.copy()
    admission = Admission(dump)
    rows = []
    rejected = []
    for name, autoscaler in autoscalers.items():
        pods = workloads[name].pods
        ranges = admission.limit_ranges(pods[0].namespace)
        if not uses_vpa:  # The limits stay as they are, so only the minimums bound a request.
            ranges = [replace(item, max={}) for item in ranges]
        for pod in pods:
            dump.put(_resized_pod(dump.get("Pod", pod.full_name) or pod, autoscaler, ranges))
        example = with_recommendation(pods[0], autoscaler, ranges)
        rows += [(name, container, len(pods), *amounts) for container, amounts in _changes(pods[0], example)]
        if reason := admission.rejection(example):
            rejected.append(f"{name} ({reason})")
    if rejected:
        message = f"Admission rejects the new requests of {counted(len(rejected), 'workload')}, such as {rejected[0]}."
        notices.append(Notice("rejected-requests", message, len(rejected)))
    adoption = adopt_without_autoscalers(dump.copy())
    changed = replace(baseline, dump=dump, adoption=adoption, steady_states={})
    return Resized(changed, pd.DataFrame(rows, columns=_COLUMNS), notices)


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


def _recommendations(dump: Dump, workloads: dict[str, AdoptedWorkload]) -> tuple[dict[str, ApiObject], list[str]]:
    """Return the autoscalers by workload, as if they were turned on, and the names of those without effect."""
    names = {(item.controller.kind, item.controller.full_name): name for name, item in workloads.items()}
    found = {}
    unused = []
    for autoscaler in dump.of(_KIND):
        target = autoscaler.spec.inside("targetRef")
        name = names.get((target.text("kind"), f"{autoscaler.namespace}/{target.text('name')}"))
        if name is None or not autoscaler.status.inside("recommendation").items("containerRecommendations"):
            unused.append(autoscaler.full_name)
            continue
        spec = {**autoscaler.spec.content, "updatePolicy": {}}
        found[name] = replace(autoscaler, content={**autoscaler.content, "spec": spec})
    return found, unused


def _from_usage(usage: Usage, workloads: dict[str, AdoptedWorkload]) -> tuple[dict[str, ApiObject], list[str]]:
    """Return by workload an autoscaler that recommends its highest usage, and the rows that match none."""
    owners: defaultdict[str, set[str]] = defaultdict(set)
    for name, item in workloads.items():
        for obj in item.pods if usage.names_pods else [item.controller]:
            owners[obj.full_name].add(name)
            owners[obj.name].add(name)
    targets: defaultdict[str, Targets] = defaultdict(lambda: defaultdict(dict))
    unused = []
    for row in usage.rows:
        if len(owners[row.name]) > 1:
            candidates = ", ".join(sorted(owners[row.name]))
            raise InputError(f"{row.where}: {row.name!r} could be any of {candidates}. Add its namespace")
        name = next(iter(owners[row.name]), "")
        if not (name and row.amounts) or row.container not in ("", *_requests(workloads[name].pods[0])):
            unused.append(f"{row.name} {row.container}".strip())
            continue
        highest = targets[name][row.container]
        for resource, value in row.amounts.items():
            highest[resource] = max(highest.get(resource, Fraction()), value)
    return {name: _as_autoscaler(workloads[name].pods[0], found) for name, found in targets.items()}, unused


def _as_autoscaler(pod: ApiObject, targets: Targets) -> ApiObject:
    """Return an autoscaler with these targets. A whole pod's usage is divided in proportion to the requests."""
    containers = _requests(pod)
    for resource, total in targets.pop("", {}).items():
        shares = {name: requests.get(resource, Fraction()) for name, requests in containers.items()}
        shares = shares if any(shares.values()) else dict.fromkeys(shares, Fraction(1))
        for name, share in shares.items():
            targets[name].setdefault(resource, total * share / sum(shares.values()))
    listed = [{"containerName": name, "target": target} for name, target in targets.items()]
    content = {
        "metadata": {"name": pod.name, "namespace": pod.namespace},
        "spec": {"resourcePolicy": {"containerPolicies": [{"containerName": "*", "controlledValues": "RequestsOnly"}]}},
        "status": {"recommendation": {"containerRecommendations": listed}},
    }
    return replace(pod, kind=_KIND, content=content, previous=None)


def _requests(pod: ApiObject) -> Targets:
    return {item.text("name"): effective_requests(item.inside("resources")) for item in pod.spec.items("containers")}


def _resized_pod(pod: ApiObject, autoscaler: ApiObject, ranges: list[LimitRangeItem]) -> ApiObject:
    """Return a pod as the autoscaler's admission controller would have created it. Its replacements follow it."""
    content = with_recommendation(pod, autoscaler, ranges).content
    annotations = {**pod.metadata.inside("annotations").content, "vpaUpdates": "recommended requests"}
    reported = ("resources", "allocatedResources")
    statuses = [
        {key: value for key, value in item.content.items() if key not in reported}
        for item in pod.status.items("containerStatuses")
    ]
    metadata = {**pod.metadata.content, "annotations": annotations}
    status = {**pod.status.content, "containerStatuses": statuses}
    return replace(pod, content={**content, "metadata": metadata, "status": status})


def _changes(pod: ApiObject, resized_pod: ApiObject) -> Iterator[tuple[str, list[int]]]:
    """Yield the containers whose requests change, with the old and the new CPU and memory."""
    before = _requests(pod)
    for name, after in _requests(resized_pod).items():
        if after != before[name]:
            yield name, [amount(key, side.get(key, 0)) for key in (CPU, MEMORY) for side in (before[name], after)]

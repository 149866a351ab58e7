"""Replace the requests of a dump's pods with a VerticalPodAutoscaler's recommendations, or with measured usage."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from fractions import Fraction
from os import PathLike
from typing import Final, NamedTuple, TypeAlias

import pandas as pd

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.requests import effective_requests
from k8slab.domain.notices import Notice
from k8slab.domain.resources import CPU, MEMORY
from k8slab.errors import InputError
from k8slab.files.csv_reader import check_extra_cells, find_header, read_rows
from k8slab.files.text import read_text
from k8slab.operations.what_if.evaluation import Baseline, adopt_without_autoscalers
from k8slab.simulation.adoption.mutations import with_recommendation
from k8slab.simulation.adoption.workloads import AdoptedWorkload
from k8slab.units import amount, counted, parse_quantity

Requests: TypeAlias = str | PathLike[str] | pd.DataFrame
# By container name, or "" for a whole pod: the amount of each resource.
Targets = dict[str, dict[str, Fraction]]

VPA: Final = "vpa"
_KIND: Final = "VerticalPodAutoscaler"
_HEADINGS: Final = {"cpu(cores)": CPU, "memory(bytes)": MEMORY}
_KNOWN: Final = frozenset({"namespace", "workload", "pod", "name", "container", CPU, MEMORY})
_EXPECTED: Final = "expected the columns workload or pod, and cpu or memory, and optionally namespace and container"
_MIN_MEMORY_BYTES: Final = 2**20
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
    if isinstance(requests, str) and requests == VPA:
        autoscalers, unused = _recommendations(baseline.dump, workloads)
        noun = _KIND
        nothing = "the dump has no VerticalPodAutoscaler with a recommendation for a workload that has pods"
    else:
        autoscalers, unused = _from_usage(_read_table(requests), workloads)
        noun = "row"
        nothing = "no row of the usage table names a workload of the dump, or a pod of one"
        message = "The new requests are the highest usage in the table, without a margin for peaks that it lacks."
        notices.append(Notice("usage-as-requests", message))
    if not autoscalers:
        raise InputError(nothing)
    if unused:
        message = (
            f"Skipped {counted(len(unused), noun)} without new requests for a running workload, such as {unused[0]}."
        )
        notices.append(Notice("unused-requests", message, len(unused)))
    dump = baseline.dump.copy()
    rows = []
    for name, autoscaler in autoscalers.items():
        pods = workloads[name].pods
        for pod in pods:
            dump.put(_resized_pod(dump.get("Pod", pod.full_name) or pod, autoscaler))
        rows += [(name, container, len(pods), *amounts) for container, amounts in _changes(pods[0], autoscaler)]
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


def _read_table(source: Requests) -> pd.DataFrame:
    """Read a frame, a CSV file or the output of `kubectl top pods`, and give its columns their standard names."""
    if isinstance(source, pd.DataFrame):
        frame = source
    elif isinstance(source, str | PathLike):
        text = read_text(source, "the usage table")
        header = find_header(text, str(source), lambda heading: _standard(heading) in _KNOWN)
        rows = read_rows(text, str(source), header, numeric=lambda _: False).frame
        check_extra_cells(rows, str(source), header)
        named = {position: heading for position, heading in enumerate(header.cells) if heading.strip()}
        frame = rows[list(named)].rename(columns=named)
    else:
        raise InputError(f'requests={source!r}; expected "{VPA}", a file or a data frame')
    frame = frame.rename(columns=_standard)
    frame = frame.rename(columns={"name": "container" if "pod" in frame or "workload" in frame else "pod"})
    if frame.columns.has_duplicates or not ({"workload", "pod"} & {*frame} and {CPU, MEMORY} & {*frame}):
        raise InputError(f"the usage table has the columns {', '.join(frame.columns)}; {_EXPECTED}")
    return frame.astype(object).where(frame.notna(), "").astype(str)


def _standard(heading: object) -> str:
    name = str(heading).strip().lower()
    return _HEADINGS.get(name, name)


def _from_usage(table: pd.DataFrame, workloads: dict[str, AdoptedWorkload]) -> tuple[dict[str, ApiObject], list[str]]:
    """Return by workload an autoscaler that recommends its highest usage, and the rows that match none."""
    column = "workload" if "workload" in table else "pod"
    owners: defaultdict[str, set[str]] = defaultdict(set)
    for name, item in workloads.items():
        for obj in [item.controller] if column == "workload" else item.pods:
            owners[obj.full_name].add(name)
            owners[obj.name].add(name)
    targets: defaultdict[str, Targets] = defaultdict(lambda: defaultdict(dict))
    unused = []
    for number, row in enumerate(table.to_dict("records"), start=1):
        where = f"the usage table, row {number}"
        key = row[column].strip()
        key = f"{row['namespace'].strip()}/{key}" if row.get("namespace") and "/" not in key else key
        if len(owners[key]) > 1:
            raise InputError(f"{where}: {key!r} could be any of {', '.join(sorted(owners[key]))}. Add its namespace")
        name = next(iter(owners[key]), "")
        container = row.get("container", "").strip()
        if not name or container not in ("", *_requests(workloads[name].pods[0])):
            unused.append(f"{key} {container}".strip())
            continue
        for resource in (CPU, MEMORY):
            if text := row.get(resource, "").strip():
                highest = targets[name][container]
                highest[resource] = max(highest.get(resource, Fraction()), _usage(resource, text, where))
    return {name: _as_autoscaler(workloads[name].pods[0], found) for name, found in targets.items()}, unused


def _usage(resource: str, text: str, where: str) -> Fraction:
    value = parse_quantity(text, f"{where}, {resource}")
    if value < 0:
        raise InputError(f"{where}: {resource} {text!r}; expected 0 or more")
    if resource == MEMORY and 0 < value < _MIN_MEMORY_BYTES:
        raise InputError(f"{where}: memory {text!r} is less than 1Mi; expected bytes, or a unit as in 512Mi")
    return value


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


def _resized_pod(pod: ApiObject, autoscaler: ApiObject) -> ApiObject:
    """Return a pod as the autoscaler's admission controller would have created it. Its replacements follow it."""
    content = with_recommendation(pod, autoscaler).content
    annotations = {**pod.metadata.inside("annotations").content, "vpaUpdates": "recommended requests"}
    reported = ("resources", "allocatedResources")
    statuses = [
        {key: value for key, value in item.content.items() if key not in reported}
        for item in pod.status.items("containerStatuses")
    ]
    metadata = {**pod.metadata.content, "annotations": annotations}
    status = {**pod.status.content, "containerStatuses": statuses}
    return replace(pod, content={**content, "metadata": metadata, "status": status})


def _changes(pod: ApiObject, autoscaler: ApiObject) -> Iterator[tuple[str, list[int]]]:
    """Yield the containers whose requests change, with the old and the new CPU and memory."""
    before = _requests(pod)
    for name, after in _requests(with_recommendation(pod, autoscaler)).items():
        if after != before[name]:
            yield name, [amount(key, side.get(key, 0)) for key in (CPU, MEMORY) for side in (before[name], after)]

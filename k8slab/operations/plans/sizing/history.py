"""Find when the pods of a history ran, so that a replay has at least as many.

Deployments and StatefulSets are scaled. Other pods that the dump lacks get a "stand-in": a Deployment without replicas.

A recorded pod without a template in the dump requests its peak usage. A pod and its replacement count as one pod if
they overlap for up to ten minutes.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Container, Mapping, Sequence
from typing import Any, Final

import numpy as np

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.pods import is_finished, owner_of
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.instants import SECOND_NS
from k8slab.operations.plans.sizing.measurements import Measurements, Series
from k8slab.operations.what_if.baseline import Baseline
from k8slab.simulation.adoption.pod_owners import workloads_of_pods
from k8slab.simulation.workloads.pod_names import PodOwner, match_pods
from k8slab.simulation.workloads.recorded_usage import RecordedUsage
from k8slab.simulation.workloads.usage_tracks import current_samples, samples_of

# Pods without a template share a stand-in if their usage has the same power of two, from these cores and bytes on.
_SMALLEST: Final = {CPU: 1 / 64, MEMORY: 2**26}
# A pod seems to run this long beside its replacement: for the window of a query, and for the rollout itself.
_OVERLAP_NS: Final = 600 * SECOND_NS


def measured_share(series: Sequence[Series], measured: Measurements) -> float:
    """Return the share of the queried times, or else of the history, at which any of these series has a value."""
    known = [item.at_ns[~np.isnan(item.values)] for item in series]
    if measured.asked_samples:
        return len(np.unique(np.concatenate(known))) / measured.asked_samples
    if measured.history is None:
        return 1.0
    return float(np.mean(_running(known, series[0].resource, measured, ends=False) > 0))


def _running(pods: Sequence[Ints], resource: str, measured: Measurements, *, ends: bool) -> Ints:
    """Count the pods that run at each of `measured.times_ns`, from their samples. `ends` stops each at its last."""
    counts = np.zeros(len(measured.times_ns), dtype=np.int64)
    for at_ns in filter(len, pods):
        expiry_ns = measured.sampling[resource].expiry_ns(at_ns, is_replaced=ends)
        counts[current_samples(at_ns, expiry_ns, measured.times_ns)[0]] += 1
    return counts


def recorded_pods(baseline: Baseline, measured: Measurements) -> tuple[dict[str, Ints], list[dict[str, Any]]]:
    """Return the replicas of each workload at `measured.times_ns`, and the manifests of the stand-ins among them."""
    usage = measured.history
    if usage is None or usage.subject != "pod" or usage._follows_age:
        return {}, []
    dump = baseline.dump
    runs, templates = _job_runs(dump, usage.names)
    owners = {**workloads_of_pods(usage.names, dump, baseline.adoption.workloads), **runs}
    by_size, sized_templates = _grouped_by_size(usage, known=owners)
    owners |= by_size
    templates |= sized_templates
    workloads = baseline.adoption.workloads_by_name
    existing = {name for pod in dump.of("Pod") if not is_finished(pod) for name in (pod.name, pod.full_name)}
    members = defaultdict(list)
    present: Counter[str] = Counter()
    for number, pod in enumerate(usage.names):
        name = owners[pod]
        if name not in templates and workloads[name].controller.kind in ("DaemonSet", "Job"):
            continue
        members[name].append(number)
        # The pods of the dump run during the whole replay, so a stand-in adds only the others.
        present[name] += name in templates and pod in existing
    replicas = {name: np.maximum(_at_once(pods, measured) - present[name], 0) for name, pods in members.items()}
    replicas = {name: counts for name, counts in replicas.items() if counts.any()}
    return replicas, [_stand_in(name, template) for name, template in templates.items() if name in replicas]


def _job_runs(dump: Dump, pods: Sequence[str]) -> tuple[dict[str, str], dict[str, Any]]:
    """Return the stand-in of each pod of a Job, and the template of each. All runs of a CronJob share a stand-in."""
    templates = {}
    owners = []
    for job in (*dump.of("Job"), *dump.cron_jobs()):
        parent = owner_of(job)
        top = parent if parent is not None and parent.kind == "CronJob" else job
        key = f"{job.namespace}/{top.name}.{top.kind.lower()}-runs"
        owners.append(PodOwner(key, top.kind, job.namespace, top.name))
        templates[key] = job.spec.get("template") or job.spec.inside("jobTemplate", "spec", "template").content
    return match_pods(pods, owners, {}), templates


def _grouped_by_size(usage: RecordedUsage, known: Container[str]) -> tuple[dict[str, str], dict[str, Any]]:
    """Return a stand-in for each pod that is not `known`, and templates that request the peak usage of their pods."""
    stand_ins = {}
    templates = {}
    sizes: defaultdict[str, dict[str, float]] = defaultdict(dict)
    for number, pod in enumerate(usage.names):
        if pod not in known:
            peaks = {key: samples_of(track, number).value.max(initial=0) for key, track in usage._tracks.items()}
            powers = [math.ceil(math.log2(max(peaks.get(key, 0) / least, 1))) for key, least in _SMALLEST.items()]
            name = stand_ins[pod] = f"unknown/pods-of-size-{powers[0]}-{powers[1]}"
            sizes[name] = {key: float(max(peaks.get(key, 0), sizes[name].get(key, 0))) for key in _SMALLEST}
            templates[name] = {"spec": {"containers": [{"name": "main", "resources": {"requests": sizes[name]}}]}}
    return stand_ins, templates


def _at_once(numbers: Sequence[int], measured: Measurements) -> Ints:
    """Count recorded pods. To count a replacement once, all lose the overlap at their start, or else at their end."""
    assert measured.history is not None
    counts = []
    for resource, track in measured.history._tracks.items():
        pods = [samples_of(track, number).at_ns for number in numbers]
        overlap = math.ceil(_OVERLAP_NS / (measured.sampling[resource].step_ns or _OVERLAP_NS))
        kept = [(at_ns, max(len(at_ns) - overlap, len(at_ns) // 2 + 1)) for at_ns in pods]
        counts.append(_running([at_ns[:length] for at_ns, length in kept], resource, measured, ends=True))
        counts.append(_running([at_ns[-length:] for at_ns, length in kept], resource, measured, ends=True))
    return np.asarray(np.max(counts, axis=0))


def _stand_in(full_name: str, template: Mapping[str, Any]) -> dict[str, Any]:
    namespace, _, name = full_name.partition("/")
    labels = {**((template.get("metadata") or {}).get("labels") or {}), "k8slab.io/stand-in": "true"}
    pod = {**template.get("spec", {}), "restartPolicy": "Always", "terminationGracePeriodSeconds": 0}
    template = {"metadata": {"labels": labels}, "spec": pod}
    spec = {"replicas": 0, "selector": {"matchLabels": labels}, "template": template}
    return {"kind": "Deployment", "metadata": {"name": name, "namespace": namespace}, "spec": spec}

"""Find when the pods of a history ran, so that a replay has at least as many.

Deployments and StatefulSets are scaled. Other pods that the dump lacks get a "stand-in": a Deployment without replicas.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, Final

import numpy as np

from k8slab.datasets.kubernetes.pods import is_finished
from k8slab.domain.arrays import Ints
from k8slab.domain.resources import CPU, MEMORY
from k8slab.operations.plans.sizing.measurements import Measurements, Series
from k8slab.operations.what_if.evaluation import Baseline
from k8slab.simulation.adoption.pod_owners import workloads_of_pods
from k8slab.simulation.workloads.pod_names import PodOwner, match_pods
from k8slab.simulation.workloads.usage_tracks import current_samples, samples_of

# The smallest size of a pod without a template, in cores and bytes. Each further size is twice the one before.
_SMALLEST: Final = {CPU: 1 / 64, MEMORY: 2**26}


def measured_share(series: Sequence[Series], measured: Measurements) -> float:
    """Return the share of the history's samples at whose time any of these series has a value."""
    if measured.history is None:
        return 1.0
    known = [item.at_ns[~np.isnan(item.values)] for item in series]
    return float(np.mean(_running(known, series[0].resource, measured) > 0))


def _running(pods: Sequence[Ints], resource: str, measured: Measurements) -> Ints:
    """Return how many pods run at each of `measured.times_ns`, given the times of the samples of each pod."""
    counts = np.zeros(len(measured.times_ns), dtype=np.int64)
    for at_ns in filter(len, pods):
        expiry_ns = measured.sampling[resource].expiry_ns(at_ns, is_replaced=len(at_ns) > 1 and len(pods) > 1)
        counts[current_samples(at_ns, expiry_ns, measured.times_ns)[0]] += 1
    return counts


def recorded_pods(baseline: Baseline, measured: Measurements) -> tuple[dict[str, Ints], list[dict[str, Any]]]:
    """Return the replicas of each workload at `measured.times_ns`, and the manifests of the stand-ins among them."""
    usage = measured.history
    if usage is None or usage.subject != "pod" or usage._follows_age:
        return {}, []
    dump = baseline.dump
    workloads = workloads_of_pods(usage.names, dump, baseline.adoption.workloads)
    jobs = {f"{job.full_name}.{job.kind.lower()}-runs": job for job in (*dump.of("Job"), *dump.cron_jobs())}
    runs = match_pods(usage.names, [PodOwner(key, job.kind, job.namespace, job.name) for key, job in jobs.items()], {})
    existing = {name for pod in dump.of("Pod") if not is_finished(pod) for name in (pod.name, pod.full_name)}
    members = defaultdict(list)
    templates = {}
    present: Counter[str] = Counter()
    for number, pod in enumerate(usage.names):
        name = runs.get(pod) or workloads.get(pod)
        if name is None:
            peaks = {key: samples_of(track, number).value.max(initial=0) for key, track in usage._tracks.items()}
            name, template = _of_size(peaks)
            templates[name] = template
        elif name in jobs:
            spec = jobs[name].spec
            templates[name] = spec.get("template") or spec.inside("jobTemplate", "spec", "template").content
        elif baseline.adoption.workloads_by_name[name].controller.kind in ("DaemonSet", "Job"):
            continue
        members[name].append(number)
        # The pods of the dump run during the whole replay, so a stand-in adds only the others.
        present[name] += name in templates and pod in existing
    replicas = {name: np.maximum(_at_once(pods, measured) - present[name], 0) for name, pods in members.items()}
    replicas = {name: counts for name, counts in replicas.items() if counts.any()}
    return replicas, [_stand_in(name, template) for name, template in templates.items() if name in replicas]


def _at_once(numbers: Sequence[int], measured: Measurements) -> Ints:
    """Count recorded pods. A pod and its replacement share a sample, so each loses its first or else its last one."""
    assert measured.history is not None
    counts = []
    for resource, track in measured.history._tracks.items():
        pods = [samples_of(track, number).at_ns for number in numbers]
        for part in (slice(1, None), slice(None, -1)):
            counts.append(_running([at_ns[part] if len(at_ns) > 2 else at_ns for at_ns in pods], resource, measured))
    return np.asarray(np.max(counts, axis=0))


def _of_size(peaks: Mapping[str, float]) -> tuple[str, dict[str, Any]]:
    """Return the stand-in and the template for a pod of which only the usage is known."""
    size = {key: float(2 ** np.ceil(np.log2(max(peaks.get(key, 0), least)))) for key, least in _SMALLEST.items()}
    name = f"unknown/pods-{1000 * size[CPU]:.0f}m-{size[MEMORY] / 2**20:.0f}mi"
    return name, {"spec": {"containers": [{"name": "main", "resources": {"requests": size}}]}}


def _stand_in(full_name: str, template: Mapping[str, Any]) -> dict[str, Any]:
    namespace, _, name = full_name.partition("/")
    labels = {**((template.get("metadata") or {}).get("labels") or {}), "k8slab.io/stand-in": "true"}
    pod = {**template.get("spec", {}), "restartPolicy": "Always", "terminationGracePeriodSeconds": 0}
    spec = {
        "replicas": 0,
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    }
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "namespace": namespace},
        "spec": spec,
    }

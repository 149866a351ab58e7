"""Manifests, a cache and a running scheduler for the tests of the Kubernetes adapter."""

import threading
from contextlib import contextmanager
from functools import partial
from itertools import count

from k8slab.application.cluster_scheduler.scheduler import ClusterScheduler, SchedulerSettings
from k8slab.datasets.kubernetes.pruning import ObjectShrinker
from k8slab.datasets.live.cache import ClusterCache
from k8slab.domain.ports.object_store import ObjectKey, StoredObject
from k8slab.infrastructure import WallClock
from k8slab.infrastructure.kubernetes.api import KubernetesApi
from k8slab.policies import as_policy

SCHEDULER = "lab"
VERSIONS = count(1)


def stored(body):
    metadata = body["metadata"]
    body = {**body, "metadata": {"uid": metadata["name"], **metadata}}
    return StoredObject(
        ObjectKey(body["kind"], metadata.get("namespace", ""), metadata["name"]), str(next(VERSIONS)), body
    )


def cache_of(*bodies, **options):
    cache = ClusterCache(SCHEDULER, **options)
    objects = [stored(body) for body in bodies]
    for item in objects:
        cache.save(item)
    cache.sync()
    return cache, objects


def node_manifest(name, cpu="4", labels=None, **resources):
    amounts = {"cpu": cpu, "memory": "16Gi", "pods": "110", **resources}
    metadata = {"name": name, "labels": {"kubernetes.io/hostname": name, **(labels or {})}}
    return {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": {"allocatable": amounts}}


def pod_manifest(name, cpu="1", labels=None, **spec):
    container = {"name": "main", "image": "pause", "resources": {"requests": {"cpu": cpu}}}
    metadata = {"name": name, "namespace": "default", "labels": labels or {}}
    spec = {"schedulerName": SCHEDULER, "containers": [container], **spec}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


@contextmanager
def running_scheduler(kubeconfig, chosen="most-allocated", observer=None, **options):
    """Run a binding scheduler in a thread. Its failure fails the test."""
    settings, stop, errors = SchedulerSettings(SCHEDULER, as_policy(chosen), True, **options), threading.Event(), []

    def run():
        try:
            scheduler.run(stop)
        except Exception as error:
            errors.append(error)

    with KubernetesApi(kubeconfig, transform=ObjectShrinker()) as api:
        new_cache = partial(ClusterCache, SCHEDULER, clock=WallClock())
        scheduler = ClusterScheduler(api, new_cache, settings, WallClock(), observer)
        thread = threading.Thread(target=run)
        thread.start()
        try:
            yield scheduler
        finally:
            stop.set()
            thread.join()
            assert not errors

"""Check that an argument is a cluster or a workload, with advice that fits the value received."""

import os
from collections.abc import Mapping

from k8slab.errors import InputError
from k8slab.files.loaders import loader_advice
lazy from k8slab.datasets import Cluster, Trace, Workload
lazy from k8slab.simulation.workloads.specs import DaemonSet, Deployment, Job, PodStream, StatefulSet


def check_kind(value: object, kind: type) -> None:
    """Raise InputError unless the value is a `kind`, which is Cluster or Workload."""
    if not isinstance(value, kind):
        name = kind.__name__
        raise InputError(
            f"{name.lower()} has type {type(value).__name__}; expected a k8slab.{name}{kind_advice(value, kind)}"
        )


def kind_advice(value: object, kind: type) -> str:
    """Return a further sentence on how to get a Cluster or a Workload from the value, or ""."""
    expected = f"k8slab.{kind.__name__}"
    item = value[0] if isinstance(value, list | tuple) and value else value
    is_controlled = isinstance(item, PodStream | Deployment | StatefulSet | Job | DaemonSet)
    is_pods = is_controlled or isinstance(item, Workload | Trace)
    is_swapped = is_pods if kind is Cluster else isinstance(item, Cluster)
    if is_swapped:
        return ". Check the order of the arguments"
    if is_controlled:
        return f". A {type(item).__name__} runs in a k8slab.Simulation"
    if isinstance(item, Trace):
        return ". Use Simulation(cluster, trace.workload(cluster)), or k8slab.replay(trace, cluster)"
    if isinstance(value, str | os.PathLike):
        return loader_advice(value) or f". Use {expected}.load(path) for a file"
    if isinstance(item, Mapping) and "apiVersion" in item:
        return f". Use {expected}.from_kubernetes(objects) for Kubernetes objects"
    if isinstance(value, int):
        return f". For a generated one, use {expected}.synthetic({value})"
    return "" if isinstance(item, kind) else f". Use {expected}.from_frame(frame) for a frame"

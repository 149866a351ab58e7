"""The CPU limit under which the calls of a pod compute. In a pod of a dump, that is the limit of one container."""

import math

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.resources import CPU
from k8slab.simulation.workloads.declared_containers import AXES, DeclaredPod
lazy from k8slab.simulation.overcommit.limits import PodLimits
lazy from k8slab.simulation.overcommit.pod_containers import PodContainers
lazy from k8slab.simulation.runtime.world import World


def main_container(pod: DeclaredPod) -> str:
    """Return the container that is assumed to handle calls: the first regular one with the largest CPU request."""
    regular = [container for container in pod.containers if container.kind == "regular"]
    return max(regular, key=lambda container: container.requests[AXES[CPU]]).name


def service_limits(
    world: World, limits: PodLimits, containers: PodContainers, pods: Ints, requests: Floats, at_ns: Ints
) -> Floats:
    """Return float64[n]: the limits in mCPU, or infinity, of pods that have these requests at these times."""
    # These are the limits of whole pods, as their specs state them.
    found = limits.of(pods, requests, at_ns, are_stated=True)
    if not (declared := containers.declared):
        return found
    # For each pod that a controller has resized, its limits over time. The first is the one that it started with.
    history = world.limit_history.get(CPU, {})
    for position, (pod, request) in enumerate(zip(pods.tolist(), requests.astype(np.int64).tolist(), strict=True)):
        if pod not in declared or len(declared[pod].running) == 1:
            continue
        own_limit = containers.limits(pod, CPU, request).get(main_container(declared[pod]), math.inf)
        if pod in history and found[position] < math.inf:
            # A controller sets the limit of a whole pod. The container keeps its share of it.
            _, first_limit = history[pod][0]
            own_limit = own_limit * found[position] / first_limit if first_limit else math.inf
        found[position] = min(found[position], own_limit)
    return found

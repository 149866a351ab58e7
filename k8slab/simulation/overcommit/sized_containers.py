"""The containers of a workload that a vertical autoscaler sizes one by one."""

from bisect import bisect_right
from typing import NamedTuple

import numpy as np

from k8slab.application.pod_autoscaling.vertical_containers import apportioned
from k8slab.domain.arrays import Floats, Ints
from k8slab.simulation.workloads.declared_containers import AXES, DeclaredPod
lazy from k8slab.simulation.overcommit.pod_containers import PodContainers
lazy from k8slab.simulation.runtime.world import World


class _Size(NamedTuple):
    """The requests that the autoscaler gave to a pod.

    containers : int64[C, 2]  the CPU and memory of each container
    pod        : int64[2]     the CPU and memory of the whole pod
    """

    containers: Ints
    pod: Ints


class WorkloadContainers:
    """Implements `SizedContainers`.

    names    : the C containers that the autoscaler sizes
    declared : the containers of the workload's template, if it is from a dump
    pod_rows : the first pods of the workload

    The last axis of an array of amounts has CPU and memory, in the order of `AXES`.
    """

    def __init__(
        self, world: World, pods: PodContainers, names: tuple[str, ...], declared: DeclaredPod | None, pod_rows: Ints
    ) -> None:
        self._world = world
        self._pods = pods
        self._declared = declared
        self.names = names
        # The number of containers that share the minimum size of a pod. The autoscaler may not size all of them.
        self.shares = len(names) if declared is None else sum(item.kind == "regular" for item in declared.containers)
        self._columns = [world.state.schema.index(resource) for resource in AXES]
        self._fractions = [self._usual_fractions(resource, pod_rows) for resource in AXES]
        # The history of sizes, which `set_requests` appends to. Pods get their rows in the order of creation, and the
        # pods from `_first_rows[i]` on were created with the size `_created[i]`.
        self._first_rows: list[int] = []
        self._created: list[_Size] = []
        # By pod row, the sizes that the pod was later given in place.
        self._resized: dict[int, list[_Size]] = {}

    def _usual_fractions(self, resource: str, pod_rows: Ints) -> Floats:
        """Return float64[C]: each container's part of a pod, by the declared requests or else by the mean usage."""
        if self._declared is None:
            amounts = dict.fromkeys(self.names, 0.0)
            for row in pod_rows.tolist():
                if (samples := self._pods.shares[resource].samples(row)) is not None:
                    for name, mean in zip(samples.names, np.nan_to_num(samples.values).mean(axis=1), strict=True):
                        amounts[name] += mean
        else:
            amounts = {container.name: container.requests[AXES[resource]] for container in self._declared.running}
        if not (total := sum(amounts.values())):
            return np.full(len(self.names), 1 / len(amounts))
        return np.array([amounts[name] / total for name in self.names])

    def usage(self, pod_rows: Ints, used: Ints, now_ns: int) -> Floats:
        """Split the usage of pods, int64[n, 2], into float64[n, C, 2], by their samples or else by fixed fractions."""
        split = np.full((len(pod_rows), len(self.names), len(AXES)), np.nan)
        for resource, axis in AXES.items():
            measured = self._measured(pod_rows, resource, used[:, axis].astype(np.float64), now_ns).tolist()
            for index, row in enumerate(pod_rows.tolist()):
                # A row of `measured` is padded to the largest number of containers of any of the pods.
                recorded_names = self._pods.shares[resource].names(row)
                by_name = dict(zip(recorded_names, measured[index], strict=False))
                if by_name:
                    split[index, :, axis] = [by_name.get(name, np.nan) for name in self.names]
                else:
                    split[index, :, axis] = np.rint(used[index, axis] * self._fractions[axis])
        return split

    def _measured(self, pod_rows: Ints, resource: str, used: Floats, now_ns: int) -> Floats:
        """Split each pod's `used` amount among the containers that its recorded usage names."""
        pods = self._pods
        moments = self._pods.now(pod_rows, resource, now_ns)
        if not pods.may_exceed(pod_rows, resource).any():
            return pods.demand(moments, resource, used)

        # Some container may be above its limit, so `used` is split by what each container is allowed to use.
        column = self._columns[AXES[resource]]
        wanted = self._world.usage.by_resource(pod_rows, [column], now_ns)[0].astype(np.float64)
        allowed = pods.demand(moments, resource, wanted) - pods.excess(moments, resource, wanted)
        # A pod uses less than it is allowed if its node lacks CPU, which slows all its containers alike.
        allowed_by_pod = np.maximum(np.nansum(allowed, axis=1), 1)
        used_fraction = used / allowed_by_pod
        return np.asarray(np.rint(allowed * used_fraction[:, None]))

    def requests(self, pod_rows: Ints) -> Ints:
        """Return int64[n, C, 2]: the requests that the autoscaler gave, or else the declared ones, or else a split."""
        requests = np.empty((len(pod_rows), len(self.names), len(AXES)), dtype=np.int64)
        for resource, axis in AXES.items():
            totals = self._world.state.pod_request[pod_rows, self._columns[axis]].tolist()
            for index, (row, total) in enumerate(zip(pod_rows.tolist(), totals, strict=True)):
                by_name = self.given_requests(row, axis, total)
                if by_name is None and row in self._pods.declared:
                    by_name = self._pods.requests(row, resource, total)
                if by_name is None:
                    requests[index, :, axis] = apportioned(total, self._fractions[axis])
                else:
                    requests[index, :, axis] = [by_name.get(name, 0) for name in self.names]
        return requests

    def given_requests(self, pod_row: int, axis: int, pod_request: int) -> dict[str, int] | None:
        """Return the requests that the autoscaler last gave to the containers of a pod with this request, if any."""
        # The pod was created with the last size that was set before its row existed, if there is such a size.
        earlier_count = bisect_right(self._first_rows, pod_row)
        at_creation = [self._created[earlier_count - 1]] if earlier_count else []
        sizes = [*at_creation, *self._resized.get(pod_row, ())]
        for size in reversed(sizes):
            if size.pod[axis] == pod_request:
                return dict(zip(self.names, size.containers[:, axis].tolist(), strict=True))
        return None

    def pod_request(self, requests: Ints) -> Ints:
        """Return the request of a whole pod, int64[2], whose containers have these requests, int64[C, 2]."""
        if self._declared is None:
            return np.asarray(requests.sum(axis=0))
        by_axis = [dict(zip(self.names, amounts, strict=True)) for amounts in requests.T.tolist()]
        return np.array([self._declared.request_with(axis, changed) for axis, changed in enumerate(by_axis)])

    def running_request(self, requests: Ints) -> Ints:
        """Return `pod_request` without init containers and overhead."""
        running = [] if self._declared is None else self._declared.running
        unsized = [container.requests for container in running if container.name not in self.names]
        return np.asarray(np.sum([*requests, *unsized], axis=0))

    def set_requests(self, requests: Ints, pod_row: int | None = None) -> None:
        """Record the container requests of a pod that is resized, or with `pod_row` None, of all pods created later."""
        if pod_row is not None:
            self._resized.setdefault(pod_row, []).append(_Size(requests.copy(), self.pod_request(requests)))
            self._pods.forget_limits(pod_row)
        elif not self._created or (self._created[-1].containers != requests).any():
            self._first_rows.append(self._world.state.pod_count)
            self._created.append(_Size(requests.copy(), self.pod_request(requests)))

"""How the usage of a pod divides among its containers, over time.

A "series" is one recorded usage history, which several pods may follow. It has samples for each of its containers. C is
the number of containers, and T the number of samples.
"""

from typing import NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.state.tables import Column
lazy from k8slab.kernels.runtime.usage_samples import current_samples
lazy from k8slab.simulation.runtime.world import World
lazy from k8slab.simulation.workloads.usage_series import Containers


class Moments(NamedTuple):
    """n pods, each at some time. All fields are int64[n].

    pod_rows   : the pods
    at_ns      : the time for each pod
    started_ns : when the pod's containers last started
    requests   : the pod's request of the resource in question at that time
    """

    pod_rows: Ints
    at_ns: Ints
    started_ns: Ints
    requests: Ints


def shares_of(values: Floats) -> Floats:
    """Return each container's share of the samples float64[C, T]. It is NaN while the container is not running."""
    totals = np.nansum(values, axis=0)
    return np.asarray(values / np.where(totals > 0, totals, 1))


class ContainerShares:
    """The shares of one resource, as one step function for each container of each series that has been asked for.

    Shares also apply to a pod that takes its CPU from a load, whose samples give only the proportions.
    """

    def __init__(self, world: World, resource: str) -> None:
        self._series = world.usage.series
        self._resource = world.state.schema.index(resource)
        # By series: the names of its containers, and the number of its first container's step function.
        self._names: dict[int, tuple[str, ...]] = {}
        self._first_function: dict[int, int] = {}
        # The step functions, one after another. Function f has the samples `_first[f]` to `_first[f + 1] - 1` of
        # `_at_ns` and `_shares`. `_functions` appends those of a series when it is first needed.
        self._first = Column(np.int64)
        self._at_ns = Column(np.int64)
        self._shares = Column(np.float64)
        self._first.extend(1, 0)

    def samples(self, pod_row: int) -> Containers | None:
        """Return the samples of a pod's containers, if its usage names any."""
        found = None if self._series is None else self._series.containers(pod_row, self._resource)
        return found if found is not None and found.names else None

    def names(self, pod_row: int) -> tuple[str, ...]:
        """Return the containers that a pod's usage names."""
        if self._series is None:
            return ()
        series = self._series.of_pods.item(pod_row)
        if series not in self._names:
            samples = self.samples(pod_row)
            self._names[series] = () if samples is None else samples.names
        return self._names[series]

    def at(self, moments: Moments) -> Floats:
        """Return float64[n, C]: the shares of each pod's containers in the order of `names`, and then NaN."""
        if self._series is None:
            return np.zeros((len(moments.pod_rows), 0))
        first_function, container_count = self._functions_of_pods(moments.pod_rows, self._series.of_pods)

        # List the containers of all pods. Each is one cell of the result, in the row of its pod.
        width = container_count.max(initial=0)
        is_container = np.arange(width) < container_count[:, None]
        pod_of_cell, position_of_cell = is_container.nonzero()
        function_of_cell = first_function[pod_of_cell] + position_of_cell

        # The times of a series count from the start of the pod's containers, or else from the start of the run.
        series_start_ns = moments.started_ns if self._series.source.follows_age else 0
        time_in_series_ns = moments.at_ns - series_start_ns

        shares = np.full((len(container_count), width), np.nan)
        shares[pod_of_cell, position_of_cell] = self._evaluate(function_of_cell, time_in_series_ns[pod_of_cell])
        return shares

    def _functions_of_pods(self, pod_rows: Ints, series_by_row: Ints) -> tuple[Ints, Ints]:
        """Return the result of `_functions` for each pod, as two arrays. It is called once for each distinct series."""
        distinct, first_use, index_in_distinct = np.unique(
            series_by_row[pod_rows], return_index=True, return_inverse=True
        )
        example_rows = pod_rows[first_use]
        first_function = np.empty(len(distinct), dtype=np.int64)
        container_count = np.empty(len(distinct), dtype=np.int64)
        for index, (series, pod_row) in enumerate(zip(distinct.tolist(), example_rows.tolist(), strict=True)):
            first_function[index], container_count[index] = self._functions(series, pod_row)
        return first_function[index_in_distinct], container_count[index_in_distinct]

    def _evaluate(self, functions: Ints, times_ns: Ints) -> Floats:
        """Return the value of each of these step functions at its entry of `times_ns`."""
        # The kernel evaluates function i at `now_ns - origin_ns[i]`, with one `now_ns` for all functions.
        now_ns = 0
        origin_ns = -times_ns
        period_ns = 0  # The functions do not repeat.
        sample, until_ns = np.empty((2, len(functions)), dtype=np.int64)
        current_samples(self._first.view, self._at_ns.view, period_ns, functions, origin_ns, now_ns, sample, until_ns)
        return np.asarray(self._shares.view[sample])

    def _functions(self, series: int, pod_row: int) -> tuple[int, int]:
        """Return the index of the first step function of a series, and its number of containers.

        `pod_row` is any pod that follows the series. The functions are appended at the first call for the series.
        """
        if series not in self._first_function:
            self._first_function[series] = len(self._first.view) - 1
            if (samples := self.samples(pod_row)) is not None:
                for shares in shares_of(samples.values):
                    self._at_ns.extend(len(shares), samples.at_ns)
                    self._shares.extend(len(shares), shares)
                    self._first.extend(1, len(self._at_ns.view))
        return self._first_function[series], len(self.names(pod_row))

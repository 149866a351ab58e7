"""Ports that supply resource usage and autoscaling metrics."""

from collections.abc import Sequence
from typing import Protocol

from k8slab.domain.arrays import Ints


class UsagePort(Protocol):
    """The resource usage of pods, as a metrics server reports it: computed in a simulation, measured live."""

    def usage(self, pod_rows: Ints, now_ns: int) -> Ints:
        """Return the current usage of pods.

        Parameters
        ----------
        pod_rows : int64[n]
            The pods.
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        int64[n, R]
            The usage in each resource's unit; 0 for pods that are not running.
        """


class MetricsPort(Protocol):
    """The Kubernetes metrics APIs: resource, container, pod, object and external metrics.

    Methods raise MetricUnavailable if a metric cannot be retrieved. A sample time of `NEVER` means that the pod has no
    sample.
    """

    @property
    def window_ns(self) -> int:
        """The averaging window of a sample, in nanoseconds."""

    def resources(self, pod_rows: Ints, resources: Sequence[int], now_ns: int) -> tuple[Ints, Ints]:
        """Return the latest resource usage of pods.

        Parameters
        ----------
        pod_rows : int64[n]
            The pods.
        resources : sequence of int
            The indices of C resources in the schema.
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        usage : int64[C, n]
            The usage in each resource's unit.
        sampled_ns : int64[n]
            The time of each pod's sample.
        """

    def containers(self, container: str, pod_rows: Ints, resource: int, now_ns: int) -> tuple[Ints, Ints, Ints]:
        """Return the latest resource usage of one container of each pod.

        Parameters
        ----------
        container : str
            The name of the container.
        pod_rows : int64[n]
            The pods.
        resource : int
            The index of the resource in the schema.
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        usage, requests : int64[n]
            The container's usage and request, in the resource's unit.
        sampled_ns : int64[n]
            The time of each pod's sample.
        """

    def pods(self, name: str, pod_rows: Ints, now_ns: int) -> tuple[Ints, Ints]:
        """Return a custom metric of pods.

        Parameters
        ----------
        name : str
            The name of the metric.
        pod_rows : int64[n]
            The pods.
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        values : int64[n]
            The values in milli-units.
        sampled_ns : int64[n]
            The time of each pod's sample.
        """

    def values(self, name: str, now_ns: int) -> tuple[int, ...]:
        """Return an object metric or an external metric.

        Parameters
        ----------
        name : str
            The name of the metric.
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        tuple of int
            The value of each series, in milli-units.
        """

    def steady_until_ns(self, now_ns: int) -> int:
        """Return the time until which all metrics stay constant, provided that no pod changes.

        Parameters
        ----------
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        int
            The time in nanoseconds; `now_ns` if the metrics vary on their own.
        """

"""The queries for the usage of containers, and their replies."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from k8slab.domain.cluster.resources import CPU, GPU, MEMORY
from k8slab.errors import UnknownName
from k8slab.units import joined

# cAdvisor also reports the total of each pod and its pause container, under these names.
_CONTAINERS: Final = 'container!="",container!="POD"'
# A rate needs several scrapes in its window.
_MIN_RATE_WINDOW_MS: Final = 300_000
_GPU_LABELS: Final = "exported_namespace, exported_pod, exported_container, UUID, GPU_I_ID"


def usage_query(resource: str, step_ms: int, selector: str = "") -> str:
    """Return PromQL for one series per container, in cores, bytes or GPUs.

    A restart, or a second scrape job, gives a container two series at once, so they are combined with max and not sum.

    >>> usage_query("memory", 300_000)
    'max by (cluster, namespace, pod, container) (max_over_time(container_memory_working_set_bytes{...}[300s]))'
    """
    selector = matchers_of(selector)
    matchers = f"{_CONTAINERS},{selector}" if selector else _CONTAINERS
    if resource == CPU:
        rates = f"rate(container_cpu_usage_seconds_total{{{matchers}}}[{_window(max(step_ms, _MIN_RATE_WINDOW_MS))}])"
        return f"max by (cluster, namespace, pod, container) ({rates})"
    # A shorter window could fall between two scrapes.
    window = _window(max(step_ms, 60_000))
    if resource == MEMORY:
        peaks = f"max_over_time(container_memory_working_set_bytes{{{matchers}}}[{window}])"
        return f"max by (cluster, namespace, pod, container) ({peaks})"
    if resource == GPU:
        percent = f"avg_over_time(DCGM_FI_DEV_GPU_UTIL{{{selector}}}[{window}])"
        return f"max by (cluster, namespace, pod, container, {_GPU_LABELS}) ({percent}) / 100"
    raise UnknownName("resource", str(resource), (CPU, MEMORY, GPU))


def matchers_of(selector: str) -> str:
    """Return the label matchers of a selector, without its braces."""
    return selector.strip().removeprefix("{").removesuffix("}").strip(" ,")


def _window(milliseconds: int) -> str:
    """Return a PromQL duration, rounded up to whole seconds."""
    return f"{-(-milliseconds // 1000)}s"


class UsageReplies(Mapping[str, list[Mapping[str, Any]]]):
    """The series that a server has returned, by resource. `RecordedUsage` and the argument `usage` read them.

    asked_samples : the number of samples of a series that covers the whole query, or 0 if unknown, as in older pickles
    """

    asked_samples = 0

    def __init__(self, url: str, series: Mapping[str, list[Mapping[str, Any]]], asked_samples: int = 0) -> None:
        self.asked_samples = asked_samples
        self._url = url
        self._series = series

    def __getitem__(self, resource: str) -> list[Mapping[str, Any]]:
        return self._series[resource]

    def __iter__(self) -> Iterator[str]:
        return iter(self._series)

    def __len__(self) -> int:
        return len(self._series)

    def __repr__(self) -> str:
        return f"<UsageReplies: {joined(self._series)} from {self._url}>"

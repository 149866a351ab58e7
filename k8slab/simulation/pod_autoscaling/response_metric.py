"""The response times of a workload as the source of an HPA's metric. Its values and its target are in milliseconds."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from k8slab.application.custom_controllers.snapshots import ResponseTimeStatus
from k8slab.domain.notices import warn_of_input
from k8slab.errors import InputError
from k8slab.units import duration_ns

_SOURCE: Final = re.compile(r"response_time_(?:mean|p(?P<percent>[1-9]\d?(?:\.\d+)?))")


def is_response_time(source: object) -> bool:
    """Return whether the source of a metric names response times. Raises InputError if it names no statistic."""
    if not (isinstance(source, str) and "response" in source):
        return False
    if not _SOURCE.fullmatch(source):
        raise InputError(f'source={source!r}; expected "response_time_mean" or a name such as "response_time_p99"')
    return True


def target_us(value: Any) -> int:
    """Return the `value` of a metric in thousandths of a millisecond, because the HPA works in thousandths."""
    # In a manifest, "100m" would be 0.1 s. As a duration, it is 100 minutes.
    if value is None or str(value).endswith("m"):
        raise InputError('a metric of response times needs kind="External" and a target such as value="100ms"')
    if re.fullmatch(r"\d*\.?\d+", str(value)):
        if 0 < float(value) < 1:
            warn_of_input(f'a response time of value={value!r} means {value} ms. For seconds, write "{value}s"')
        value = f"{value}ms"
    return duration_ns(value, "the target response time", least_ns=1000) // 1000


@dataclass(frozen=True)
class ResponseSource:
    """The statistic `name` of the latest reading. Unlike other sources, it cannot be called for a later time."""

    name: str
    read: Callable[[], ResponseTimeStatus | None]

    def __call__(self, now_ns: int) -> float | None:
        status = self.read()
        if status is None or not status.requests_per_s:
            return None
        (percent,) = _SOURCE.findall(self.name)
        return status.percentile_ms(float(percent)) if percent else status.mean_ms

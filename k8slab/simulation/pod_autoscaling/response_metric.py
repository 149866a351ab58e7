"""What requests experience, as the source of an HPA's metric. Times and their targets are in milliseconds."""

import math
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from k8slab.application.custom_controllers.context import END_TO_END, response_time_reader
from k8slab.application.custom_controllers.snapshots import ResponseTimeStatus
from k8slab.domain.notices import warn_of_input
from k8slab.errors import InputError
from k8slab.units import duration_ns

type Reader = Callable[[], ResponseTimeStatus | None]

_TIME: Final = re.compile(r"(?:response_time|end_to_end)_(?:mean|p(?P<percent>[1-9]\d?(?:\.\d+)?))")
# These sources are attributes of `ResponseTimeStatus`.
_AMOUNTS: Final = ("requests_per_s", "in_flight")


def is_response_time(source: object) -> bool:
    """Return whether the source of a metric names response times. Raises InputError if it names no statistic."""
    if not (isinstance(source, str) and ("response" in source or source.startswith("end_to_end"))):
        return False
    if not _TIME.fullmatch(source):
        stem = "end_to_end" if source.startswith("end_to_end") else "response_time"
        raise InputError(f'source={source!r}; expected "{stem}_mean" or a name such as "{stem}_p99"')
    return True


def request_source(source: object, workload: str, readers: Mapping[str, Reader] | None) -> ResponseSource | None:
    """Return the source if it names a statistic of requests. Raises InputError if the run does not model them."""
    if not isinstance(source, str) or not (source in _AMOUNTS or is_response_time(source)):
        return None
    subject = END_TO_END if source.startswith("end_to_end") else workload
    return ResponseSource(source, response_time_reader(readers, subject))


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
    read: Reader

    def __call__(self, now_ns: int) -> float | None:
        status = self.read()
        if status is not None and self.name in _AMOUNTS:
            return float(getattr(status, self.name))
        if status is None or math.isnan(status.mean_ms):
            return None
        (percent,) = _TIME.findall(self.name)
        return status.percentile_ms(float(percent)) if percent else status.mean_ms

"""Adapters for vpa_cases: histograms and estimators."""

import math
from dataclasses import dataclass
from typing import Any

from k8slab.conformance.controllers.times import ns
from k8slab.domain.pod_autoscaling.vertical.estimates import (
    Amounts,
    SampleHistory,
    amount_of,
    at_least,
    confidence,
    with_confidence,
    with_margin,
)
from k8slab.domain.pod_autoscaling.vertical.histogram import (
    EPSILON,
    Buckets,
    DecayingHistogram,
    ExponentialBuckets,
)
from k8slab.errors import InputError

Json = dict[str, Any]


@dataclass(frozen=True)
class LinearBuckets:
    """Buckets of equal size, up to and including the bucket that contains `max_value`. No simulation uses them."""

    max_value: float
    bucket_size: float
    epsilon: float = EPSILON

    def __post_init__(self) -> None:
        if self.max_value <= 0 or self.bucket_size <= 0 or self.epsilon <= 0:
            raise InputError(f"{self}: expected max_value, bucket_size and epsilon above 0")

    @property
    def count(self) -> int:
        return math.ceil(self.max_value / self.bucket_size) + 1

    def find(self, value: float) -> int:
        return min(max(int(value / self.bucket_size), 0), self.count - 1)

    def start(self, bucket: int) -> float:
        return bucket * self.bucket_size


def _buckets(record: Json) -> Buckets:
    if record["type"] == "linear":
        return LinearBuckets(record["max_value"], record["bucket_size"], record["epsilon"])
    return ExponentialBuckets(record["max_value"], record["first_bucket_size"], record["ratio"], record["epsilon"])


def _percentiles(case: Json) -> Json:
    histogram = DecayingHistogram(_buckets(case["histogram"]), ns(case["half_life_s"]))
    for sample in case["samples"]:
        histogram.add(sample["value"], sample["weight"], ns(sample["t"]))
    return {"values": [histogram.percentile(share) for share in case["percentiles"]]}


def _confidence(case: Json) -> Json:
    last = max(0, case["samples"] - 1) * case["sample_gap_s"]
    return {"confidence": confidence(SampleHistory(0, ns(last), case["samples"]), ns(case["confidence_interval_s"]))}


def _amounts(case: Json, prefix: str) -> Amounts:
    cpu = case.get(f"{prefix}_cpu_cores", 0.0)
    memory = case.get(f"{prefix}_memory_bytes", 0.0)
    return Amounts(amount_of(cpu * 1000), amount_of(memory))


def _to_json(amounts: Amounts) -> Json:
    return {"cpu_cores": amounts.cpu_milli / 1000, "memory_bytes": float(amounts.memory_bytes)}


def _confidence_multiplier(case: Json) -> Json:
    base = _amounts(case, "base")
    return _to_json(with_confidence(base, case["multiplier"], case["exponent"], case["confidence"]))


def _margin(case: Json) -> Json:
    return _to_json(with_margin(_amounts(case, "base"), case["margin_fraction"]))


def _minimum(case: Json) -> Json:
    return _to_json(at_least(_amounts(case, "base"), _amounts(case, "min")))


KINDS = {
    "percentiles": _percentiles,
    "confidence": _confidence,
    "confidence_multiplier": _confidence_multiplier,
    "margin": _margin,
    "minimum": _minimum,
}

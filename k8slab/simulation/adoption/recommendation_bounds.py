"""Keep a VerticalPodAutoscaler's recommendation within LimitRanges and its policy, as its admission does.

Based on pkg/utils/vpa/capping.go. A limit follows its request, so the maximum of a LimitRange, which applies to
limits, bounds a request in proportion.
"""

import math
from collections.abc import Mapping, Sequence
from fractions import Fraction
from typing import NamedTuple

from k8slab.datasets.kubernetes.fields import Fields
from k8slab.domain.admission.limit_range import LimitRangeItem
from k8slab.domain.cluster.resources import CPU


class Size(NamedTuple):
    """A container's request and limit for one resource. 0 means that the value is not set."""

    request: Fraction
    limit: Fraction

    def limit_for(self, request: Fraction) -> Fraction:
        """Return the limit for another request that keeps the ratio of limit to request."""
        if not self.limit:
            return Fraction()
        return request * self.limit / (self.request or self.limit)


class Bounds(NamedTuple):
    """The least and the most of one resource, with 0 for no bound."""

    minimum: Fraction
    maximum: Fraction

    @classmethod
    def of_limit_ranges(cls, items: Sequence[LimitRangeItem], kind: str, resource: str) -> Bounds:
        """Return the tightest bounds of the entries of one type."""
        entries = [item for item in items if item.type == kind]
        minimum = max((item.min.get(resource, 0) for item in entries), default=0)
        maximum = min((item.max[resource] for item in entries if resource in item.max), default=0)
        return cls(Fraction(minimum), Fraction(maximum))

    @classmethod
    def of_policy(cls, policy: Fields, resource: str) -> Bounds:
        """Return the bounds of a container policy."""
        minimum = policy.quantities("minAllowed").get(resource, Fraction())
        return cls(minimum, policy.quantities("maxAllowed").get(resource, Fraction()))

    def clamp(self, amount: Fraction) -> Fraction:
        """Return the nearest amount within the bounds. If they conflict, the maximum wins."""
        amount = max(amount, self.minimum)
        return min(amount, self.maximum) if self.maximum else amount


def within_pod_range(
    targets: Mapping[str, Fraction], sizes: Mapping[str, Size], bounds: Bounds, resource: str
) -> dict[str, Fraction]:
    """Return the targets by container. If their sum is out of bounds, all containers are scaled by one factor."""
    wanted = {name: targets.get(name, size.request) for name, size in sizes.items()}
    requests = sum(wanted.values())
    limits = sum(sizes[name].limit_for(amount) for name, amount in wanted.items())
    # Scaled amounts are rounded to millicores or bytes, in the direction that keeps the sum within the bound.
    scale = _units_per_whole(resource)
    if limits and requests < bounds.minimum:  # Upstream does not raise the requests of a pod without limits.
        factor = bounds.minimum / requests
        return {name: Fraction(math.ceil(amount * factor * scale), scale) for name, amount in wanted.items() if amount}
    if limits > bounds.maximum > 0:
        factor = bounds.maximum / limits
        return {name: Fraction(math.floor(amount * factor * scale), scale) for name, amount in wanted.items() if amount}
    return dict(targets)


def within_container_range(target: Fraction, size: Size, bounds: Bounds, resource: str) -> Fraction:
    """Return the request nearest to a target with which the request and its limit are within bounds."""
    if not size.limit:
        return max(target, bounds.minimum)
    scale = _units_per_whole(resource)
    limit_per_request = size.limit_for(Fraction(1))
    max_request = Fraction(math.floor(bounds.maximum / limit_per_request * scale), scale)
    return Bounds(bounds.minimum, max_request).clamp(target)


def _units_per_whole(resource: str) -> int:
    return 1000 if resource == CPU else 1

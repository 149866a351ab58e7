"""CPU sharing by progressive filling, in exact fractions."""

from fractions import Fraction
from math import inf

from k8slab.kernels.overcommit.cpu_shares import BEST_EFFORT


def used(capacity, demands, requests, limits):
    """Share among the pods with a request and the cgroup of all BestEffort pods, and then within that cgroup."""
    wanted = [min(demand, limit) for demand, limit in zip(demands, limits, strict=True)]
    members = [pod for pod, request in enumerate(requests) if request == BEST_EFFORT]
    others = [pod for pod in range(len(demands)) if pod not in members]
    of_members = [wanted[pod] for pod in members]
    *outer, of_group = filled(
        capacity, [*(wanted[pod] for pod in others), sum(of_members)], [*(requests[pod] for pod in others), 0]
    )
    result = dict(zip(others + members, outer + filled(of_group, of_members, [0] * len(members)), strict=True))
    return [float(result[pod]) for pod in range(len(demands))]


def filled(capacity, wanted, requests):
    """Offer the free CPU by weight, settle the pods that need no more than their offer, and repeat."""
    weights = [min(max(request * 1024 // 1000, 2), 262144) for request in requests]
    result, hungry, free = [0] * len(wanted), set(range(len(wanted))), Fraction(capacity)
    while hungry:
        offers = {pod: free * weights[pod] / sum(weights[other] for other in hungry) for pod in hungry}
        settled = {pod for pod in hungry if wanted[pod] <= offers[pod]}
        for pod in settled or hungry:
            result[pod] = min(wanted[pod], offers[pod])
            free -= result[pod]
        hungry = hungry - settled if settled else set()
    return result


def available(capacity, demands, requests, limits):
    """Return what each pod gets if it alone has an infinite demand."""
    pods = range(len(demands))
    return [used(capacity, [*demands[:pod], inf, *demands[pod + 1 :]], requests, limits)[pod] for pod in pods]

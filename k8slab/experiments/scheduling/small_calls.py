"""Lets the small calls of `schedule` in a loop or a sweep share the cost of loading the compiled kernels."""

import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from k8slab.kernels._numba.tiers import NotWorthCompiling, optional_kernels
from k8slab.policies.engine.dispatch import SMALL_TOTAL
from k8slab.policies.incremental import scan_cache
lazy from k8slab.experiments.scheduling.placement import Placement


class SmallCalls:
    """Counts the pods that small calls have placed. The limits are those of short simulations."""

    def __init__(self) -> None:
        self._pods = 0

    def place(self, place: Callable[..., Placement], pods: int, **options: Any) -> Placement:
        """Call `place_columns`, with its arguments bound. After enough pods, try the path of a large input first."""
        if pods < scan_cache.TINY_RUN:
            return place(**options)
        # Looking for machine code imports Numba, which takes about as long again.
        if self._pods >= scan_cache.SHORT_RUNS_TOTAL * (1 if "numba" in sys.modules else 2):
            with suppress(NotWorthCompiling), optional_kernels(pods * scan_cache.DECISION_S):
                return place(other_pods=SMALL_TOTAL, **options)
        self._pods += pods
        return place(**options)

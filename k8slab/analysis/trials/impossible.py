"""The variants whose policy put more requests on a node than its capacity. They cannot win a comparison."""

from collections.abc import Callable
from typing import Final

import numpy as np

from k8slab.units import shortened
lazy from k8slab.analysis.trials.trials import Trials

_MAX_NAMES: Final = 3


def impossible_text(trials: Trials, describe: Callable[[int], str]) -> str:
    """Name the `Trials.impossible` variants and the filter that they lack; empty if there are none."""
    names = [describe(variant) or "the policy" for variant in np.flatnonzero(trials.impossible).tolist()]
    if not names:
        return ""
    return (
        f"With {shortened(names, _MAX_NAMES)}, requests exceed the capacity of nodes, because the filter "
        "NodeResourcesFit does not check them. Such a placement is impossible, and is no win."
    )

"""The two sizes of every benchmark.

`pytest benchmarks --small` runs small inputs in one round, and judges no time or memory. Each benchmark must pass its
answer to `check_answer`, and fails unless small_answers.json holds the same one. `--record` rewrites those entries.
"""

import hashlib
import os
from typing import Any, Final

import numpy as np
import pandas as pd

# `--small` sets this variable, so that the processes that a benchmark starts have the same size.
SMALL: Final = os.environ.get("K8SLAB_SMALL_BENCHMARKS") == "1"
# The parts of the running benchmark's answer.
ANSWER: Final[list[str]] = []
UNNAMED_LIMIT: Final = "a limit or an answer of the full size does not hold"


def sized[T](full: T, small: T) -> T:
    """Return the value for this run's size."""
    return small if SMALL else full


def assert_full_size(holds: bool, message: str = UNNAMED_LIMIT) -> None:
    """Assert what applies only at the full size: a limit on time or memory, or that size's own answer."""
    assert SMALL or holds, message


def check_answer(*values: Any) -> None:
    """At the small size, add these values to the answer that is compared with the recorded one."""
    if SMALL:
        ANSWER.extend(map(_text, values))


def _text(value: Any) -> str:
    """Return a digest of a table, an array or a list, and any other value as text."""
    if isinstance(value, pd.DataFrame | pd.Series | np.ndarray | list):
        text = pd.DataFrame(value).to_csv(index=False, float_format="%.9g", lineterminator="\n")
        return hashlib.sha256(text.encode()).hexdigest()[:12]
    return f"{value:.9g}" if isinstance(value, float) else str(value)

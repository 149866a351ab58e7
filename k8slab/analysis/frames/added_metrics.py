"""The columns that tables of runs gained in later releases. They go last, and most runs lack them."""

from __future__ import annotations

from collections.abc import Container
from typing import TYPE_CHECKING, Final

import numpy as np

from k8slab.analysis.runtime.result_names import DISPLACED
from k8slab.domain.run_metrics import OVERFILLED
from k8slab.domain.study_metrics import EVICTED, OCCUPIED

if TYPE_CHECKING:
    import pandas as pd

UNREQUESTED_LOAD: Final = "unrequested_load_percent"
UNSTARTED_WAIT: Final = "unstarted_wait_max"
# In the order of the columns.
ADDED_METRICS: Final = (OCCUPIED, EVICTED, OVERFILLED, UNREQUESTED_LOAD, UNSTARTED_WAIT)
# Equal nodes lack the occupied capacity, although it is not 0.
FILLED_WITH_ZERO: Final = ADDED_METRICS[1:]


def with_added_last(runs: pd.DataFrame, custom: Container[str] = ()) -> pd.DataFrame:
    """Complete the `ADDED_METRICS` of a table of runs, and put them after the columns of earlier releases."""
    added = {}
    for metric in ADDED_METRICS:
        name = DISPLACED + metric if metric in custom else metric
        if name in runs:
            values = runs[name].fillna(0) if metric in FILLED_WITH_ZERO else runs[name]
            added[name] = values.astype(np.int64) if metric in (EVICTED, OVERFILLED) else values
    return runs.drop(columns=list(added)).assign(**added)


def added_after(runs: pd.DataFrame, last: str) -> list[str]:
    """Return the built-in `ADDED_METRICS` of a table. A user's metric of such a name precedes the column `last`."""
    later = runs.columns[runs.columns.get_loc(last) :] if last in runs else []
    return [name for name in later if name.removeprefix(DISPLACED) in ADDED_METRICS]

"""Check that times of day got the dates that their table has in another column."""

from collections.abc import Iterable, Sequence
from contextlib import suppress

import numpy as np

from k8slab.datasets.tables.advice import TableAdvice
from k8slab.datasets.tables.column import Cells
from k8slab.datasets.tables.times import DAY_S, Times, holds_clock, holds_dates, read_times
from k8slab.domain.arrays import Ints
from k8slab.errors import InputError


def neighbors(positions: Sequence[int], width: int) -> list[int]:
    """Return the positions of the columns next to some others."""
    return [at for position in positions for at in (position - 1, position + 1) if 0 <= at < width]


def require_joined_days(cells: Cells, times: Times, advice: TableAdvice) -> None:
    """Raise InputError unless times were read as dates, as they must be if the user has named the field date."""
    if not times.are_dates:
        raise InputError(
            f"{cells.describe(0)}; with the field date, expected a time of day such as 09:30:00 beside a date such as "
            f"2026-03-01. {advice.found}"
        )


def refuse_unread_days(cells: Cells, series: Ints, beside: Iterable[Cells], advice: TableAdvice) -> None:
    """Raise InputError if an unused column beside times of day has other days than the order of the times implies.

    `series` has the code of each row's series.
    """
    if cells.days is not None or not holds_clock(cells):
        return
    for column in beside:
        if not holds_dates(column) or len(column.distinct[1]) < 2 or column.values.astype(str).str.contains(":").any():
            continue
        # If either column is ambiguous, the call that joins them resolves that, or says how to.
        with suppress(InputError):
            implied = read_times([cells], series=series).seconds[0] // DAY_S
            if np.ptp(read_times([column]).seconds[0] // DAY_S - implied) == 0:
                continue
        call = advice.call({"date": column.heading, "time": cells.heading})
        raise InputError(
            f"{column.locate(0)}: the column {column.heading!r} holds the dates of the times in {cells.heading!r}. "
            f"Pass {call}"
        )

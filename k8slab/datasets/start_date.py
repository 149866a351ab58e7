"""Read the argument `start` of a dated input."""

from datetime import datetime

lazy import pandas as pd

from k8slab.errors import InputError


def seconds_since_1970(start: str | datetime, where: str) -> float:
    """Return the argument `start` as Unix time. Raises InputError if it is no date."""
    try:
        return float(pd.Timestamp(datetime.fromisoformat(start) if isinstance(start, str) else start).timestamp())
    except (TypeError, ValueError) as error:
        raise InputError(f'{where}: start={start!r}; expected a date such as "2024-01-01T08:00"') from error

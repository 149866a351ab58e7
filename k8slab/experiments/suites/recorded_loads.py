"""`suite_from_loads`, which makes a suite for `backtest` from a user's recorded loads."""

import os
from collections.abc import Mapping, Sequence
from typing import Any, Final

import numpy as np

from k8slab.datasets.suites.loads import SCORE, LoadInput, LoadSuite, ServiceLoad
from k8slab.datasets.suites.suite import ALL, REPORT, TUNE, Suite
from k8slab.domain.cluster.api_parsing import expect_list
from k8slab.errors import InputError, UnknownName
from k8slab.experiments.suites.scaling import MAX_REPLICAS
from k8slab.simulation.distributions import Duration
from k8slab.simulation.workloads.recorded_load import RecordedLoad
from k8slab.units import Quantity, cpu_milli, duration_ns
from k8slab.validation import error_context

# The baselines need spare replicas above the peak.
_MAX_PEAK_REPLICAS: Final = MAX_REPLICAS // 2


def suite_from_loads(
    loads: Mapping[str, Any],
    *,
    startup: Duration,
    cpu_per_replica: Quantity = 1,
    tune: Sequence[str] = (),
    part: str = REPORT,
) -> Suite:
    """Make a suite for `backtest` from recorded loads.

    Parameters
    ----------
    loads : mapping
        By name, a `RecordedLoad`, a pandas Series in cores, or a file for `RecordedLoad.from_file`.
    startup : str or float
        The time that a new replica takes to become ready, such as "30s".
    cpu_per_replica : str or float, default 1
        The load that one replica serves. The suite's replicas request one core, so the loads are divided by this.
    tune : sequence of str, optional
        The names of the loads for tuning. Without any, a backtest has no tuned HPA.
    part : str, default "report"
        "report", "tune", "all", or the name of one load.

    Returns
    -------
    Suite
        The selected inputs.

    Raises
    ------
    InputError
        If a load is invalid, is 0 throughout, or needs over 500 replicas.

    Examples
    --------
    >>> import pandas as pd
    >>> cores = pd.Series([2, 9, 5] * 24, index=pd.date_range("2026-01-05", periods=72, freq="1h"))
    >>> days = {str(date): day for date, day in cores.groupby(cores.index.date)}
    >>> list(suite_from_loads(days, startup="30s", tune=["2026-01-05"]).inputs)
    ['2026-01-06', '2026-01-07']
    """
    if not isinstance(loads, Mapping) or not loads:
        raise InputError('loads: expected a mapping with at least one load, such as {"shop": "shop.csv"}')
    startup_ns = duration_ns(startup, "startup")
    replica_milli = cpu_milli(cpu_per_replica, "cpu_per_replica")
    if replica_milli <= 0:
        raise InputError(f"cpu_per_replica={cpu_per_replica!r}; expected more than 0")
    for_tuning = expect_list(tune, "tune", "names of loads", str)
    for name in for_tuning:
        if name not in loads:
            raise UnknownName("load", name, loads, "(in tune)")
    inputs = {}
    for name, given in loads.items():
        if not isinstance(name, str) or name in (TUNE, REPORT, ALL, ""):
            raise InputError(f"loads: {name!r} cannot be the name of a load; expected text that is no name of a part")
        with error_context(f"load {name!r}"):
            load = _scaled(given, replica_milli, startup_ns)
        inputs[name] = LoadInput(TUNE if name in for_tuning else REPORT, load)
    tuning = {name: item for name, item in inputs.items() if item.part == TUNE}
    suite = LoadSuite(
        "recorded-loads",
        "backtest",
        SCORE,
        higher_is_better=False,
        seeds=1,
        inputs=inputs,
        is_loadable=False,
        tuning=tuning,
    )
    return suite.select(part)


def _scaled(given: Any, replica_milli: int, startup_ns: int) -> ServiceLoad:
    """Return a load, for replicas of one core."""
    if isinstance(given, str | os.PathLike):
        given = RecordedLoad.from_file(given)
    load = given if isinstance(given, RecordedLoad) else RecordedLoad(given)
    milli = np.rint(load.cpu_milli * (1000 / replica_milli)).astype(np.int64)
    if not milli.any():
        raise InputError("it is 0 throughout, so it has no score")
    if milli.max() > 1000 * _MAX_PEAK_REPLICAS:
        raise InputError(
            f"its peak needs {milli.max() / 1000:,.0f} replicas; expected at most {_MAX_PEAK_REPLICAS}. "
            "Pass a larger cpu_per_replica"
        )
    return ServiceLoad(np.append(load.times_ns, load.duration_ns), milli, startup_ns)

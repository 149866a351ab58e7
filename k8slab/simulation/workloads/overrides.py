"""Loads and startup times that are given by workload name, which is the only way for the workloads of a dump.

A load with its own method `at` is replaced too, by its samples.
"""

import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

import numpy as np
lazy import pandas as pd

from k8slab.domain.array_inputs import as_integers
from k8slab.domain.cluster.api_parsing import describe_type
from k8slab.domain.dates import with_attributes
from k8slab.domain.instants import DAY_NS, SECOND_NS
from k8slab.domain.notices import collected_warnings
from k8slab.errors import InputError, UnknownName
from k8slab.files.data_frames import as_pandas
from k8slab.simulation.distributions import Duration
from k8slab.simulation.pod_autoscaling.metrics import RESOLUTION_NS
from k8slab.simulation.workloads.imported import Imported
from k8slab.simulation.workloads.recorded_load import RecordedLoad, loads_of_workloads
from k8slab.simulation.workloads.specs import DaemonSet, Deployment, Job, Part, StatefulSet, as_load
from k8slab.simulation.workloads.usage import Load
from k8slab.units import duration_ns, format_duration

type LoadsLike = Mapping[str, Any] | pd.DataFrame | str | os.PathLike[str]
_Controlled = Deployment | StatefulSet | Job | DaemonSet
_MAX_SAMPLED_NS: Final = 366 * DAY_NS


def loads_by_name(loads: LoadsLike | None) -> Mapping[str, Any]:
    """Read any form of the argument `loads`. Its names and values are not checked yet."""
    if loads is None:
        return {}
    loads = as_pandas(loads)
    if isinstance(loads, str | os.PathLike) or hasattr(loads, "columns") or _is_query_response(loads):
        loads = loads_of_workloads(loads)
    if not isinstance(loads, Mapping):
        raise InputError(f"loads is {describe_type(loads)}; expected a load by workload name, a data frame or a file")
    return loads


def checked_loads(loads: LoadsLike | None, parts: Sequence[Part]) -> dict[str, Load | RecordedLoad]:
    """Return the argument `loads` by the names of the workloads. Raises InputError if it is invalid."""
    checked = {}
    for part, load in _by_workload(loads_by_name(loads), parts, "loads"):
        if not isinstance(part, Deployment | StatefulSet):
            raise InputError(f"loads: {part.name!r} is not a Deployment or a StatefulSet, so its pods share no load")
        checked[part.name] = as_load(load, f"loads, {part.name!r}", part.name)
    return checked


def _is_query_response(loads: object) -> bool:
    """Return whether this is a parsed answer of Prometheus. The load of a workload named status is not text."""
    return isinstance(loads, Mapping) and isinstance(loads.get("status"), str)


def checked_startups(startups: Mapping[str, Duration] | None, parts: Sequence[Part]) -> dict[str, Duration]:
    """Return the argument `startups` by the names of the workloads. Raises InputError if it is invalid."""
    if startups is None:
        return {}
    if not isinstance(startups, Mapping):
        raise InputError(f'startups is {describe_type(startups)}; expected a mapping such as {{"shop/web": "45s"}}')
    checked = {}
    for part, startup in _by_workload(startups, parts, "startups"):
        duration_ns(startup, f"startups, {part.name!r}")
        checked[part.name] = startup
    return checked


def _by_workload[Value](
    values: Mapping[str, Value], parts: Sequence[Part], where: str
) -> list[tuple[_Controlled, Value]]:
    """Find the workload of each key, which is its name or NAMESPACE/NAME."""
    by_name = {part.name: part for part in parts if isinstance(part, _Controlled)}
    by_full_name = {f"{part.namespace}/{name}": part for name, part in by_name.items()}
    found: dict[str, tuple[_Controlled, Value]] = {}
    for name, value in values.items():
        part = by_name.get(name) or by_full_name.get(name)
        if part is None:
            # A recording of a week has the workloads that were deleted meanwhile, so all are named at once.
            unknown = [str(key) for key in values if key not in by_name and key not in by_full_name]
            others = f" Also unknown: {', '.join(unknown[1:])}." if len(unknown) > 1 else ""
            raise UnknownName("workload", str(name), by_name, f"In {where}.{others}")
        if part.name in found:
            raise InputError(f"{where} names the workload {part.name!r} twice")
        found[part.name] = part, value
    return list(found.values())


def with_overrides(
    parts: Sequence[Part], loads: Mapping[str, Load | RecordedLoad], startups: Mapping[str, Duration]
) -> list[Part]:
    """Return the parts with these loads and startup times in place of their own."""
    result: list[Part] = []
    for part in parts:
        changed: Any = part
        if isinstance(part, _Controlled) and part.name in loads:
            with collected_warnings():  # The original has warned of its units.
                changed = replace(changed, load=loads[part.name])
        if isinstance(part, _Controlled) and part.name in startups:
            startup = startups[part.name]
            with collected_warnings():  # The original has warned of its units.
                changed = replace(changed, startup=startup)
            if isinstance(part, Imported):
                changed = replace(changed, earlier=tuple(replace(item, startup=startup) for item in part.earlier))
        result.append(changed)
    return result


def with_sampled_loads(parts: Sequence[Part], until_ns: int) -> list[Part]:
    """Return the parts with the samples of each load that overrides `at`, because kernels cannot call that method."""
    result = list(parts)
    for position, part in enumerate(parts):
        if not isinstance(part, Deployment | StatefulSet) or part.load is None:
            continue
        if type(part.load).at not in (Load.at, RecordedLoad.at):
            result[position] = with_attributes(part, load=_sampled(part.load, until_ns))
    return result


def _sampled(load: Load | RecordedLoad, until_ns: int) -> RecordedLoad:
    method = f"{type(load).__name__}.at"
    if until_ns > _MAX_SAMPLED_NS:
        raise InputError(
            f"{method} is sampled before the run, so the run needs a length of at most "
            f'{format_duration(_MAX_SAMPLED_NS)}. Pass one such as until="1d", or pass the values to RecordedLoad'
        )
    step_ns = SECOND_NS if until_ns <= DAY_NS else RESOLUTION_NS
    times_ns = np.arange(0, until_ns + step_ns, step_ns)
    values = np.asarray(load.at(times_ns.copy()))
    rounded = np.rint(values) if values.dtype.kind == "f" else values
    cpu_milli = as_integers(rounded, f"the result of {method}", times_ns.shape, 0)
    is_change = np.diff(cpu_milli, prepend=-1) != 0
    sampled = object.__new__(RecordedLoad)
    vars(sampled).update(times_ns=times_ns[is_change], cpu_milli=cpu_milli[is_change], duration_ns=until_ns)
    return sampled

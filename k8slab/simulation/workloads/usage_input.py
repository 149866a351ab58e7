"""The argument `usage` of a simulation: its forms, and how each reaches the pods."""

import os
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, Literal, TypeGuard

import numpy as np
lazy import pandas as pd

from k8slab.datasets import Workload
from k8slab.domain.cluster.api_parsing import describe_type
from k8slab.domain.notices import collected_warnings
from k8slab.errors import InputError, UnknownName
from k8slab.files.data_frames import as_pandas
from k8slab.infrastructure.prometheus.usage_replies import UsageReplies
from k8slab.simulation.workloads.imported import Imported
from k8slab.simulation.workloads.random_usage import RandomSeries, RandomUsage
from k8slab.simulation.workloads.recorded_series import RecordedSeries
from k8slab.simulation.workloads.recorded_usage import RecordedUsage
from k8slab.simulation.workloads.specs import DaemonSet, Deployment, Job, Part, PodStream, StatefulSet
from k8slab.simulation.workloads.usage import Usage
from k8slab.simulation.workloads.usage_series import PodSeries
from k8slab.units import counted, duration_ns, format_duration
lazy from k8slab.simulation.runtime.world import World

type GivenUsage = Usage | RandomUsage | RecordedUsage | dict[str, Usage] | Literal["workloads"]
type UsageLike = GivenUsage | Mapping[str, Usage] | UsageReplies | pd.DataFrame | str | os.PathLike[str]
_Named = Deployment | StatefulSet | Job | DaemonSet | PodStream

# The value of `usage` that keeps the usage of each workload.
WORKLOADS: Final = "workloads"
# The value that stands for the usage in a trace's own file, where that file is known.
TRACE: Final = "trace"


def checked_usage(usage: UsageLike, parts: Sequence[Part]) -> GivenUsage:
    """Read any form of the argument. Raises InputError if it is invalid."""
    if isinstance(usage, Usage | RandomUsage):
        return usage
    if (recorded := as_recorded(usage)) is not None:
        return recorded
    if isinstance(usage, Mapping):
        return _by_workload(usage, parts) or WORKLOADS
    if isinstance(usage, str) and usage == WORKLOADS:
        return WORKLOADS
    if isinstance(usage, str) and usage == TRACE:
        raise InputError('usage="trace" needs replay with the path of a trace. Pass that path as usage instead')
    raise InputError(f"usage is {describe_type(usage)}; expected a Usage, a RandomUsage, a data frame or a file")


def as_recorded(usage: Any) -> RecordedUsage | None:
    """Read the argument if it is a form of measured usage."""
    if isinstance(usage, RecordedUsage):
        return usage
    if isinstance(usage, str) and usage in (WORKLOADS, TRACE):
        return None
    usage = as_pandas(usage)
    is_source = isinstance(usage, str | os.PathLike | UsageReplies) or hasattr(usage, "columns")
    return RecordedUsage(usage) if is_source else None


def _by_workload(values: Mapping[str, Any], parts: Sequence[Part]) -> dict[str, Usage]:
    by_name = {part.name: part.name for part in parts if isinstance(part, _Named)}
    by_full_name = {
        f"{part.namespace}/{part.name}": part.name for part in parts if not isinstance(part, Workload | PodStream)
    }
    checked = {}
    for key, value in values.items():
        if not isinstance(value, Usage):
            expected = "a Usage by workload name. Pass the answers of Prometheus to RecordedUsage"
            raise InputError(f"usage, {key!r} is {describe_type(value)}; expected {expected}")
        name = by_name.get(key) or by_full_name.get(key)
        if name is None:
            raise UnknownName("workload", str(key), by_name, "In usage. Give that of single pods or jobs as a table.")
        if name in checked:
            raise InputError(f"usage names the workload {name!r} twice")
        checked[name] = value
    return checked


def with_usage(parts: Sequence[Part], usage: GivenUsage) -> list[Part]:
    """Return the parts with the constant usage that the argument gives them."""
    common = _common(usage)
    result: list[Part] = []
    for part in parts:
        changed: Any = part
        if isinstance(part, _Named):
            given = usage.get(part.name) if isinstance(usage, dict) else common
            if given:
                with collected_warnings():  # The original has warned of its units.
                    changed = replace(changed, usage=given)
        result.append(changed)
    return result


def _common(usage: GivenUsage) -> Usage | None:
    """Return the fractions of their requests that all pods use, or None if the usage differs by workload or pod."""
    if isinstance(usage, RandomUsage):
        with collected_warnings():  # The original has warned of its fractions.
            return Usage(usage.cpu, usage.memory, gpu=usage.gpu)
    return usage if isinstance(usage, Usage) else None


def is_drawn(usage: GivenUsage | None) -> bool:
    """Return whether the usage of the pods of a trace depends on the seed."""
    return isinstance(usage, RandomUsage) or (isinstance(usage, Usage) and bool(usage.spread))


def build_usage(
    world: World, usage: GivenUsage, parts: Sequence[Part], loaded: Collection[str], scaled: Collection[str]
) -> None:
    """Give the pods without a workload their fractions, and all pods their samples.

    loaded : the workloads in the argument `loads`
    scaled : the targets of horizontal autoscalers
    """
    if common := _common(usage):
        world.usage.set_share(np.flatnonzero(world.state.pod_owner < 0), common, world.streams.generator("usage"))
    if isinstance(usage, RandomUsage):
        world.usage.series = PodSeries(world, RandomSeries(usage, world.streams.generator("usage-over-time")))
    elif isinstance(usage, RecordedUsage):
        source = RecordedSeries(usage)
        source.add_workloads(world, parts)
        with_assumed_load = {part.name for part in parts if _has_assumed_load(part)} - set(loaded)
        source.share_cpu(world, parts, with_assumed_load, scaled)
        world.usage.series = PodSeries(world, source)


def _has_assumed_load(part: Part) -> TypeGuard[Deployment | StatefulSet]:
    """Return whether a workload of a dump has a load, which was estimated from the status of its autoscaler."""
    return isinstance(part, Deployment | StatefulSet) and isinstance(part, Imported) and part.load is not None


def usage_summary(usage: GivenUsage) -> str:
    """Return a noun phrase for tables and methods paragraphs."""
    if isinstance(usage, RecordedUsage):
        return f"recorded usage ({usage})"
    if isinstance(usage, dict):
        return f"an assumed constant usage for {counted(len(usage), 'workload')}"
    if isinstance(usage, str):
        return "the usage that each workload assumes"
    gpu = f", {usage.gpu:.0%} of GPU" if usage.gpu != 1 else ""
    details = f"{usage.cpu:.0%} of CPU{gpu} and {usage.memory:.0%} of memory requests"
    if usage.spread:
        details += f"; sigma {usage.spread:g} between pods"
    if isinstance(usage, Usage):
        return f"an assumed constant usage ({details})"
    step, correlation = (format_duration(duration_ns(time)) for time in (usage.step, usage.correlation))
    over_time = f"sigma {usage.cpu_variation:g} and {usage.memory_variation:g} over time"
    return f"generated usage ({details}; {over_time}, in steps of {step} with a correlation time of {correlation})"

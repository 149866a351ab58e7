"""The headings of usage tables, and of the logs of `docker stats`, cgroups, the kubelet and virtual machines."""

import re
from collections.abc import Collection, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

from k8slab.datasets.tables.cells import units_of
from k8slab.datasets.tables.column_units import PERCENT, known_unit
from k8slab.datasets.tables.headings import PODS, TIME_FIELD, Column, Layout, field_of, resource_column, squash
from k8slab.domain.cluster.resources import CPU, GPU, MEMORY, resource_of

# The unit of a measurement that cannot be converted, such as MHz.
OTHER_UNIT: Final = "other"
NAME_FIELDS: Final = ("pod", "job", "workload", "name")
# The patterns apply to the result of `squash`.
MACHINE: Final = re.compile("(?:vm|virtualmachine|machine|server|host)(?:name|id)?|instance(?:name|id)")
ELAPSED: Final = re.compile("(?:time)?elapsed(?:time)?(?:s|secs?|seconds|ms|min|minutes)?")
_TIME: Final = re.compile(
    "(?:t|ts|time|timestamp|date|datetime|epoch(?!$)|unix|utc|(?:captured|collected|observed|recorded|sampled)at"
    "|(?:interval|window|period)start|sampletime)(?:utc|iso|epoch|unix|time)*(?:s|sec|seconds|ms|us|ns)?"
)
# A total of CPU time. The only group is its unit.
COUNTER: Final = re.compile(
    "(?=.*(?:cpu|core|usageusec))(?:container|process|cpu|core|usage|used|total)+"
    "(?:time|(?:time)?(s|[mun]s|[mun]?secs?|(?:milli|micro|nano)?seconds))(?:total)?"
)
# Other headings of the names, in order of preference.
_NAMES: Final = (
    "(?:namespace|ns)pod(?:name)?",
    "container(?:name)?",
    "(?:service|app|component|cgroup)(?:name)?",
    "containerid",
    "(?:vm|virtualmachine)(?:name|id)?|instance(?:name|id)",
    "(?:machine|server)(?:name|id)?",
    MACHINE.pattern,
)


class Role(Enum):
    """What a heading of a resource names. A plain heading, such as "cpu", does not say."""

    LIMIT = auto()
    SIZE = auto()
    PEAK = auto()
    USAGE = auto()
    PLAIN = auto()


class Measure(NamedTuple):
    """The meaning of a heading. `unit` is one of the resource, `PERCENT`, `OTHER_UNIT`, or "" for none."""

    resource: str
    role: Role
    unit: str

    @property
    def is_absolute(self) -> bool:
        """Whether the cells are amounts of the resource."""
        return self.unit not in (PERCENT, OTHER_UNIT)


_REQUEST: Final = "requested|requests?|req"
_SIZE: Final = "allocatable|allocated|provisioned|capacity|size|count|numberof|num|instance|total"
_PEAK: Final = "maximum|max|peak|p[0-9]{2,3}"
_USAGE: Final = "usage|used|workingset|current|mean|average|avg"
_PERCENT: Final = "%|percentage|percent|perc|pct"
_OTHER_UNITS: Final = "utili[sz]ation|util|[mg]hz|ratio|rate"
_WORD: Final = re.compile(f"{_REQUEST}|{_SIZE}|{_PEAK}|{_USAGE}|{_PERCENT}|{_OTHER_UNITS}|limits?|raw|resources|perpod")
_MEASURE: Final = re.compile(
    f"(?:container|pod)?((?:{_WORD.pattern})*)(v?cpus?|v?cores?|memory|mem|ram|gpus?|(?=millic|mcpu|nanocores))"
    f"((?:{_WORD.pattern})*)(?:in)?(.*?)((?:{_WORD.pattern})*)"
)


def measure_of(heading: str) -> Measure | None:
    """Return what a heading says about CPU, memory or GPUs, or None.

    >>> measure_of("Max CPU usage [%]"), measure_of("gpu_memory")
    (Measure(resource='cpu', role=<Role.PEAK: 3>, unit='percent'), None)
    """
    # docker stats has the heading "MEM USAGE / LIMIT".
    word = re.sub("^accelerators?count", "gpus", squash(heading[:100])).replace("usagelimit", "usage")
    if (match := _MEASURE.fullmatch(word)) is None:
        return None
    name, written = match[2], match[4]
    resource = MEMORY if name.startswith(("mem", "ram")) else GPU if name.startswith("gpu") else CPU
    unit = "1n" if (resource, written) == (CPU, "n") else known_unit(written, units_of(resource))
    words = _WORD.findall(match[1] + match[3] + match[5])

    def has(pattern: str) -> bool:
        return any(re.fullmatch(pattern, word) for word in words)

    is_relative = has(_PERCENT) or (has(_OTHER_UNITS) and not unit)
    # A total of CPU is often a counter.
    if (written and not unit) or (resource == GPU and is_relative) or (resource != MEMORY and has("total")):
        return None
    if is_relative:
        unit = PERCENT if has(_PERCENT) else OTHER_UNIT
    elif resource == CPU and units_of(CPU).get(unit or name) == "" and (unit or name != CPU):
        unit = "cores"
    is_size = has(_REQUEST) or ((has(_SIZE) or name.startswith("v")) and not has("usage|used|workingset|util.*|%"))
    roles = {Role.LIMIT: has("limits?"), Role.SIZE: is_size, Role.PEAK: has(_PEAK), Role.USAGE: has(_USAGE)}
    return Measure(resource, next((role for role, holds in roles.items() if holds), Role.PLAIN), unit)


def _measured_column(heading: str) -> Column | None:
    if resource_of(heading):
        return resource_column(heading)
    measure = measure_of(heading)
    if measure is None or measure.role is Role.LIMIT:
        return None
    return Column(measure.resource, unit="" if measure.unit == OTHER_UNIT else measure.unit)


def name_fields(stated: Collection[str]) -> list[str]:
    """Return the fields that can name the rows, in order of preference. Those that the user has mapped come first."""
    return sorted(NAME_FIELDS, key=lambda field: field not in stated)


def _add_log_columns(columns: dict[str, int], headings: Sequence[str], stated: Collection[str]) -> None:
    """Add the position of each missing column that a log has. `stated` are the fields that the user has mapped."""
    found = {field_of(column): column for column in columns}
    words = [squash(heading) for heading in headings]
    key = next((columns[found[field]] for field in NAME_FIELDS if field in found), None)
    if key is None and "pod" not in stated:
        named = [at for pattern in _NAMES for at, word in enumerate(words) if re.fullmatch(pattern, word)]
        named = [at for at in named if at != columns.get("namespace")]
        if (key := next(iter(named), columns.get("container"))) is not None:
            if columns.get("container") == key:
                del columns["container"]
            columns["pod"] = key

    # The elapsed time is the age of a job, but the time of the run for pods.
    is_by_job = next((field for field in name_fields(stated) if field in found), "") == "job"
    is_elapsed = "age" in found and ELAPSED.fullmatch(words[columns[found["age"]]])
    if is_elapsed and not is_by_job and not {"age", "time"} & set(stated):
        del columns[found.pop("age")]
    # "epoch" comes last, because it can also count the epochs of a training.
    timed = [at for form in (_TIME, ELAPSED, "epoch") for at, word in enumerate(words) if re.fullmatch(form, word)]
    if timed and not {"age", "time"} & {*found, *stated}:
        columns["time"] = timed[0]


USAGE: Final = Layout(
    "pod",
    "pod",
    {
        "pod": ("pod", "podname"),
        "workload": "workloadname|deployment",
        "namespace": "ns",
        "container": "containername",
        "job": "jobid|jobname",
        "time": TIME_FIELD,
        "age": "(?:age|elapsed)(?:s|seconds)?",
        **dict.fromkeys(("name", "cpu_fraction", "memory_fraction", "gpu_fraction"), ""),
    },
    _measured_column,
    PODS.saved_columns,
    holds_usage=True,
    flag="--usage-column",
    complete=_add_log_columns,
)

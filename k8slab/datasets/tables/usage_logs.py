"""The headings in the logs of `docker stats`, cgroups, the kubelet and virtual machines.

They only provide what the usual headings of a usage table leave missing, or a measurement in place of a size.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from typing import Final

from k8slab.datasets.tables.cells import units_of
from k8slab.datasets.tables.column_units import PERCENT, known_unit
from k8slab.datasets.tables.headings import Column, UsageRank, field_of, squash, usage_rank
from k8slab.domain.resources import CPU, MEMORY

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
    MACHINE.pattern,
)
_MEASURED: Final = "usage|used|workingset|mean|average|avg|util(?:i[sz]ation)?"
_AMOUNT: Final = re.compile("(?:(cpu|(?=nanocores))|memory|mem|ram)(?:in)?(.*)")


def name_fields(stated: Collection[str]) -> list[str]:
    """Return the fields that can name the rows, in order of preference. Those that the user has mapped come first."""
    return sorted(NAME_FIELDS, key=lambda field: field not in stated)


def add_log_columns(columns: dict[Column, int], headings: Sequence[str], stated: Collection[str]) -> None:
    """Add the position of each missing column that a log has. `stated` are the fields that the user has mapped."""
    found = {field_of(column.name): column for column in columns}
    words = [squash(heading) for heading in headings]
    key = next((columns[found[field]] for field in NAME_FIELDS if field in found), None)
    is_log = key is None
    if is_log and "pod" not in stated:
        named = [at for pattern in _NAMES for at, word in enumerate(words) if re.fullmatch(pattern, word)]
        named = [at for at in named if at != columns.get(Column("namespace"))]
        if (key := next(iter(named), columns.get(Column("container")))) is not None:
            if columns.get(Column("container")) == key:
                del columns[Column("container")]
            columns[Column("pod")] = key
    is_machine = key is not None and MACHINE.fullmatch(words[key]) is not None

    # The elapsed time is the age of a job, but the time of the run for pods.
    is_by_job = next((field for field in name_fields(stated) if field in found), "") == "job"
    is_elapsed = "age" in found and ELAPSED.fullmatch(words[columns[found["age"]]])
    if is_elapsed and not is_by_job and not {"age", "time"} & set(stated):
        del columns[found.pop("age")]
    # "epoch" comes last, because it can also count the epochs of a training.
    timed = [at for form in (_TIME, ELAPSED, "epoch") for at, word in enumerate(words) if re.fullmatch(form, word)]
    if timed and not {"age", "time"} & {*found, *stated}:
        columns[Column("time")] = timed[0]

    amounts = {at: column for at, word in enumerate(words) if (column := _amount_column(word, is_log=is_log))}
    for at, column in sorted(amounts.items(), key=lambda item: item[1].suffix == PERCENT):
        usual = found.get(column.name)
        is_percent = column.suffix == PERCENT
        # The percentage of a container's memory is of its limit or of its host, which are unknown.
        if column.name in stated or (is_percent and column.name == MEMORY and not is_machine):
            continue
        # A measurement replaces a size or a peak. A percentage can instead be a share of that size.
        is_absolute = not is_percent or (is_log and key is not None and not is_machine)
        if usual is None or (is_absolute and usage_rank(headings[columns[usual]]) > UsageRank.PLAIN):
            columns.pop(usual or column, None)
            columns[column] = at
            found[column.name] = column


def _amount_column(word: str, *, is_log: bool) -> Column | None:
    """Return the column of a measurement with a unit that only logs have. The suffix of a percentage is `PERCENT`."""
    # docker stats has the heading "MEM USAGE / LIMIT", and cgroups have the file memory.current.
    word = re.sub("usagelimit$", "bytes", word)
    word = re.sub("^(?:container|pod)|raw$|current", "", word) if is_log else word
    match = _AMOUNT.fullmatch(re.sub(_MEASURED, "", word))
    if match is None:
        return None
    resource = MEMORY if match[1] is None else CPU
    if match[2] in ("%", "pct", "perc", "percent", "percentage"):
        return Column(resource, PERCENT)
    if resource == CPU and match[2] in ("n", "nanocores"):
        return Column(CPU, "n")
    suffix = units_of(resource).get(known_unit(match[2], units_of(resource)))
    if "util" in word:  # Its unit must then be in the cells.
        return Column(CPU) if is_log and resource == CPU and not match[2] else None
    return Column(resource, suffix) if suffix is not None or not match[2] else None

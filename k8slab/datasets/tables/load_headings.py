"""Decide whether the heading of a load says that its numbers are amounts of CPU.

The word lists here accept headings. A heading that they miss is refused, and is never misread.
"""

import re
from enum import Enum, auto
from typing import Final

from k8slab.datasets.tables.column_units import PERCENT, any_unit, heading_unit, heading_words
from k8slab.datasets.tables.usage_logs import measure_of

_NEUTRAL: Final = frozenset({"load", "value", "values", "demand", "usage", "used", "cost", "unnamed"})
# Words that say how or where a quantity was measured. "p" remains of a percentile such as "p95".
_QUALIFIERS: Final = frozenset(
    {"total", "sum", "avg", "average", "mean", "median", "max", "maximum", "min", "peak", "p", "current", "actual"}
    | {"recorded", "observed", "measured", "predicted", "forecast", "raw", "in", "container", "pod", "workload"}
)
_CPU: Final = re.compile("(?:milli|micro|nano|m|v)?(?:cpus?|cores?)(?:usage|used|load|demand)?")
_AFTER_CPU: Final = _NEUTRAL | _QUALIFIERS | {"milli", "millis", "micro", "nano", "m", "requested", "request"}
_RATIOS: Final = frozenset({"per", "ratio", "fraction", "share", "util", "utilization", "utilisation"})
# Grafana names the values of its queries "Value #A", "Value #B" and so on.
_QUERY_LETTER: Final = re.compile(r" #[A-Z]$")
_WORKLOAD: Final = re.compile(r"(?i)(?:[a-z0-9][-a-z0-9.]*/)?[a-z0-9][-a-z0-9.]*")

# The parts of PromQL that select or group series: label matchers, ranges, lists of labels, and offsets.
_SELECTING: Final = re.compile(
    r'\{(?:[^"{}]|"[^"]*")*\}|\[[\d$][^][]*\]|\b(?:by|without|on|ignoring|group_left|group_right) ?\([^()]*\)'
    r"|\boffset +\w+"
)
_IS_QUERY: Final = re.compile(r"\b(?:sum|avg|max|min|i?rate|increase|\w+_over_time) ?\(|\w_seconds_total")
_CPU_SECONDS: Final = re.compile(r"cpu(?:_usage|_user|_system)?_seconds(?:_total)?(?!\w)")
_CPU_CORES: Final = re.compile(r"(?<![a-z])cpu\w*_cores(?!\w)|container_cpu_usage:")
# A division or a factor gives a share or another unit, and these functions a total or a count.
_CHANGES_UNIT: Final = re.compile(r"/|\*[\s(]*[\d.]|(?<![\w.])[\d.e]+[\s)]*\*|\b(?:increase|i?delta|count\w*) ?\(")


class Meaning(Enum):
    """What a heading says about its numbers."""

    CPU = auto()
    NOTHING = auto()
    OTHER = auto()


def meaning_of(heading: str) -> Meaning:
    """Return what a heading, the name of a metric or a query says.

    >>> [meaning_of(text).name for text in ("web CPU (m)", "Total load", "request_rate", "cpu_temperature")]
    ['CPU', 'NOTHING', 'OTHER', 'OTHER']
    """
    text = _SELECTING.sub("", heading[:4000]).strip()
    if _IS_QUERY.search(text):
        return Meaning.CPU if _queries_cores(text) else Meaning.OTHER
    words = heading_words(_QUERY_LETTER.sub("", text))
    if heading_unit(text, [PERCENT]) or any_unit(re.sub(r"[][]", " ", text).strip()) or _RATIOS.intersection(words):
        return Meaning.OTHER
    if text.endswith(("(m)", "[m]")) or _names_cpu(words, is_ratio=bool(re.search(r"(?i)/ ?v?(?:cpu|core)", text))):
        return Meaning.CPU
    is_neutral = not words or (_NEUTRAL.intersection(words) and set(words) <= _NEUTRAL | _QUALIFIERS)
    return Meaning.NOTHING if is_neutral else Meaning.OTHER


def may_name_workload(heading: str) -> bool:
    """Return whether a heading can be [NAMESPACE/]NAME, and is no unit or resource, such as "rps" or "memory"."""
    return _WORKLOAD.fullmatch(heading) is not None and not any_unit(heading) and measure_of(heading) is None


def _names_cpu(words: list[str], *, is_ratio: bool) -> bool:
    """Return whether words end in CPU or one of its units. Those before it may name anything, such as a service."""
    for word in reversed(words):
        if _CPU.fullmatch(word):
            return not is_ratio
        if word not in _AFTER_CPU:
            return False
    return False


def _queries_cores(query: str) -> bool:
    """Return whether PromQL without its selecting parts gives cores, or is a counter of CPU seconds."""
    if _CHANGES_UNIT.search(query):
        return False
    is_rate = "rate" in query or re.fullmatch(r"\w+_total", query) is not None
    return bool(_CPU_CORES.search(query) or (_CPU_SECONDS.search(query) and is_rate))

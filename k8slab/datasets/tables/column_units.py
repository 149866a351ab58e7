"""The units of columns, as users and headings state them."""

import re
from collections.abc import Callable, Collection
from fractions import Fraction
from typing import Final

import numpy as np
lazy import pandas as pd

from k8slab.datasets.tables.cells import AmbiguousCell, NumberFormat, units_of
from k8slab.datasets.tables.column import Cells, Mask, first_above_zero
from k8slab.datasets.tables.times import TIME_HEADINGS, TIME_UNITS, same_time_unit
from k8slab.domain.cluster.resources import CPU, MEMORY, unit_of
from k8slab.errors import InputError, UnknownName
from k8slab.units import format_bytes, parse_quantity

PERCENT: Final = "percent"
# A percentage anywhere in a heading. Beside a number, it is a percentile ("CPU 95%") or a modulo ("time() % 180").
_PERCENT_SIGN: Final = re.compile(r"(?<!\d)(?<!\d )%(?! ?\d)|(?<![a-z])(?:perc|percent(?:age)?|pct)(?![a-z])")
_RANK: Final = r"(?:[2-9][05]|9[7-9])\d?(?:th)?"
# "pct" joined to a number of its own is a percentile, as in "pct95" and "95pct", but not in "p95pct" and "pct30s".
_PERCENTILE: Final = re.compile(rf"(?:(?:pct|perc){_RANK}|(?<![pq\d]){_RANK}(?:(?<=th).)?(?:pct|perc))(?![a-z\d])")
# With a separator between the two, it is a percentile only if the heading ends in another unit.
_POSSIBLE_PERCENTILE: Final = re.compile(rf"(?:(?:pct|perc).{_RANK}|(?<![a-z\d]){_RANK}.(?:pct|perc))(?![a-z\d])")
# Other names of units, each with its short name, or else with its quantity of CPU.
_SPELLINGS: Final = {
    **{f"{prefix}bytes": f"{prefix[0]}b" for prefix in ("kilo", "mega", "giga", "tera")},
    **{f"{prefix}bytes": f"{prefix[0]}ib" for prefix in ("kibi", "mebi", "gibi", "tebi", "ki", "mi", "gi", "ti")},
    **{
        prefix + ending: f"{letter}s"
        for prefix, letter in {"milli": "m", "m": "m", "micro": "u", "u": "u", "nano": "n", "n": "n"}.items()
        for ending in ("seconds", "second", "secs", "sec", "s")
    },
    "mcores": "millicores",
    "microcores": "1u",
    "nanocores": "1n",
}
# The end of a heading that is a unit: a word in square brackets, or a frequency, size, power, rate, share or period.
# Other words in parentheses are often labels, as in "web (prod)".
_ANY_UNIT: Final = re.compile(
    r"\[([^\W\d][^][]*)\]$|(?:^|[\s_(\[]|(?<=cpu))([kmgt]?(?:hz|flops|watts?|bits?|bytes|bps)|[kmgt](?:i?b|i|w|ips)|(?<=\()w"
    r"|[a-z]+(?:/|[ _]per[ _])(?:s|sec|second|min|minute|h|hour)|[rqt]p[sm]|%|percent|pct|ticks|jiffies|cycles"
    r"|[mnuµ]s|(?:milli|micro|nano)?seconds|weeks|months|years)[)\]]?$",
    re.IGNORECASE,
)
# Units that are seldom part of a name, and so count anywhere in a heading.
_INNER_UNIT: Final = re.compile(r"[kKMG]Hz|(?i:(?<![a-z])(?:[kmg]hz|mips)(?![a-z]))")
# These count only in the heading of a field, because the name of a series may contain them.
_INNER_WORD: Final = re.compile(
    r"(?i)(?<![a-z])(?:ms|milliseconds|mins|minutes|hrs|hours|days|weeks|^hour|^minute|^day|pages)(?![a-z])"
)
# A unit of time other than seconds, among the words of a heading. Long names also count inside a word, and most single
# letters only at the end.
_TIME_WORD: Final = re.compile(
    r"(?:hour|minute|day|week|month|year)s?|(?:milli|micro|nano)(?:seconds?)?|[mun]sec|(?:hrs?|mins)\b"
    r"|\b(?:h|min|mn|[muµμn]s|wks?|mo|yrs?)\b|(?<= )[mdwy]$"
)
# A cell that needs the unit of its column, unlike "09:30", "2026-03-13" and "90 min".
_PLAIN_NUMBER: Final = r"\s*[-+]?[\d,' ]*\.?\d+(?:[eE][-+]?\d+)?\s*"
# The end of a heading or a cell with the unit of CPU or of another rate, or a query of a rate.
_RATE_UNIT: Final = re.compile(
    r"(?i)(?<![a-z])(?:(?:(?:milli|v)?cores?|v?cpus|vcpu|[rqt]p[sm]|percent|per[ _](?:s|sec|second|min|minute))[)\]]?$"
    r"|i?rate(?![a-z]))|(?:/(?:s|sec|min)|%)[)\]]?$|^[\d.,]+ ?(?-i:[mnuµ])$"
)
_LEGEND_WITH_UNIT: Final = re.compile(r"(.+)[(\[](\w+)[)\]]")
_NO_UNIT: Final = re.compile(r"\[(?:utc|local|unix|epoch|total|sum|avg|mean|max|p\d|per |requested)")


def resource_units(resource: str) -> dict[str, Fraction]:
    """Return the cores, bytes or GPUs that each name of a unit stands for."""
    units = {unit: parse_quantity(f"1{suffix}") for unit, suffix in units_of(resource).items()}
    return units if unit_of(resource) == "bytes" else units | {PERCENT: Fraction(1, 100)}


def unit_size(resource: str, unit: str) -> Fraction:
    """Return the cores, bytes or GPUs of a unit, which is a name such as "GiB" or a quantity such as "256Gi"."""
    units = resource_units(resource)
    unit = "1n" if (resource, unit) == (CPU, "n") else known_unit(unit.lower(), units) or unit
    if unit[:1].isdigit() and (size := parse_quantity(unit, f"the unit of {resource}")):
        return size
    hint = "Or give the quantity that 1 stands for, such as '64'."
    if unit.lower() in (PERCENT, "%") and resource == MEMORY:
        hint = f"Give the quantity that 1 % stands for, such as '160Mi'. {share_of_request_advice(resource)}"
    return units[checked_unit(resource, unit, units, hint)]


def share_of_request_advice(resource: str) -> str:
    """Return the sentence on how to give usage as a share of the request."""
    return f"For usage as a share of the request, use a table with a row per sample and the column {resource}_fraction."


def percent_size(resource: str, unit: str) -> Fraction | None:
    """Return what 1 % stands for under a stated unit. A name such as "bytes" or "MiB" does not say that."""
    is_name_of_bytes = unit_of(resource) == "bytes" and not unit[:1].isdigit()
    return unit_size(resource, unit) if unit and not is_name_of_bytes else None


def checked_unit(field: str, unit: str, known: Collection[str], hint: str = "") -> str:
    """Return the name of a unit in lowercase. Raises UnknownName if it is not known."""
    if unit.lower() not in known:
        raise UnknownName(f"unit of {field}", unit, known, hint, likely=same_time_unit(unit, known))
    return unit.lower()


def known_unit(word: str, known: Collection[str]) -> str:
    """Return the known unit that a lowercase word spells, the quantity of a unit of CPU without a name, or ""."""
    if word in known:
        return word
    unit = _SPELLINGS.get(word, "")
    return unit if unit in known or (unit[:1].isdigit() and "cores" in known) else ""


def heading_unit(heading: str, known: Collection[str]) -> str:
    """Return the known unit that a heading ends in, or "".

    >>> [heading_unit(heading, ("ms", "hours")) for heading in ("t0_ms", "waitMilliSeconds", "Hour", "items")]
    ['ms', 'ms', 'hours', '']
    """
    joined = re.fullmatch(TIME_HEADINGS, heading.lower())  # as in "TIMEMS"
    if "ms" in known and joined and joined[1] in known:
        return joined[1]
    spaced = re.sub("(?<=[a-z]{2})(?=[A-Z])", " ", heading).lower()
    words: list[str] = re.findall(r"[^\W_]+", _PERCENTILE.sub(" 0 ", spaced)) or [""]
    # A unit can be two words, but the "n" of "n_cores" means a number.
    is_pair = len(words) > 1 and len(words[-1]) > 2 and words[-2] != "n"
    unit = (known_unit(words[-2] + words[-1], known) if is_pair else "") or known_unit(words[-1], known)
    without_percentiles = (_POSSIBLE_PERCENTILE if unit else _PERCENTILE).sub(" ", _PERCENTILE.sub(" ", spaced))
    if PERCENT in known and _PERCENT_SIGN.search(without_percentiles):
        return PERCENT
    if unit and len(heading) > 1:
        return unit
    # A singular must stand alone, because "time_of_day" is not in days.
    stands_alone = (len(words) == 1 or heading.endswith((")", "]"))) and len(words[-1]) > 2
    return f"{words[-1]}s" if stands_alone and f"{words[-1]}s" in known else ""


def split_legend(legend: str, resource: str) -> tuple[str, float | None]:
    """Return the legend of a pod without a final unit in parentheses, and the cores, bytes or GPUs of that unit.

    >>> split_legend("web-0 (m)", "cpu"), split_legend("web-0 (core)", "cpu")
    (('web-0', 0.001), ('web-0 (core)', None))
    """
    match = _LEGEND_WITH_UNIT.fullmatch(legend[:400])
    unit = match[2].lower() if match else ""
    # These are more likely the names of containers.
    is_name = unit in ("core", "cpu", "gpu") or (len(unit) == 1 and (unit, resource) != ("m", CPU))
    if match is None or is_name or unit not in resource_units(resource):
        return legend, None
    return match[1].strip(), float(unit_size(resource, unit))


def any_unit(heading: str, *, in_parentheses: bool = False) -> str:
    """Return the unit of any kind that a heading states, or "". Optionally, any word in parentheses counts."""
    if inner := _INNER_UNIT.search(heading.partition("{")[0]):
        return inner[0]
    ending = heading[-100:].replace("(", "[").replace(")", "]") if in_parentheses else heading[-100:]
    match = _ANY_UNIT.search(ending)
    return match[1] or match[2] if match and not _NO_UNIT.match(match[0].lower()) else ""


def states_rate(text: object) -> bool:
    """Return whether a heading or a cell states the unit of a rate, such as cores, which a counter cannot have."""
    return isinstance(text, str) and _RATE_UNIT.search(text[-200:]) is not None


def stated_unit(where: str, heading: str, known: Collection[str], unit_call: Callable[[str], str]) -> str:
    """Return the unit in the heading of a field, or "". Raises InputError if it is unclear or not among `known`."""
    unit = heading_unit(heading, known)
    is_percentile = any(pattern.search(heading.lower()) for pattern in (_PERCENTILE, _POSSIBLE_PERCENTILE))
    if is_percentile and "cores" in known and unit in ("", PERCENT):
        choice = f"{unit_call('cores')} for a percentile, or {unit_call(PERCENT)} for a percentage of one core"
        raise InputError(f"{where}: {heading!r} is ambiguous. Pass {choice}.")
    if other := not unit and (any_unit(heading) or next(iter(_INNER_WORD.findall(heading)), "")):
        remedy = f"Give a unit, or the amount that 1 stands for, with {unit_call('UNIT')}."
        raise InputError(f"{where}: {heading!r} has the unit {other!r}, which cannot be read there. {remedy}")
    return unit


def time_word(heading: str) -> str:
    """Return a unit of time other than seconds that a heading has anywhere, or "".

    >>> [time_word(heading) for heading in ("ready_hour", "hrsSinceStart", "t (m)", "admin_start", "m")]
    ['hour', 'hrs', 'm', '', '']
    """
    match = _TIME_WORD.search(" ".join(heading_words(heading)))
    return match[0] if match and len(heading) > 1 else ""


def heading_words(heading: str) -> list[str]:
    """Return the words of a heading in lowercase. Digits and capitals separate words too."""
    return re.findall(r"[^\W\d_]+", re.sub("(?<=[a-z]{2})(?=[A-Z])", " ", heading).lower())


def stated_time_unit(where: str, heading: str, cells: pd.Series, unit_call: Callable[[str], str]) -> str:
    """Like `stated_unit`, for times. Plain numbers under a heading with another unit of time are never seconds."""
    if unit := heading_unit(heading, TIME_UNITS):
        return unit
    if not (word := time_word(heading)):
        return stated_unit(where, heading, TIME_UNITS, unit_call)
    if choices := time_unit_choices(word, cells, unit_call):
        raise InputError(f"{where}: {heading!r} has the unit {word!r}, which may be that of its numbers. {choices}")
    return ""


def time_unit_choices(word: str, cells: pd.Series, unit_call: Callable[[str], str]) -> str:
    """Return the calls for a `time_word` and for seconds, with their results, or "" if no cell needs a unit."""
    texts = cells.dropna().drop_duplicates().astype(str)
    numbers = texts[texts.str.fullmatch(_PLAIN_NUMBER)]
    if numbers.empty:
        return ""
    number = str(first_above_zero(numbers)).strip()
    unit = same_time_unit(word, TIME_UNITS) or known_unit(f"{word.removesuffix('s')}seconds", TIME_UNITS)
    if unit := unit or known_unit(word, TIME_UNITS):
        return f"Pass {unit_call(unit)} for {number} {unit}, or {unit_call('s')} for {number} s."
    return f"Convert them to days and pass {unit_call('d')}, or pass {unit_call('s')} for {number} s."


def percent_amount(
    text: str, numbers: NumberFormat, resource: str, scale: Fraction | None, call: str, advice: str = ""
) -> Fraction:
    """Return the cores, bytes or GPUs of a cell such as "62.5%".

    `scale` is what 1 % stands for. Without it, a percentage is of one core or GPU, but only if the user has named
    its column. Otherwise `call` names it, and this raises AmbiguousCell, which ends in `advice`.
    """
    percent = parse_quantity(numbers.number(text.removesuffix("%")))
    is_bytes = unit_of(resource) == "bytes"
    if percent and scale is None and (call or is_bytes):
        of_one = f"{call} for {format_quantity(resource, float(percent) / 100)}, as a share of one, or "
        remedy = f"Pass {'' if is_bytes else of_one}what 1 % stands for as units=."
        raise AmbiguousCell(f"{text!r} is a share of an unknown size. {remedy} {advice}".rstrip())
    return percent * (scale or Fraction(1, 100))


def format_quantity(resource: str, value: float) -> str:
    """Return cores, bytes or GPUs with their unit."""
    if unit_of(resource) == "bytes":
        return format_bytes(round(value))
    return f"{value:,g} {'cores' if resource == CPU else 'GPUs'}"


def unit_choices(resource: str, number: float, unit_call: Callable[[str], str]) -> str:
    """Return the call and the result for each unit that a plain number can have."""
    units = ("m", "cores") if resource == CPU else ("Gi", "Mi", "Ki", "bytes")
    amounts = {unit: number * float(unit_size(resource, unit)) for unit in units}
    plausible = [unit for unit, value in amounts.items() if unit in ("m", "cores", "bytes") or 2**20 <= value < 2**44]
    return ", or ".join(f"{unit_call(unit)} for {format_quantity(resource, amounts[unit])}" for unit in plausible)


def require_unit(
    cells: Cells, resource: str, is_doubtful: Mask, problem: str, shares: Callable[[float], str] | None = None
) -> None:
    """Raise InputError for the first doubtful cell that is a plain number, with the call for each likely unit.

    shares : returns the further calls that read a number as a share of something
    """
    for row in np.flatnonzero(is_doubtful).tolist():
        if re.search(r"[\d.]$", text := str(cells.values.iloc[row]).strip()):
            number = float(cells.number_format.number(text, whole=True))
            choices = unit_choices(resource, number, cells.unit_call) + (f", or {shares(number)}" if shares else "")
            raise InputError(f"{cells.describe(row)}, which is {problem}. Pass {choices}")

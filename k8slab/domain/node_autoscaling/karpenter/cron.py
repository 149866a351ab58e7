"""Cron schedules in UTC, given as five fields or a descriptor such as "@daily".

The grammar is that of ParseStandard in github.com/robfig/cron, which Karpenter uses: month and day names, ranges and
steps. If neither day field is "*", a day must match one of them. Otherwise it must match both.
"""

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from k8slab.errors import InputError

_MONTHS: Final = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_DAYS: Final = ("sun", "mon", "tue", "wed", "thu", "fri", "sat")
_DESCRIPTORS: Final = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
# (field name, minimum, maximum, named values)
_FIELDS: Final[tuple[tuple[str, int, int, dict[str, int]], ...]] = (
    ("minute", 0, 59, {}),
    ("hour", 0, 23, {}),
    ("day of month", 1, 31, {}),
    ("month", 1, 12, {name: number for number, name in enumerate(_MONTHS, 1)}),
    ("day of week", 0, 6, {name: number for number, name in enumerate(_DAYS)}),
)
# Every date falls on every weekday within this horizon. The worst case, February 29, takes 40 years.
_HORIZON_DAYS: Final = 41 * 366


@dataclass(frozen=True)
class Cron:
    """A parsed schedule: the values that each field matches."""

    minutes: frozenset[int]
    hours: frozenset[int]
    days: frozenset[int]
    months: frozenset[int]
    weekdays: frozenset[int]
    either_day: bool

    @classmethod
    def parse(cls, text: str) -> Cron:
        """Parse a schedule. Raises InputError, which names the invalid field.

        >>> Cron.parse("*/20 9-17 * * mon-fri").minutes == {0, 20, 40}
        True
        """
        fields = _DESCRIPTORS.get(text, text).split()
        if len(fields) != len(_FIELDS):
            raise InputError(
                f"schedule {text!r}: found {len(fields)} fields; "
                'expected five ("0 9 * * mon-fri") or a descriptor ("@daily")'
            )
        sets = [_parse_field(field, text, *grammar) for field, grammar in zip(fields, _FIELDS, strict=True)]
        minutes, hours, days, months, weekdays = sets
        return cls(minutes, hours, days, months, weekdays, not (_is_star(fields[2]) or _is_star(fields[4])))

    def next_after(self, moment: datetime) -> datetime | None:
        """Return the first activation after `moment`, or None if the date never occurs (February 30)."""
        start = moment.replace(second=0, microsecond=0) + timedelta(minutes=1)
        day = start.replace(hour=0, minute=0)
        for _ in range(_HORIZON_DAYS):
            if self._matches_day(day):
                activation = self._first_on_day(day, start)
                if activation is not None:
                    return activation
            if day.date() == datetime.max.date():
                return None
            day += timedelta(days=1)
        return None

    def _matches_day(self, day: datetime) -> bool:
        if day.month not in self.months:
            return False
        by_month, by_week = day.day in self.days, day.isoweekday() % 7 in self.weekdays
        return by_month or by_week if self.either_day else by_month and by_week

    def _first_on_day(self, day: datetime, start: datetime) -> datetime | None:
        activations = (
            day.replace(hour=hour, minute=minute) for hour in sorted(self.hours) for minute in sorted(self.minutes)
        )
        return next((activation for activation in activations if activation >= start), None)


def _parse_field(
    text: str, schedule: str, name: str, minimum: int, maximum: int, names: dict[str, int]
) -> frozenset[int]:
    values: set[int] = set()
    for part in filter(None, text.split(",")):
        values |= _parse_range(part, f"schedule {schedule!r}, {name}", minimum, maximum, names)
    return frozenset(values)


def _is_star(field: str) -> bool:
    """Return whether a day field is unrestricted. "*/2" counts as restricted."""
    parts = [part.partition("/") for part in field.split(",")]
    return any(values.partition("-")[0] in ("*", "?") and (not step or int(step) == 1) for values, _, step in parts)


def _parse_range(part: str, where: str, minimum: int, maximum: int, names: dict[str, int]) -> set[int]:
    values, slash, step_text = part.partition("/")
    first_text, dash, last_text = values.partition("-")
    step = _parse_value(step_text, where, {}) if slash else 1
    if first_text in ("*", "?"):
        first, last = minimum, maximum  # Any "-" suffix is ignored.
    else:
        first = _parse_value(first_text, where, names)
        # "5/15" means every 15, starting at 5.
        last = _parse_value(last_text, where, names) if dash else maximum if slash else first
    if not minimum <= first <= last <= maximum or step < 1:
        raise InputError(
            f"{where}: {part!r} is reversed or out of range; expected {minimum} to {maximum} and a step of 1 or more"
        )
    return set(range(first, last + 1, step))


def _parse_value(text: str, where: str, names: dict[str, int]) -> int:
    if text.lower() in names:
        return names[text.lower()]
    if not (text.isascii() and text.isdigit()):
        raise InputError(f"{where}: {text!r} is not a number{' or name' if names else ''}")
    return int(text)

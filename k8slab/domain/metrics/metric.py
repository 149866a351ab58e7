"""The record of a metric: all that texts, tables, plots and Pareto fronts know about it."""

from typing import Final, NamedTuple

from k8slab.domain.metrics.directions import LOWER

# The units of things that are counted.
_COUNTED: Final = ("count", "pods", "nodes", "node h", "replica-seconds", "replica-hours")
# The units that the label of a metric names in parentheses.
_NAMED_UNITS: Final = ("core-hours", "GPU-hours")
_SYMBOLS: Final = {
    "percent": "%",
    "percentage points": "pp",
    **dict.fromkeys((*_COUNTED, *_NAMED_UNITS, "ratio", "index", "flag", "money"), ""),
}
# The units that the last word of a user's name can state. "min" and "m" are missing, because they are ambiguous.
_UNIT_WORDS: Final = {
    **{word: word for word in ("percent", "s", "ms", "us", "ns", "bytes")},
    **{"seconds": "s", "mib": "MiB", "gib": "GiB", "kwh": "kWh"},
}
# The `work` of the guardrails that measure how late work is done, and not how much is left undone.
LATE_JOBS: Final = "late pods and jobs"
LATE_REQUESTS: Final = "late requests"
LATE_STARTS: Final = "late starts"
LATE_WRITES: Final = "late writes"
LATE_WORKFLOWS: Final = "late workflows"
LONGEST_WAIT: Final = "longest wait"
LONGEST_WORKFLOW: Final = "longest workflow"
# The `work` of the guardrails that measure what was paid for capacity.
PRICE: Final = "price"
_EXPENSES: Final = (
    LATE_JOBS,
    LATE_REQUESTS,
    LATE_STARTS,
    LATE_WRITES,
    LATE_WORKFLOWS,
    LONGEST_WAIT,
    LONGEST_WORKFLOW,
    PRICE,
)


class Guardrail(NamedTuple):
    """What makes a metric a guardrail: one that a favored variant must not worsen unnoticed.

    work             : what was not delivered. If several guardrails measure the same work, a text gives the largest
    loss             : what a variant does that is worse by `{amount}`. `{label}` is the metric's name in tables, and
                       `{s}` and `{ies}` are the endings of plurals
    counts_delivered : whether it measures the work that was done, so that a lower value is the loss
    asked            : for such a metric, the one with the work that was asked for, if variants can differ in that
    unless           : the metrics in whose presence a text does not use it, because it would mislead or repeat them
    beside           : the metrics of a claim for which alone it is a loss. By default it is a loss for any claim
    least_share      : the share of the better value below which a loss has harmless causes
    is_always_shown  : whether it says what another metric leaves out, which matters even if the variants agree
    is_relative      : whether a loss is a difference. Otherwise the sides measure different things, and it is the value
    signs            : the metrics of its consequences. A run that lacks it counts as 0 only if these are 0
    """

    work: str
    loss: str
    counts_delivered: bool = False
    asked: str = ""
    unless: tuple[str, ...] = ()
    beside: tuple[str, ...] = ()
    least_share: float = 0.0
    is_always_shown: bool = False
    is_relative: bool = True
    signs: tuple[str, ...] = ()

    @property
    def is_expense(self) -> bool:
        """Whether it is a delay or a price. Every design has these, so only a large and clear increase is a loss."""
        return self.work in _EXPENSES


def delay_guardrail(work: str, loss: str = "adds {amount} to the {label}") -> Guardrail:
    """Return the guardrail of a delay or a price, which is a loss if it is at least a quarter higher."""
    return Guardrail(work, loss, least_share=0.25)


class Outages(NamedTuple):
    """For a statistic of the lengths of outages or writes, the metrics about those that the end of a run cut short.

    nouns      : the name of one outage and of several
    unfinished : their number
    elapsed    : the same statistic if they count with their elapsed time
    spurious   : the number of outages that false alarms caused, if they can lower the statistic
    real       : `elapsed` without those outages
    excluded   : the words for the time that is not an outage, although it looks like one
    """

    nouns: tuple[str, str]
    unfinished: str
    elapsed: str
    spurious: str = ""
    real: str = ""
    excluded: str = ""


class Metric(NamedTuple):
    """One metric, or a family of metrics if the name has a placeholder.

    name        : the name of its definition. A column has another name if a user's metric or a parameter took this one
    label       : its display name
    unit        : such as "count", "percent" or "s"; empty if it is unknown
    meaning     : its entry in the reference
    direction   : HIGHER, LOWER or ZERO if such values are better, or None
    noun        : its name in a sentence, if the label does not fit into one
    title       : its heading, if a released table does not derive that from the label and the unit
    guardrail   : set if it is one
    outages     : set if it measures the lengths of outages or writes
    needs_event : whether NaN means that nothing happened, so that no value is missing
    is_users    : whether the user defined it
    is_copy     : whether a user's function returned it as a plain number, under the name of a built-in metric
    reflects    : the `work` of the guardrails that grow in proportion to it, which a text then need not repeat
    """

    name: str
    label: str
    unit: str
    meaning: str = ""
    direction: str | None = LOWER
    noun: str = ""
    title: str = ""
    guardrail: Guardrail | None = None
    outages: Outages | None = None
    needs_event: bool = False
    is_users: bool = False
    is_copy: bool = False
    reflects: str = ""

    @property
    def heading(self) -> str:
        """The label with the unit, for a table or an axis."""
        symbol = unit_symbol(self.unit)
        return self.title or (f"{self.label} ({symbol})" if symbol else self.label)

    @property
    def symbol(self) -> str:
        """The unit as it follows a number in a sentence; empty for a count or a ratio."""
        return self.unit if self.unit in _NAMED_UNITS else unit_symbol(self.unit)

    @property
    def is_count(self) -> bool:
        """Whether it is a number of things."""
        return self.unit in _COUNTED

    @property
    def is_share(self) -> bool:
        """Whether it changes in percentage points."""
        return self.symbol in ("%", "pp")

    @property
    def things(self) -> str:
        """What a built-in metric counts, in the plural; empty for any other metric."""
        return self.label.partition(" (")[0].removeprefix("mean ") if self.is_count and not self.is_users else ""

    @property
    def subject(self) -> str:
        """A singular noun phrase with its article. A user's metric reads badly as prose, so it is its heading."""
        if self.is_users:
            return self.heading
        label = self.label.partition(" (")[0]
        if label.partition(" ")[0].endswith("'s"):
            return label
        return "the " + (self.noun or (f"number of {self.things}" if self.is_count else label))

    @property
    def is_delay(self) -> bool:
        """Whether it is a guardrail of late work. Every design has a delay, and a run without a value may have any."""
        return self.guardrail is not None and self.guardrail.is_expense

    @property
    def is_zero_if_absent(self) -> bool:
        """Whether a run that lacks the metric has left none of that work undone."""
        guardrail = None if self.is_users else self.guardrail
        return guardrail is not None and not (guardrail.counts_delivered or guardrail.beside or self.is_delay)


def unit_symbol(unit: str) -> str:
    """Return a unit as it follows a number; empty if the label of the metric implies it."""
    return _SYMBOLS.get(unit, unit)


def split_unit(name: str) -> tuple[str, str]:
    """Return a user's name without the unit that its last word states, and that unit or else "".

    >>> split_unit("rtt_ms"), split_unit("jobs_per_s"), split_unit("s")
    (('rtt', 'ms'), ('jobs_per_s', ''), ('s', ''))
    """
    stem, _, last_word = name.replace(" ", "_").rpartition("_")
    is_rate = stem.rpartition("_")[2] == "per"
    if not stem or is_rate or last_word not in _UNIT_WORDS:
        return name, ""
    return name[: len(stem)], _UNIT_WORDS[last_word]


def users_metric(name: str, unit: str = "") -> Metric:
    """Return the record of a metric that a user defined. It has no direction.

    >>> users_metric("hit_percent").heading, users_metric("rtt_ms").heading, users_metric("score").direction
    ('hit (%)', 'rtt (ms)', None)
    """
    stem, named_unit = split_unit(name)
    if unit and unit_symbol(unit) != unit_symbol(named_unit):
        stem = name
    return Metric(name, stem.replace("_", " "), unit or named_unit, direction=None, is_users=True)

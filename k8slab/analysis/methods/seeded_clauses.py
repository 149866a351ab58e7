"""The clauses of one variant over its seeds. A number that depends on the seed becomes its range."""

from collections.abc import Sequence
from typing import Final

from k8slab.analysis.methods.clauses import AMOUNT, SINGLE_AMOUNT, Clause

VARIED: Final = "varied by seed"
FIRST_SEED: Final = "varied by seed, and shown for the first seed"


class SeededClauses:
    """Collects the clauses of runs, with a result that does not depend on the order of `add`.

    are_alike : whether all runs had the same settings, whatever their values
    """

    def __init__(self, run: int, clauses: Sequence[Clause]) -> None:
        self._first_run = run
        self._first = list(clauses)
        self._ranges = list(map(_Range, clauses))
        self.are_alike = True

    def add(self, run: int, clauses: Sequence[Clause]) -> None:
        """Include a further run."""
        self.are_alike &= _names(clauses) == _names(self._first)
        if self.are_alike:
            for known, one in zip(self._ranges, clauses, strict=True):
                known.widen(one)
        if run <= self._first_run:
            self._first_run = run
            self._first = list(clauses)

    def clauses(self) -> list[Clause]:
        """Return the clauses of the first run. Those that other runs lack have a `remark`."""
        if not self.are_alike:
            return self._first
        return [known.applied(one) for known, one in zip(self._ranges, self._first, strict=True)]


class _Range:
    """The lowest and the highest value of each amount in the clauses of one setting."""

    def __init__(self, first: Clause) -> None:
        self._seen = first
        self._varies = False
        # For each amount and for the words between them. Empty once the texts differ in another way.
        # A list of alternatives, such as "1, 2 or 4 cores", cannot be read with a range in each place.
        self._ends = [] if " or " in first.text else [(piece, piece) for piece in AMOUNT.split(first.text)]

    def widen(self, other: Clause) -> None:
        """Include the clause of a further run."""
        self._seen = self._seen._replace(is_default=self._seen.is_default and other.is_default)
        if other._replace(is_default=self._seen.is_default) == self._seen:
            return
        self._varies = True
        pieces = AMOUNT.split(other.text)
        if len(pieces) != len(self._ends):
            self._ends = []
            return
        ends = [_extremes([*known, piece]) for known, piece in zip(self._ends, pieces, strict=True)]
        self._ends = [pair for pair in ends if pair] if all(ends) else []

    def applied(self, first: Clause) -> Clause:
        """Return the first run's clause, with ranges if they cover all that varies."""
        first = first._replace(is_default=self._seen.is_default)
        if not self._varies:
            return first
        if not self._ends:
            return first._replace(remark=FIRST_SEED)
        pieces = [high if low == high else f"{low.partition(' ')[0]} to {high}" for low, high in self._ends]
        return first._replace(text="".join(pieces), remark=VARIED)


def _names(clauses: Sequence[Clause]) -> list[tuple[str, str]]:
    return [(one.opening, one.name) for one in clauses]


def _extremes(pieces: Sequence[str]) -> tuple[str, str] | None:
    """Return the lowest and the highest of some texts, or None unless they are equal or numbers with the same unit."""
    if len(set(pieces)) == 1:
        return pieces[0], pieces[0]
    matches = [match for match in map(SINGLE_AMOUNT.fullmatch, pieces) if match]
    if len(matches) < len(pieces) or len({match[2].removesuffix("s") for match in matches}) > 1:
        return None
    matches.sort(key=lambda match: float(match[1].replace(",", "")))
    return matches[0][0], matches[-1][0]

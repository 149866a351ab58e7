"""Fit the main facts of a plan into ten lines, or write them as a paragraph."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from k8slab.operations.plans.commands.shell import filled

MAX_LINES: Final = 10
_MAX_NAMED_IN_TEXT: Final = 5
_MAX_LOSSES_IN_TEXT: Final = 2


class Fact(NamedTuple):
    """A sentence, or a label with a list.

    label       : the sentence, or the words before the list
    items       : the list, whose end is left out where it does not fit
    is_optional : whether the fact may be left out. A cause of the result is never optional
    """

    label: str
    items: Sequence[str] = ()
    is_optional: bool = False

    def parts(self, count: int) -> list[str]:
        """Return the pieces of the sentence that names `count` items. A line may end after each piece."""
        if not self.items:
            return [self.label]
        if not count:
            return [f"{self.label}: {len(self.items):,}."]
        *others, last = self.items[:count]
        rest = len(self.items) - len(others) - 1
        pieces = [*(f"{item}," for item in others), f"{last} and {rest:,} more." if rest else f"{last}."]
        return [f"{self.label}: {pieces[0]}", *pieces[1:]]

    def lines(self, count: int) -> list[str]:
        """Return the lines that name `count` items."""
        first, *others = self.parts(count)
        return filled(first, others)

    def most_items(self, lines: int) -> int:
        """Return how many items fit into so many lines."""
        if len(self.lines(len(self.items))) <= lines:
            return len(self.items)
        count = 1
        while count < len(self.items) and len(self.lines(count + 1)) <= lines:
            count += 1
        return count


class Overview(NamedTuple):
    """The lines, and the facts that they state only in part."""

    lines: list[str]
    shortened: list[Fact]


def overview(facts: Sequence[Fact], losses: Sequence[Fact], brief_losses: Sequence[Fact]) -> Overview:
    """Return at most ten lines. If there are too many facts, the optional ones are dropped first.

    facts        : the result of the plan
    losses       : what the plan gives up
    brief_losses : a summary that replaces `losses` if there are still too many facts
    """
    shown = [*facts, *losses]
    summarized: Sequence[Fact] = ()
    if len(shown) > MAX_LINES:
        shown = [fact for fact in shown if not fact.is_optional]
    if len(shown) > MAX_LINES:
        shown = [fact for fact in (*facts, *brief_losses) if not fact.is_optional]
        summarized = losses

    # Each fact starts with one line. Each free line goes to a fact whose list is still cut off: required facts before
    # optional ones, and among those the fact with the fewest lines.
    heights = [1] * len(shown)
    for _ in range(MAX_LINES - len(shown)):
        cut = [index for index, fact in enumerate(shown) if fact.most_items(heights[index]) < len(fact.items)]
        if cut:
            heights[min(cut, key=lambda index: (shown[index].is_optional, heights[index]))] += 1
    found = Overview([], [])
    for fact, height in zip(shown, heights, strict=True):
        count = fact.most_items(height)
        found.lines.extend(fact.lines(count))
        if count < len(fact.items) and not fact.is_optional:
            found.shortened.append(fact)
    found.shortened.extend(summarized)
    return found


def paragraph(facts: Sequence[Fact], losses: Sequence[Fact], brief_losses: Sequence[Fact]) -> str:
    """Return the same facts as one paragraph, with the first names of each list. Many losses get their brief form."""
    shown = [*facts, *(losses if len(losses) <= _MAX_LOSSES_IN_TEXT else brief_losses)]
    return " ".join(" ".join(part for fact in shown for part in fact.parts(_MAX_NAMED_IN_TEXT)).split())

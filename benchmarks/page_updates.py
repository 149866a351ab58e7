"""Replace some rows of the performance pages with new measurements, and keep the other rows."""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from benchmarks import pages
from benchmarks.figures import Figure

MARK: Final = "†"
_MACHINE: Final = "Measured on: "


def with_rows(part: str, heading: str, table: str) -> str:
    """Return a generated part with the rows of `table` under a heading, or at its start for the heading "".

    A row replaces the one with the same first cell, or else becomes the last. A missing section is appended.
    """
    if heading and f"## {heading}\n" not in part:
        return f"{part.rstrip()}\n\n## {heading}\n\n{table}\n"
    start = part.index("| ", part.index(f"## {heading}\n") if heading else 0)
    end = part.index("|\n\n", start) + 2
    lines = [*part[start:end].splitlines(), *table.splitlines()]
    by_first_cell = {line.split(" | ")[0]: line for line in lines}
    return part[:start] + "".join(f"{line}\n" for line in by_first_cell.values()) + part[end:]


def updated(
    parts: tuple[str, str], figures: Sequence[Figure], outcomes: Mapping[str, str], machine: str, published: int
) -> tuple[str, str]:
    """Return the generated parts of the two pages after a run of some of the `published` benchmarks.

    If the pages name another machine, the new rows are marked, and a note names theirs.
    """
    headlines, details = parts
    note = f"{MARK} {machine}"
    is_other_machine = f"\n{machine}" not in headlines
    if is_other_machine and any(f"{MARK} {_MACHINE}" in part and note not in part for part in parts):
        raise ValueError("the pages have rows from two other machines. Measure all with `python -m benchmarks`.")

    def marked(table: str) -> str:
        heading, rule, row = table.splitlines()
        case, time, *others = row[2:-2].split(" | ")
        cells = [case, f"{time} {MARK}", *others]
        return f"{heading}\n{rule}\n| {' | '.join(cells)} |\n" if is_other_machine else table

    for figure in figures:
        if figure.headline:
            headlines = with_rows(headlines, "", marked(pages.headlines([figure])))
        else:
            details = with_rows(details, figure.question, marked(pages.table_of([figure])))
    details = _with_failures(details, outcomes, figures)
    failed = (headlines + details).count(pages.MISS) + len(re.findall(r"(?m)^\| `test_\w+\.py::", details))
    details = re.sub(r"Of \d+ published .*", pages.verdict_of(published, published - failed), details)
    return _with_note(headlines, note), _with_note(details, note)


def _with_failures(details: str, outcomes: Mapping[str, str], figures: Sequence[Figure]) -> str:
    """Replace the rows of the benchmarks that have run again, in the section on those that did not pass."""
    for name in outcomes:
        details = re.sub(rf"(?m)^\| `{re.escape(name.removeprefix('benchmarks/'))}` \|.*\n", "", details)
    if section := pages.failures(outcomes, figures):
        return with_rows(details, pages.FAILURES, section[section.index("| ") :])
    return re.sub(rf"## {re.escape(pages.FAILURES)}\n\n.*\n.*\n\n", "", details)


def _with_note(part: str, note: str) -> str:
    return f"{part.rstrip()}\n\n{note}\n" if f" {MARK} |" in part and note not in part else part

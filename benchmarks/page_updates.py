"""Replace some rows of the performance pages with new measurements, and keep the other rows."""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from benchmarks import pages
from benchmarks.figures import Figure

# The rows of each further machine have one of these marks, which means the same on both pages.
MARKS: Final = "†‡§¶‖"
# A line that names a machine. Without a mark, it is the machine of the last full run.
_NOTE: Final = re.compile(rf"(?m)^(?:([{MARKS}]) )?(Measured .*)\n*")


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
    parts: tuple[str, str], figures: Sequence[Figure], outcomes: Mapping[str, str], machine: str
) -> tuple[str, str]:
    """Return the generated parts of the two pages after a run of some of the published benchmarks.

    If the last full run was on another machine, the new rows are marked, and a note names theirs.
    """
    machines = dict(_NOTE.findall("".join(parts)))
    mark = _mark_of(machine, machines)
    machines[mark] = machine
    for_users, details = (_NOTE.sub("", part) for part in parts)

    def marked(table: str) -> str:
        heading, rule, row = table.splitlines()
        case, time, *others = row[2:-2].split(" | ")
        cells = [case, f"{time} {mark}", *others]
        return f"{heading}\n{rule}\n| {' | '.join(cells)} |\n" if mark else table

    for figure in figures:
        if figure.headline:
            for_users = with_rows(for_users, "", marked(pages.headlines([figure])))
        elif pages.is_for_users(figure):
            for_users = with_rows(for_users, figure.question, marked(pages.table_of([figure])))
        else:
            details = with_rows(details, figure.question, marked(pages.table_of([figure])))
    details = _with_failures(details, outcomes, figures)
    return _with_notes(f"{for_users}{machines['']}\n", machines), _with_notes(details, machines)


def _mark_of(machine: str, machines: Mapping[str, str]) -> str:
    """Return the mark that a machine has on the pages, or else the first unused one."""
    own = [mark for mark, known in machines.items() if known == machine]
    unused = [mark for mark in MARKS if mark not in machines]
    if not own and not unused:
        raise ValueError("the pages have rows from too many machines. Measure all with `python -m benchmarks`.")
    return (own or unused)[0]


def _with_failures(details: str, outcomes: Mapping[str, str], figures: Sequence[Figure]) -> str:
    """Replace the rows of the benchmarks that have run again, in the section on those that did not pass."""
    for name in outcomes:
        details = re.sub(rf"(?m)^\| `{re.escape(name.removeprefix('benchmarks/'))}` \|.*\n", "", details)
    if section := pages.failures(outcomes, figures):
        return with_rows(details, pages.FAILURES, section[section.index("| ") :])
    return re.sub(rf"## {re.escape(pages.FAILURES)}\n\n.*\n.*\n\n", "", details)


def _with_notes(part: str, machines: Mapping[str, str]) -> str:
    """Append the machine of each mark that a row of the part has."""
    for mark in MARKS:
        if f" {mark} |" in part:
            part = f"{part.rstrip()}\n\n{mark} {machines[mark]}\n"
    return part

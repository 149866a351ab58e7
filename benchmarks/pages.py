"""The generated parts of docs/performance.md, which is for users, and of docs/internals/benchmarks.md."""

from collections.abc import Mapping, Sequence
from typing import Final

from benchmarks.figures import Figure, Question
from benchmarks.recording import PASSED

MISS: Final = "**misses**"
FAILURES: Final = "Which other benchmarks did not pass?"
# The text between the heading and the table of users' algorithms.
OWN_ALGORITHM_TEXT: Final = """\
Find the kind of function that you will write in [the guide to algorithms](guides/algorithms.md), and then its row here.
Each row compares k8slab with a minimal loop in Python that was written for that one study. The minimal loop gives the
same or nearly the same answer, but it models nothing else, and records no events or metrics.

"""


def headlines(figures: Sequence[Figure]) -> str:
    """Return the table of the headline figures, each beside its peer."""
    chosen = sorted((figure for figure in figures if figure.headline), key=lambda figure: figure.headline or 0)
    return _table([_peer_cells(figure) for figure in chosen])


def is_for_users(figure: Figure) -> bool:
    """Return whether a figure is on docs/performance.md."""
    return bool(figure.headline) or figure.question == Question.OWN_ALGORITHM


def sections(figures: Sequence[Figure]) -> str:
    """Return the figures that are no headlines, with one section for each question that has any."""
    text = ""
    for question in Question:
        if table := table_of([figure for figure in figures if figure.question == question and not figure.headline]):
            introduction = OWN_ALGORITHM_TEXT if question == Question.OWN_ALGORITHM else ""
            text += f"\n## {question}\n\n{introduction}{table}"
    return text


def table_of(figures: Sequence[Figure]) -> str:
    """Return the table of some figures of one question."""
    return _table([_cells(figure) for figure in figures])


def failures(outcomes: Mapping[str, str], figures: Sequence[Figure]) -> str:
    """Return a section on the benchmarks that did not pass, except for those whose row already shows the miss."""
    shown = {PASSED, *(figure.miss for figure in figures if _shows_miss(figure))}
    rows = [
        {"Benchmark": f"`{name.removeprefix('benchmarks/')}`", "Result": outcome}
        for name, outcome in sorted(outcomes.items())
        if outcome not in shown
    ]
    return f"\n## {FAILURES}\n\n{_table(rows)}" if rows else ""


def _cells(figure: Figure) -> dict[str, str]:
    """Return the cells of a row by column heading."""
    time = _time(figure)
    base = _seconds(figure.base_s)
    ratio = f"{figure.seconds / figure.base_s:.1f}"
    if figure.question == Question.OWN_ALGORITHM:
        return {"Study": figure.case, "k8slab": time, "Times as long as the minimal loop": ratio}
    if figure.question == Question.NEW_PROCESS:
        return {"Study": figure.case, "k8slab": time, "Compared with": figure.peer, "Ratio": ratio}
    if figure.question == Question.SCAN:
        return {"Input and policy": figure.case, "k8slab": time, "The scan": base}
    if figure.question == Question.FIRST_ANSWER:
        return {"New process, empty kernel cache": figure.case, "Wall time": time}
    if figure.question == Question.SECOND_RUN:
        return {
            "Wall time, from an empty kernel cache": figure.case,
            "First run": _seconds(figure.first_run_s),
            "Second run, 20 s later": time,
            "Compiled": base,
        }
    if figure.question == Question.GROWTH:
        return {"Study": figure.case, "Time": base, "Ten times as large": time, "Ratio": ratio}
    if figure.question == Question.CHANGE:
        return {"Study: change": figure.case, "Without": base, "With": time}
    if figure.question == Question.PEER:
        return _peer_cells(figure)
    return {"Study": figure.case, "Time": time}


def _peer_cells(figure: Figure) -> dict[str, str]:
    peer_time = _seconds(figure.base_s) if figure.peer else ""
    return {"Task": figure.case, "k8slab": _time(figure), "Compared with": figure.peer, "Its time": peer_time}


def _shows_miss(figure: Figure) -> bool:
    """Return whether a row is marked as a miss. The limits guard against regressions, so users' rows never are."""
    return bool(figure.miss) and not is_for_users(figure)


def _time(figure: Figure) -> str:
    miss = f" ({MISS} its limit of {_seconds(figure.limit * figure.base_s)})" if _shows_miss(figure) else ""
    return _seconds(figure.seconds) + miss


def _seconds(value: float) -> str:
    """Format a time with two significant digits, in milliseconds if it is under 0.1 s."""
    rounded = float(f"{value:.2g}")
    return f"{1000 * rounded:g} ms" if rounded < 0.1 else f"{rounded:,g} s"


def _table(rows: Sequence[Mapping[str, str]]) -> str:
    if not rows:
        return ""
    lines = [rows[0].keys(), ["---"] * len(rows[0]), *(row.values() for row in rows)]
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)

"""The figures of docs/performance.md. Each has a limit, which is a ratio to another time of the same run."""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from typing import Final, NamedTuple

import numpy as np

from benchmarks.measuring import cpu_seconds
from benchmarks.sizes import SMALL


class Question(StrEnum):
    """The sections of the page, in order."""

    DURATION = "How long does my study take?"
    FIRST_ANSWER = "How long does the first answer take?"
    SECOND_RUN = "How long do the first and the second run of a study take?"
    GROWTH = "How does the time grow?"
    DUMP = "How long does a question about a dump take?"
    PEER = "How does k8slab compare with a peer?"


class Figure(NamedTuple):
    """One row of the page. Its benchmark fails if `seconds` exceeds `limit` times `base_s`."""

    question: Question
    case: str
    seconds: float
    base_s: float
    limit: float
    peer: str = ""
    first_run_s: float = 0.0


# A limit should be about twice the measured ratio. The output flags one that is more than this many times the ratio.
LOOSE: Final = 3
# The figures that this process has measured.
FIGURES: Final[list[Figure]] = []


def publish_duration(case: str, seconds: float, *, limit: float) -> None:
    """Publish a time. The limit is a multiple of the calibration loop's time, so it holds on other machines too."""
    if SMALL:
        return
    calibration_s = min(cpu_seconds(_calibration_loop, rounds=1)[1] for _ in range(9))
    _publish(Figure(Question.DURATION, case, seconds, calibration_s, limit))


def publish_relative(case: str, seconds: float, base_s: float, *, limit: float) -> None:
    """Publish a time whose limit is a multiple of another time of its benchmark."""
    _publish(Figure(Question.DURATION, case, seconds, base_s, limit))


def publish_first_answer(case: str, seconds: float, imports_s: float, *, limit: float) -> None:
    """Publish the time of a new process with an empty kernel cache, and that of `import numpy, pandas`."""
    _publish(Figure(Question.FIRST_ANSWER, case, seconds, imports_s, limit))


def publish_second_run(case: str, first_s: float, second_s: float, compiled_s: float, *, limit: float) -> None:
    """Publish the times of two runs that start with an empty kernel cache, and the time with compiled kernels."""
    _publish(Figure(Question.SECOND_RUN, case, second_s, compiled_s, limit, first_run_s=first_s))


def publish_growth(case: str, small_s: float, large_s: float, *, limit: float) -> None:
    """Publish the times of a case, and of ten times its nodes and workload."""
    _publish(Figure(Question.GROWTH, case, large_s, small_s, limit))


def publish_question(case: str, seconds: float, parse_s: float, *, limit: float) -> None:
    """Publish the time of a question about a dump, and the time in which `json.loads` parses that dump."""
    _publish(Figure(Question.DUMP, case, seconds, parse_s, limit))


def publish_against(peer: str, case: str, seconds: float, peer_s: float, *, limit: float) -> None:
    """Publish the times that k8slab and a peer take for the same work."""
    _publish(Figure(Question.PEER, case, seconds, peer_s, limit, peer))


def _publish(figure: Figure) -> None:
    if SMALL:
        return
    FIGURES.append(figure)
    ratio = figure.seconds / figure.base_s
    flag = " (loose)" if figure.limit > LOOSE * ratio else ""
    print(f"\n{figure.case}: {figure.seconds:.3g} s, ratio {ratio:.3g}, limit {figure.limit:g}{flag}")
    assert ratio <= figure.limit, f"{figure.case}: the ratio {ratio:.3g} is above the limit of {figure.limit:g}"


def _calibration_loop() -> int:
    """Do a fixed mix of Python and small NumPy operations, as a step of a simulation does."""
    values = np.arange(1000)
    totals: dict[int, int] = {}
    for step in range(30_000):
        totals[step % 100] = int((values + step).sum())
    return sum(totals.values())


def tables(figures: Sequence[Figure]) -> str:
    """Return one Markdown section for each question that has figures."""
    lines = []
    for question in Question:
        rows = [_cells(figure) for figure in figures if figure.question == question]
        if rows:
            lines += ["", f"## {question}", "", _line(list(rows[0])), _line(["---"] * len(rows[0]))]
            lines += [_line(list(row.values())) for row in rows]
    return "\n".join([*lines, ""])


def _cells(figure: Figure) -> dict[str, str]:
    """Return the cells of a row by column heading."""
    seconds = _seconds(figure.seconds)
    if figure.seconds > figure.limit * figure.base_s:
        seconds += f" (**misses** its limit of {_seconds(figure.limit * figure.base_s)})"
    base = _seconds(figure.base_s)
    if figure.question == Question.DURATION:
        cells = {"Study": figure.case, "Time": seconds}
    elif figure.question == Question.FIRST_ANSWER:
        ratio = f"{figure.seconds / figure.base_s:.1f}"
        cells = {
            "New process, empty kernel cache": figure.case,
            "Wall time": seconds,
            "Ratio to `import numpy, pandas`": ratio,
        }
    elif figure.question == Question.SECOND_RUN:
        cells = {
            "Wall time, from an empty kernel cache": figure.case,
            "First run": _seconds(figure.first_run_s),
            "Second run, 20 s later": seconds,
            "Compiled": base,
        }
    elif figure.question == Question.GROWTH:
        ratio = f"{figure.seconds / figure.base_s:.1f}"
        cells = {"Study": figure.case, "Time": base, "Ten times as large": seconds, "Ratio": ratio}
    elif figure.question == Question.DUMP:
        cells = {"Question": figure.case, "Time": seconds, "`json.loads` of the dump": base}
    else:
        cells = {"Task": figure.case, "k8slab": seconds, "Peer": figure.peer, "Peer's time": base}
    return cells


def _seconds(value: float) -> str:
    """Format a time with two significant digits."""
    return f"{float(f'{value:.2g}'):,g} s"


def _line(cells: list[str]) -> str:
    return f"| {' | '.join(cells)} |"

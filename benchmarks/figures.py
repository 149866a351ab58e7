"""The figures of the performance pages. Each has a limit, which is a ratio to another time of the same run."""

from collections.abc import Iterator
from contextlib import contextmanager
from enum import IntEnum, StrEnum, auto
from typing import Final, NamedTuple

import numpy as np

from benchmarks.measuring import cpu_seconds, report
from benchmarks.sizes import SMALL, assert_full_size


class Headline(IntEnum):
    """The rows of docs/performance.md, in order."""

    PLACEMENT = auto()
    DISTINCT_SIZES = auto()
    CUSTOM_SCORE = auto()
    REAL_CLUSTER = auto()
    UTILIZATION = auto()
    SIMULATION = auto()
    SIMULATED_WEEK = auto()
    GPU_SHARING = auto()
    REPLAY = auto()
    SCHEDULE_POD = auto()
    CLUSTER_STATS = auto()
    FIRST_RUN = auto()
    NODE_SCORES = auto()
    UTILIZATION_OVER_TIME = auto()


class Question(StrEnum):
    """The sections with all other rows, in order. The first is on docs/performance.md, and the rest on its details."""

    OWN_ALGORITHM = "How fast will my algorithm run?"
    DURATION = "How long does my study take?"
    FIRST_ANSWER = "How long does the first answer take?"
    SECOND_RUN = "How long do the first and the second run of a study take?"
    NEW_PROCESS = "How close to the full speed does a new process get?"
    GROWTH = "How does the time grow?"
    CHANGE = "What does one change cost?"
    DUMP = "How long does a question about a generated dump of 300 nodes take?"
    SCAN = "How does the placement of pods of distinct sizes compare with a Numba scan?"
    PEER = "How does k8slab compare with a peer?"


class Figure(NamedTuple):
    """One row of a page. Its benchmark fails if `seconds` exceeds `limit` times `base_s`."""

    question: Question
    case: str
    seconds: float
    base_s: float
    limit: float
    peer: str = ""
    first_run_s: float = 0.0
    headline: Headline | None = None

    @property
    def miss(self) -> str:
        """The message with which the benchmark fails, or an empty string if the time is within its limit."""
        ratio = self.seconds / self.base_s
        return f"{self.case}: the ratio {ratio:.3g} is above the limit of {self.limit:g}" if ratio > self.limit else ""


# A limit should be about twice the measured ratio. The output flags one that is more than this many times the ratio.
LOOSE: Final = 3
# The figures that this process has measured.
FIGURES: Final[list[Figure]] = []


def assert_duration(case: str, seconds: float, *, limit: float) -> None:
    """Limit a time to a multiple of the calibration loop's time, without publishing it."""
    if not SMALL:
        ratio = seconds / _calibration_seconds()
        report(case, f"{seconds:.3g} s, or {ratio:.3g} calibration loops, against a limit of {limit:g}")
        assert_full_size(ratio <= limit)


def publish_duration(case: str, seconds: float, *, limit: float, headline: Headline | None = None) -> None:
    """Publish a time. The limit is a multiple of the calibration loop's time, so it holds on other machines too."""
    if not SMALL:
        _publish(Figure(Question.DURATION, case, seconds, _calibration_seconds(), limit, headline=headline))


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


def publish_change(case: str, seconds: float, base_s: float, *, limit: float) -> None:
    """Publish the times of a study with and without a change."""
    _publish(Figure(Question.CHANGE, case, seconds, base_s, limit))


def publish_question(case: str, seconds: float, parse_s: float, *, limit: float) -> None:
    """Publish the time of a question about a dump, and the time in which `json.loads` parses that dump."""
    _publish(Figure(Question.DUMP, case, seconds, parse_s, limit))


def publish_against(
    peer: str, case: str, seconds: float, peer_s: float, *, limit: float, headline: Headline | None = None
) -> None:
    """Publish the times that k8slab and a peer take for the same work."""
    _publish(Figure(Question.PEER, case, seconds, peer_s, limit, peer, headline=headline))


def publish_against_scan(case: str, seconds: float, scan_s: float, *, limit: float) -> None:
    """Publish the times in which k8slab and a minimal compiled scan place the same pods."""
    _publish(Figure(Question.SCAN, case, seconds, scan_s, limit))


def publish_own_algorithm(case: str, seconds: float, by_hand_s: float, *, limit: float) -> None:
    """Publish the time of a study with a user's algorithm, and its ratio to the time of a minimal loop by hand."""
    _publish(Figure(Question.OWN_ALGORITHM, case, seconds, by_hand_s, limit))


def publish_new_process(peer: str, case: str, seconds: float, peer_s: float, *, limit: float) -> None:
    """Publish the time of a study in a new process, and its ratio to the time of another process."""
    _publish(Figure(Question.NEW_PROCESS, case, seconds, peer_s, limit, peer))


@contextmanager
def checking_limits() -> Iterator[None]:
    """Enclose a benchmark, and fail at its end if a figure misses its limit. A miss thus hides no later row."""
    earlier = len(FIGURES)
    yield
    misses = [figure.miss for figure in FIGURES[earlier:] if figure.miss]
    assert not misses, "\n".join(misses)


def _publish(figure: Figure) -> None:
    if SMALL:
        return
    FIGURES.append(figure)
    ratio = figure.seconds / figure.base_s
    flag = " (loose)" if figure.limit > LOOSE * ratio else ""
    print(f"\n{figure.case}: {figure.seconds:.3g} s, ratio {ratio:.3g}, limit {figure.limit:g}{flag}")


def _calibration_seconds() -> float:
    return min(cpu_seconds(_calibration_loop, rounds=1)[1] for _ in range(9))


def _calibration_loop() -> int:
    """Do a fixed mix of Python and small NumPy operations, as a step of a simulation does."""
    values = np.arange(1000)
    totals: dict[int, int] = {}
    for step in range(30_000):
        totals[step % 100] = int((values + step).sum())
    return sum(totals.values())

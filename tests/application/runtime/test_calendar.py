"""The event calendar's order of controllers, random streams and the event log."""

import pytest

from k8slab.application.runtime.calendar import Calendar, Rank, Ticks
from k8slab.application.runtime.event_log import EventLog
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.metrics.run_tables import TABLES
from k8slab.domain.streams import Streams
from k8slab.errors import InputError, StateConflict
from k8slab.infrastructure.clocks import VirtualClock


class FakeController:
    """A controller that is due at the given times and records its runs."""

    def __init__(self, name: str, rank: int, due: list[int], calls: list[tuple[int, str]]) -> None:
        self.name = name
        self.rank = rank
        self.due = due
        self._told = calls

    def next_ns(self, now_ns: int) -> int | None:
        return self.due[0] if self.due else None

    def run_once(self, now_ns: int) -> None:
        self.due.pop(0)
        self._told.append((now_ns, self.name))


def test_controllers_run_by_time_then_rank_then_name():
    calls: list[tuple[int, str]] = []
    loops = [
        FakeController("scheduler", Rank.SCHEDULING, [5, 7], calls),
        FakeController("pods", Rank.PODS, [5], calls),
        FakeController("b", Rank.HEALTH, [0, 5], calls),
        FakeController("a", Rank.HEALTH, [5, 30], calls),
    ]
    clock = VirtualClock()
    seen: list[int] = []
    calendar = Calendar(clock, loops)
    assert calendar.next_ns() == 0
    calendar.run_until(20, on_step=seen.append)
    assert calls == [(0, "b"), (5, "pods"), (5, "a"), (5, "b"), (5, "scheduler"), (7, "scheduler")]
    assert seen == [0, 5, 7]
    assert clock.now() == 20
    assert calendar.next_ns() == 30
    calendar.run_until(30)
    assert calendar.next_ns() == NEVER


def test_controller_woken_by_later_rank_runs_in_same_time_step():
    calls: list[tuple[int, str]] = []
    first = FakeController("first", Rank.PODS, [], calls)

    class Waker(FakeController):
        def run_once(self, now_ns: int) -> None:
            super().run_once(now_ns)
            first.due.append(now_ns)

    calendar = Calendar(VirtualClock(), [first, Waker("waker", Rank.SCHEDULING, [3], calls)])
    calendar.run_until(3)
    assert calls == [(3, "waker"), (3, "first")]


def test_endless_triggering_raises_with_controller_names():
    class Restless(FakeController):
        def next_ns(self, now_ns: int) -> int | None:
            return now_ns

        def run_once(self, now_ns: int) -> None:
            pass

    calendar = Calendar(VirtualClock(), [Restless("restless", Rank.HEALTH, [], [])])
    with pytest.raises(StateConflict, match="trigger each other endlessly at 0 ns: restless"):
        calendar.run_until(1)


def test_past_time_and_duplicate_name_raise():
    clock = VirtualClock(start_ns=10)
    calendar = Calendar(clock, [FakeController("a", Rank.HEALTH, [], [])])
    with pytest.raises(InputError, match="cannot run until 9 ns: the clock is already at 10 ns"):
        calendar.run_until(9)
    with pytest.raises(StateConflict, match="two controllers are named 'a'"):
        calendar.add(FakeController("a", Rank.PODS, [], []))


def test_missed_ticks_are_skipped():
    ticks = Ticks(15)
    ticks.take(0)
    assert ticks.next_ns == 15
    ticks.take(46)
    assert ticks.next_ns == 60
    ticks.take(60)
    assert ticks.next_ns == 75
    with pytest.raises(InputError, match="period is 0 ns"):
        Ticks(0)


def test_random_stream_depends_only_on_seed_and_name():
    streams = Streams(3)
    drawn = {name: streams.generator(name).random(3).tolist() for name in ("faults", "arrivals")}
    other = Streams(3)
    other.generator("one more subsystem").random(100)
    assert other.generator("arrivals").random(3).tolist() == drawn["arrivals"]
    assert other.generator("faults").random(3).tolist() == drawn["faults"]
    assert drawn["faults"] != drawn["arrivals"]
    assert Streams(4).generator("faults").random(3).tolist() != drawn["faults"]
    with pytest.raises(InputError, match="seed=-1; expected an integer"):
        Streams(-1)


def test_event_log_keeps_rows_in_order():
    log = EventLog()
    rest = {"event": "Evicted", "node_row": -1, "detail": ""}
    log.emit("events", time_ns=1, controller="a", pod_row=[4, 5], **rest)
    log.emit("events", time_ns=2, controller="b", pod_row=-1, **rest)
    columns = log.columns("events")
    assert list(columns) == list(TABLES["events"])
    assert columns["pod_row"].tolist() == [4, 5, -1]
    assert columns["controller"].tolist() == ["a", "a", "b"]
    assert log.count("events") == 3
    assert {name: len(column) for name, column in log.columns("scaling").items()} == dict.fromkeys(TABLES["scaling"], 0)
    with pytest.raises(AssertionError, match="events: columns"):
        log.emit("events", time_ns=2)

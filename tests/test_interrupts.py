"""Ctrl-C is delayed, repeated and kept out of libraries, but never lost."""

import importlib
import signal
import sys
import threading
import time
from types import SimpleNamespace

import pytest

from k8slab import _interrupts
from k8slab._interrupts import OutOfTime, call_in_thread, time_limit, watching_interrupts
from k8slab._lazy import lazy_getattr
from k8slab.application.runtime.calendar import Calendar
from k8slab.infrastructure.clocks import VirtualClock


def press():
    signal.raise_signal(signal.SIGINT)


@pytest.fixture(autouse=True)
def default_handler():
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    hook = sys.unraisablehook
    yield
    signal.signal(signal.SIGINT, previous)
    assert sys.unraisablehook is hook


def run_block(*steps, **options):
    """Call the steps in a watched block, which must be interrupted. Return how many have finished."""
    finished = []
    with pytest.raises(KeyboardInterrupt), watching_interrupts(**options):
        finished.extend(step() for step in steps)
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler
    return len(finished)


def wait_for_signal():
    time.sleep(60)


def test_first_ctrl_c_is_raised_at_the_end_and_the_second_at_once():
    assert (run_block(press, list), run_block(press, press, list), run_block(press, list, at_once=True)) == (2, 1, 0)


def test_block_without_ctrl_c_keeps_its_error():
    with pytest.raises(ZeroDivisionError), watching_interrupts():
        _ = 1 / 0


def test_error_after_ctrl_c_becomes_an_interrupt():
    assert run_block(press, lambda: 1 / 0) == 1


def test_block_that_does_not_stop_is_interrupted(monkeypatch):
    monkeypatch.setattr(_interrupts, "GRACE_S", 0.01)
    assert run_block(lambda: (press(), wait_for_signal())) == 0


def test_interrupt_that_a_finalizer_drops_is_repeated():
    class Pressing:
        def __del__(self):
            press()

    assert run_block(lambda: Pressing() and None, wait_for_signal, at_once=True) == 1


def test_outer_block_stops_although_the_interrupt_of_an_inner_one_is_caught():
    def inner():
        with pytest.raises(KeyboardInterrupt), watching_interrupts():
            press()

    assert run_block(inner) == 1


def test_second_ctrl_c_waits_for_the_end_of_an_import(tmp_path, monkeypatch):
    (tmp_path / "pressing.py").write_text("import signal\n" + 2 * "signal.raise_signal(signal.SIGINT)\n" + "x = 7")
    monkeypatch.syspath_prepend(tmp_path)
    load = lazy_getattr(__name__, {"x": "pressing"})
    assert run_block(lambda: (load("x"), wait_for_signal())) == 0
    assert sys.modules.pop("pressing").x == 7


@pytest.mark.parametrize("handler", [signal.SIG_IGN, lambda *_: None])
def test_handler_of_the_program_stays(handler):
    signal.signal(signal.SIGINT, handler)
    with watching_interrupts() as interrupts, time_limit(lambda: 0):
        press()
        assert signal.getsignal(signal.SIGINT) is handler
    assert not interrupts.is_pending


def test_inner_block_acknowledges_for_the_outer_one():
    calls = []

    def inner():
        with watching_interrupts():
            press()

    assert (run_block(inner, at_once=True, acknowledge=lambda: calls.append(1)), calls) == (0, [1])


def test_call_in_thread_returns_and_raises_like_the_call():
    assert call_in_thread(int, "11", base=2) == 3
    with pytest.raises(ValueError, match="eleven"):
        call_in_thread(int, "eleven")


def test_ctrl_c_ends_the_wait_but_not_the_call():
    resume = threading.Event()
    threads = []

    def library():
        threads.append(threading.current_thread())
        press()
        resume.wait()
        threads.append("finished")

    with pytest.raises(KeyboardInterrupt):
        call_in_thread(library)
    resume.set()
    threads[0].join()
    assert threads[1:] == ["finished"]


@pytest.fixture
def ctrl_c_inside_start():
    """Press Ctrl-C just after the wait in `Thread.start` has released its lock, which makes it raise RuntimeError."""

    def on_return(frame, event, argument):
        if event == "return" and frame.f_code.co_name == "_release_save":
            sys.setprofile(None)
            raise KeyboardInterrupt

    interval = sys.getswitchinterval()
    sys.setswitchinterval(10)  # The new thread must not start before that wait.
    yield lambda: sys.setprofile(on_return)
    sys.setprofile(None)
    sys.setswitchinterval(interval)


def test_ctrl_c_while_the_thread_starts_is_raised_and_repeats_no_call(ctrl_c_inside_start):
    threads = []
    called = threading.Event()

    def library():
        threads.append(threading.current_thread())
        called.set()

    ctrl_c_inside_start()
    with pytest.raises(KeyboardInterrupt):
        call_in_thread(library)
    assert called.wait(60)
    threads[0].join()
    assert [thread.name for thread in threads] == ["k8slab-worker-call"]


def test_ctrl_c_while_a_time_limit_starts_is_raised(ctrl_c_inside_start):
    ctrl_c_inside_start()
    with pytest.raises(KeyboardInterrupt), time_limit(lambda: float("inf")):
        pass


@pytest.mark.parametrize("has_started", [False, True])
def test_call_is_made_once_if_starting_its_thread_fails(has_started, monkeypatch):
    start = threading.Thread.start
    calls = []

    def failing(thread):
        if has_started:
            start(thread)
            thread.join()
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", failing)
    try:
        raise KeyboardInterrupt
    except KeyboardInterrupt:  # The work after an earlier Ctrl-C must not take that for a new one.
        assert call_in_thread(lambda: calls.append(1) or "result") == "result"
    assert calls == [1]


def test_call_during_an_import_stays_in_its_thread(tmp_path, monkeypatch):
    lines = "import threading", "from k8slab._interrupts import *", "thread = call_in_thread(threading.current_thread)"
    (tmp_path / "study.py").write_text("\n".join(lines))
    monkeypatch.syspath_prepend(tmp_path)
    importlib.import_module("study")
    assert sys.modules.pop("study").thread is threading.current_thread()


def test_time_limit_ends_only_a_late_block():
    with pytest.raises(OutOfTime), time_limit(lambda: 0):
        wait_for_signal()
    with pytest.raises(KeyboardInterrupt) as caught, time_limit(lambda: float("inf")):
        press()
    assert caught.type is KeyboardInterrupt


@pytest.mark.parametrize(("cause", "expected"), [(KeyboardInterrupt(), KeyboardInterrupt), (None, SystemError)])
def test_calendar_recovers_the_interrupt_that_numba_wraps(cause, expected):
    def fail(now_ns):
        raise SystemError from cause

    controller = SimpleNamespace(name="failing", rank=0, next_ns=lambda now_ns: 0, run_once=fail)
    with pytest.raises(expected):
        Calendar(VirtualClock(), [controller]).run_until(1)

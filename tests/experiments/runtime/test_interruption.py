"""The first Ctrl-C ends a run after its time step, and the second one at once."""

import signal
import subprocess
import sys
import time

import pytest

import k8slab
from k8slab.errors import Interrupted, StateConflict
from k8slab.simulation.health.heartbeats import Heartbeats

CLUSTER = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 16, "memory": "64Gi"})


def press(times):
    for _ in range(times):
        signal.raise_signal(signal.SIGINT)


@pytest.mark.parametrize(("presses", "expected_calls"), [(1, 30), (2, 10)])
def test_second_ctrl_c_stops_a_batch_at_once(presses, expected_calls):
    calls = []

    def slow(free_cpu_milli, score):
        calls.append(None)
        press(presses if len(calls) == 10 else 0)
        score[:] = free_cpu_milli

    pods = k8slab.Workload.from_frame({"count": [30], "cpu": "100m", "memory": "100Mi", "duration_s": 60})
    before = signal.getsignal(signal.SIGINT)
    with pytest.raises(Interrupted) as caught:
        k8slab.Simulation(CLUSTER, pods, policy=k8slab.score_plugin(slow)).run("1h", progress=False)
    assert len(calls) == expected_calls
    assert caught.value.partial.metrics["pods_placed"][0] == (30 if presses == 1 else 0)
    assert signal.getsignal(signal.SIGINT) is before


class Scaler:
    period = "1m"
    scaled_workloads = ("web", "db")

    def __init__(self, presses):
        self.presses = presses

    def reconcile(self, cluster, actions):
        actions.scale("web", 1 + int(cluster.time_s // 60))
        press(self.presses if cluster.time_s == 120 else 0)
        actions.scale("db", 1 + int(cluster.time_s // 60))


def started(presses, progress=False):
    parts = [k8slab.Deployment(name, {"cpu": 1}) for name in Scaler.scaled_workloads]
    return k8slab.Simulation(CLUSTER, parts, controllers=[Scaler(presses)]).start("4m", progress=progress)


def test_stepped_run_continues_after_one_ctrl_c():
    run = started(1)
    with pytest.raises(Interrupted):
        run.advance("3m")
    assert run.finish().frames.pods.equals(started(0).finish().frames.pods)


def test_stepped_run_continues_after_a_second_ctrl_c_between_steps():
    run = started(0, progress=lambda at_ns: press(2 if at_ns == 120 * 10**9 else 0))
    with pytest.raises(Interrupted):
        run.advance("3m")
    assert run.finish().frames.pods.equals(started(0).finish().frames.pods)


def test_stepped_run_that_was_stopped_inside_a_step_refuses_to_continue():
    run = started(2)
    with pytest.raises(Interrupted):
        run.advance("3m")
    for resume in (run.finish, run.fork, lambda: run.advance("1m"), lambda: run.actions.scale("web", 1)):
        with pytest.raises(StateConflict, match="interrupted in the middle of a time step"):
            resume()


def test_ctrl_c_after_the_last_step_is_not_lost():
    run = started(0)
    with pytest.raises(Interrupted):
        run.advance_until(lambda view: press(1) or True)
    assert run.advance("1m").time_s == 60


def test_run_goes_on_if_the_program_handles_ctrl_c():
    calls = []
    previous = signal.signal(signal.SIGINT, lambda *_: calls.append(1))
    try:
        assert not started(1).finish().interrupted
    finally:
        signal.signal(signal.SIGINT, previous)
    assert calls == [1]


def test_slow_controller_is_stopped_and_leaves_a_result(monkeypatch):
    class Slow(Scaler):
        def reconcile(self, cluster, actions):
            super().reconcile(cluster, actions)
            time.sleep(60 if cluster.time_s == 120 else 0)

    monkeypatch.setattr("k8slab._interrupts.GRACE_S", 0.5)
    parts = [k8slab.Deployment(name, {"cpu": 1}) for name in Scaler.scaled_workloads]
    with pytest.raises(Interrupted, match="at 2m") as caught:
        k8slab.Simulation(CLUSTER, parts, controllers=[Slow(1)]).run("1h", progress=False)
    assert len(caught.value.partial.frames.pods) == 4


@pytest.mark.parametrize("is_stepped", [False, True])
def test_run_that_was_stopped_inside_a_change_has_no_result(is_stepped):
    class Pressing:
        def draw(self, count, rng):
            press(2)

    job = k8slab.simulation.Job("job", {"cpu": 1}, durations=Pressing(), at="1m")
    simulation = k8slab.Simulation(CLUSTER, job)
    stepped = simulation.start("1h")
    with pytest.raises(Interrupted) as caught:
        stepped.finish() if is_stepped else simulation.run("1h")
    assert caught.value.partial is None
    if is_stepped:
        with pytest.raises(StateConflict, match="middle of a time step"):
            _ = stepped.frames.pods


@pytest.mark.long
def test_detectors_of_an_interrupted_run_equal_those_over_all_heartbeats(monkeypatch):
    sim = k8slab.simulation
    faults = [sim.NodeFailures(mtbf="1h", repair="20m"), sim.LateHeartbeats(probability=0.3, delay="45s")]
    simulation = k8slab.Simulation(CLUSTER, k8slab.Deployment("web", {"cpu": 1}), faults=faults)

    def tables():
        frames = simulation.start("1d").advance("5h").frames
        return frames.detectors, frames.detections

    cut = tables()
    monkeypatch.setattr(Heartbeats, "until", lambda self, end_ns: self)
    assert len(cut[1]) > 3
    assert all(ours.equals(whole) for ours, whole in zip(cut, tables(), strict=True))


@pytest.mark.long
def test_two_ctrl_c_during_the_import_of_numba_leave_it_usable():
    program = """
import signal, sys
import k8slab
class Pressing:
    count = 0
    def find_spec(self, name, *_):
        self.count += name.startswith("numba")
        if name.startswith("numba") and self.count == 100:
            signal.raise_signal(signal.SIGINT)
            signal.raise_signal(signal.SIGINT)
signal.signal(signal.SIGINT, signal.default_int_handler)
sys.meta_path.insert(0, Pressing())
try:
    k8slab.pack([[4], [6], [5], [5]], [10])
except KeyboardInterrupt:
    print("interrupted", k8slab.pack([[4], [6], [5], [5]], [10]).bins)
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert done.stdout == "interrupted 2\n", done.stderr

"""The simulation's controllers in the live orchestrator, on virtual and wall clocks."""

import contextlib
import threading
import time
from dataclasses import replace

import pytest

from k8slab import AutoScalingConfig, KubernetesOrchestrator, NodeState, PodPhase
from k8slab.domain.instants import from_ns
from k8slab.domain.pod_autoscaling.horizontal.values import HorizontalPodAutoscaler, MetricSpec
from k8slab.errors import InputError, StateConflict, UnknownName
from k8slab.infrastructure import VirtualClock
from k8slab.orchestrator import facade
from tests.support.orchestrator.repositories import PlainNodes, PlainPods, assert_accounts_balance, pod

HPA = HorizontalPodAutoscaler(8, 2, (MetricSpec("Resource", "Utilization", 50, "cpu"),))


@pytest.fixture
def clock():
    return VirtualClock(1_700_000_000 * 10**9)


@pytest.fixture
def orchestrator(clock):
    with KubernetesOrchestrator(clock=clock) as made:
        yield made
        made.pods.state.check()
        assert_accounts_balance(made.pods, made.nodes)


def advance(orchestrator, clock, seconds, each=None):
    for _ in range(seconds // 5):
        clock.advance(5)
        if each is not None:
            each()
        orchestrator.step()


def running(orchestrator, prefix="web"):
    pods = orchestrator.pods.list_pods()
    return [one.pod_id for one in pods if one.phase is PodPhase.RUNNING and one.pod_id.startswith(prefix)]


def test_deployment_maintains_replica_count(orchestrator):
    orchestrator.deploy("web", pod("template", cpu_request=1.0, labels={"app": "web"}), 3)
    orchestrator.step()
    assert running(orchestrator) == ["web-0", "web-1", "web-2"]
    assert orchestrator.get_pod_status("web-1").labels == {"app": "web"}
    orchestrator.pods.delete_pod("web-1")
    orchestrator.step()
    assert running(orchestrator) == ["web-0", "web-2", "web-3"]
    orchestrator.scale("web", 1)
    orchestrator.step()
    assert len(running(orchestrator)) == 1


@pytest.mark.long
def test_deployment_pods_match_template(orchestrator, clock):
    template = pod("template", container_image="web:2", cpu_request=1.0, cpu_limit=4.0, memory_limit=4096.0, priority=3)
    orchestrator.deploy("web", template, 2)
    orchestrator.step()
    made = orchestrator.get_pod_status("web-0")
    own = {"pod_id": "web-0", "name": "web-0", "node_id": made.node_id, "phase": made.phase}
    assert made == replace(template, **own, created_at=from_ns(clock.now()))
    # Usage at a quarter of the limit does not trigger the threshold autoscaler.
    orchestrator.configure_autoscaling(AutoScalingConfig("a", "web", "default", max_replicas=5))
    advance(orchestrator, clock, 600)
    assert len(running(orchestrator)) == 2


@pytest.mark.long
def test_hpa_follows_reported_usage(orchestrator, clock):
    orchestrator.deploy("web", pod("template", cpu_request=1.0), 2)
    orchestrator.autoscale("web", HPA)

    def report(cores):
        def each():
            for one in running(orchestrator):
                orchestrator.metrics.report_usage(one, cpu=cores, memory=100)

        return each

    advance(orchestrator, clock, 900, report(1.0))
    assert len(running(orchestrator)) == 8
    limited = orchestrator.autoscaler_conditions("web")["ScalingLimited"]
    assert (limited.status, limited.reason) == ("True", "TooManyReplicas")
    advance(orchestrator, clock, 200, report(0.1))
    assert len(running(orchestrator)) == 8  # within the 5-minute stabilization window
    advance(orchestrator, clock, 400, report(0.1))
    assert len(running(orchestrator)) == 2
    advance(orchestrator, clock, 120)  # without metrics, the autoscaler does nothing
    assert orchestrator.autoscaler_conditions("web")["ScalingActive"].reason == "FailedGetResourceMetric"
    assert len(running(orchestrator)) == 2


@pytest.mark.long
def test_hpa_recovers_when_metrics_arrive_late(orchestrator, clock):
    orchestrator.deploy("web", pod("template", cpu_request=1.0), 2)
    orchestrator.autoscale("web", HPA)
    advance(orchestrator, clock, 600)  # no metrics
    assert orchestrator.autoscaler_conditions("web")["ScalingActive"].reason == "FailedGetResourceMetric"
    for one in running(orchestrator):
        orchestrator.metrics.report_usage(one, cpu=1.0, memory=100)
    advance(orchestrator, clock, 15)
    assert len(running(orchestrator)) == 4


@pytest.mark.long
def test_hpa_can_be_replaced_and_removed(orchestrator, clock):
    orchestrator.deploy("web", pod("template", cpu_request=1.0), 2)

    def report():
        for one in running(orchestrator):
            orchestrator.metrics.report_usage(one, cpu=1.0, memory=100)

    less, more = replace(HPA, max_replicas=5), replace(HPA, max_replicas=6)
    for hpa, pods in ((HPA, 8), (HPA, 8), (less, 5), (None, 5), (more, 6)):
        orchestrator.autoscale("web", hpa)
        advance(orchestrator, clock, 300, report)
        assert len(running(orchestrator)) == pods
    orchestrator.autoscale("web", None)
    orchestrator.autoscale("web", None)
    with pytest.raises(UnknownName, match="unknown autoscaled deployment 'web'"):
        orchestrator.autoscaler_conditions("web")


def test_eviction_charges_budget_and_pod_is_replaced_or_requeued(orchestrator, clock):
    orchestrator.deploy("web", pod("template"), 3)
    orchestrator.step()
    orchestrator.protect("web", "web", min_available=2)
    assert orchestrator.evict("web-0")
    assert not orchestrator.evict("web-1")
    orchestrator.step()
    assert "web-3" in running(orchestrator)  # replaced immediately
    advance(orchestrator, clock, 30)
    assert running(orchestrator) == ["web-1", "web-2", "web-3"]
    assert orchestrator.evict("web-1")
    refused = [event for event in orchestrator.get_healing_events() if not event.success]
    assert [(event.pod_id, event.action_taken) for event in refused] == [("web-1", "refuse")]
    orchestrator.schedule_pod(pod("bare"))
    assert orchestrator.evict("bare", "test")
    advance(orchestrator, clock, 30)
    assert orchestrator.get_pod_status("bare").phase is PodPhase.RUNNING  # requeued and scheduled again


@pytest.mark.long
def test_drain_waits_for_budget_and_completes(orchestrator, clock):
    orchestrator.deploy("web", pod("template"), 3)
    orchestrator.step()
    orchestrator.protect("web", "web", max_unavailable=1)
    host = orchestrator.get_pod_status("web-0").node_id
    orchestrator.drain(host)
    orchestrator.step()
    assert orchestrator.get_node_status(host).state is NodeState.CORDONED
    advance(orchestrator, clock, 120)
    assert orchestrator.get_node_status(host).pods == []
    assert len(running(orchestrator)) == 3
    orchestrator.uncordon(host)
    assert orchestrator.get_node_status(host).state is NodeState.READY
    assert {"node_drain", "pod_evict", "node_drained"} <= {e.event_type for e in orchestrator.get_healing_events()}


def test_custom_controller_runs_on_the_calendar(orchestrator, clock):
    class Counter:
        name, rank = "counter", 75

        def __init__(self):
            self.seen = []

        def next_ns(self, now_ns):
            return None if len(self.seen) == 2 else now_ns

        def run_once(self, now_ns):
            self.seen.append(now_ns)

    counter = Counter()
    orchestrator.add_controller(counter)
    orchestrator.step()
    assert counter.seen == [clock.now()] * 2
    with pytest.raises(StateConflict, match="two controllers are named 'counter'"):
        orchestrator.add_controller(Counter())


class Broken:
    """Both a health source that has lost its connection and a controller that is always due and raises."""

    name, rank = "broken", 0

    def failed_pods(self, running, now_ns):
        raise ConnectionError("the monitoring is away")

    heard_from = failed_pods

    def next_ns(self, now_ns):
        return now_ns

    def run_once(self, now_ns):
        raise KeyError("a mistake")


class BrokenSchedule(Broken):
    """A controller whose `next_ns` raises."""

    name = "lost"

    def next_ns(self, now_ns):
        raise IndexError("no time is known")


@pytest.mark.long
def test_failing_controller_does_not_block_others(clock, caplog):
    with KubernetesOrchestrator(clock=clock, health=Broken()) as orchestrator:
        orchestrator.add_controller(Broken())
        orchestrator.add_controller(BrokenSchedule())
        orchestrator.pods.save_pod(pod("late"))
        # A manual step raises the first failure after every controller has run.
        with pytest.raises(KeyError, match="a mistake"):
            orchestrator.step()
        assert orchestrator.get_pod_status("late").phase is PodPhase.RUNNING
        # In the background, a failed controller is retried after 5 s.
        orchestrator.pods.save_pod(pod("later"))
        logged = []
        for seconds in (0, 4, 1):
            clock.advance(seconds)
            caplog.clear()
            assert orchestrator._services.control.run_due() == pytest.approx(5 if seconds != 4 else 1)
            logged.append([record.args[0] for record in caplog.records])
        assert logged == [[], [], ["broken", "lost", "pod-check", "node-check"]]
        assert orchestrator.get_pod_status("later").phase is PodPhase.RUNNING


def test_manual_step_raises_despite_concurrent_background_run(orchestrator):
    threads = []

    class Slow(Broken):
        def run_once(self, now_ns):
            threads.append(threading.Thread(target=orchestrator._services.control.run_due))
            threads[-1].start()
            threads[-1].join(0.05)
            raise KeyError("a mistake")

    orchestrator.add_controller(Slow())
    with pytest.raises(KeyError, match="a mistake"):
        orchestrator.step()
    for thread in threads:
        thread.join()


def test_invalid_workload_calls_raise(orchestrator):
    orchestrator.deploy("web", pod("template"), 1)
    for act, message in (
        (lambda: orchestrator.deploy("web", pod("t"), 1), "two workloads are named 'web'"),
        (lambda: orchestrator.deploy("x", pod("t"), -1), "replicas=-1; expected an integer"),
        (lambda: orchestrator.scale("wep", 1), "unknown workload 'wep'; did you mean 'web'"),
        (lambda: orchestrator.autoscale("wep", HPA), "unknown workload 'wep'"),
        (lambda: orchestrator.autoscaler_conditions("web"), "unknown autoscaled deployment 'web'"),
        (
            lambda: orchestrator.configure_autoscaling(AutoScalingConfig("a", "web", "default", 5, 2)),
            "autoscaling 'a': min_replicas=5 is above max_replicas=2",
        ),
        (lambda: orchestrator.protect("b", "web"), "expected exactly one of min_available and max_unavailable"),
        (lambda: orchestrator.protect("b", "web", min_available="8x%"), "8x%"),
        (lambda: orchestrator.evict("web-9"), "unknown pod 'web-9'"),
        (lambda: orchestrator.drain("node-9"), "unknown node 'node-9'; did you mean 'node-"),
        (lambda: orchestrator.metrics.report_metric("q", float("nan")), "metric 'q': nan; expected a finite number"),
    ):
        with pytest.raises(InputError, match=message):
            act()
    with (
        KubernetesOrchestrator(pods=PlainPods(), nodes=PlainNodes(), background=False) as plain,
        pytest.raises(InputError, match="repositories that share one state"),
    ):
        plain.deploy("web", pod("t"))
    assert issubclass(UnknownName, InputError)


# -- one thread ------------------------------------------------------------------------------


def test_single_control_thread_wakes_when_work_is_due(monkeypatch):
    monkeypatch.setattr(facade, "INTERVAL_S", 3600)  # so that only a call can wake the thread in time
    with KubernetesOrchestrator() as orchestrator:
        orchestrator.deploy("web", pod("template"), 2)
        orchestrator.autoscale("web", HPA)
        deadline = time.monotonic() + 20
        while len(orchestrator.pods.list_pods()) < 2 and time.monotonic() < deadline:
            time.sleep(0.01)
        assert len(orchestrator.pods.list_pods()) == 2
        assert [t.name for t in threading.enumerate() if t.name.startswith("k8slab-")] == ["k8slab-control"]
    assert not [t for t in threading.enumerate() if t.name.startswith("k8slab-")]
    orchestrator.scale("web", 1)  # still usable after closing
    orchestrator.step()
    assert len(orchestrator.pods.list_pods()) == 1


def test_added_controller_wakes_the_control_thread(monkeypatch):
    monkeypatch.setattr(facade, "INTERVAL_S", 3600)
    has_run = threading.Event()

    class Once:
        name, rank = "once", 75

        def next_ns(self, now_ns):
            return None if has_run.is_set() else now_ns

        def run_once(self, now_ns):
            has_run.set()

    with KubernetesOrchestrator() as orchestrator:
        orchestrator.add_controller(Once())
        assert has_run.wait(20)


@pytest.mark.long
def test_concurrent_calls_keep_accounting_consistent(monkeypatch):
    monkeypatch.setattr(facade, "INTERVAL_S", 0.02)
    raised = []
    with KubernetesOrchestrator() as orchestrator:
        orchestrator.deploy("web", pod("template", cpu_request=0.1), 6)
        orchestrator.autoscale("web", HorizontalPodAutoscaler(8, 2))
        orchestrator.protect("web", "web", max_unavailable="50%")

        def use(number):
            try:
                for count in range(12):
                    orchestrator.schedule_pod(pod(f"p{number}-{count}", cpu_request=0.1))
                    orchestrator.scale("web", 4 + (number + count) % 4)
                    for one in running(orchestrator)[:2]:
                        orchestrator.metrics.report_usage(one, 0.1, 10)
                    if count % 4 == 0:
                        for one in running(orchestrator)[:1]:
                            with contextlib.suppress(UnknownName):  # removed in the meantime
                                orchestrator.evict(one)
                    if number == 0 and count == 6:
                        orchestrator.drain("node-1")
            except Exception as error:
                raised.append(error)

        threads = [threading.Thread(target=use, args=(number,)) for number in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(60)
        assert not raised
    orchestrator.step()
    orchestrator.pods.state.check()
    assert_accounts_balance(orchestrator.pods, orchestrator.nodes)


@pytest.mark.long
def test_idle_cpu_usage_is_below_one_percent():
    """Measure the control thread's CPU time over 11 s (two check periods) with 100 pods and an autoscaler."""
    spent = []
    with KubernetesOrchestrator() as orchestrator:
        orchestrator.deploy("web", pod("template", cpu_request=0.1), 10)
        orchestrator.autoscale("web", HPA)
        for number in range(90):
            orchestrator.schedule_pod(pod(f"p{number}", cpu_request=0.1))
        time.sleep(0.5)

        class Meter:
            """Records the control thread's CPU time at each run."""

            name, rank = "meter", 1000

            def __init__(self):
                self.at_ns = orchestrator.clock.now()

            def next_ns(self, now_ns):
                return self.at_ns

            def run_once(self, now_ns):
                spent.append((time.thread_time(), now_ns))
                self.at_ns = now_ns + 11 * 10**9

        orchestrator.add_controller(Meter())
        deadline = time.monotonic() + 30
        while len(spent) < 2 and time.monotonic() < deadline:
            time.sleep(0.2)
    (cpu, began), (after, ended) = spent[:2]
    assert (after - cpu) / ((ended - began) / 1e9) < 0.01

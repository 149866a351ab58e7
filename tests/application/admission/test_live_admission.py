"""Live admission: quotas, limit ranges and priority classes apply to every way of creating a pod."""

from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from k8slab import AutoScalingConfig, KubernetesOrchestrator, PodPhase, Workload
from k8slab.domain.models import ScalingDirection
from k8slab.errors import AdmissionRefused, InputError
from k8slab.infrastructure import InMemoryNodeRepository, InMemoryPodRepository, VirtualClock
from k8slab.simulation import LimitRange, Namespace, Quota
from k8slab.state import ClusterState
from tests.support.orchestrator.clusters import deployment
from tests.support.orchestrator.orchestrators import Trio
from tests.support.orchestrator.repositories import PlainNodes, PlainPods, assert_accounts_balance, pod
from tests.support.strategies import examples

CPU_3 = Namespace(quotas=[Quota(hard={"requests.cpu": "3", "pods": 10})])


@pytest.fixture
def clock():
    return VirtualClock(1_700_000_000 * 10**9)


def make_orchestrator(clock, *namespaces, **options):
    return KubernetesOrchestrator(clock=clock, namespaces=namespaces, **options)


def advance(orchestrator, clock, seconds=5):
    for _ in range(seconds // 5):
        clock.advance(5)
        orchestrator.step()


def used(orchestrator, namespace="default"):
    return {name: float(amount) for name, amount in orchestrator.quotas(namespace)[0].used.items()}


def test_quota_rejection_reports_usage_and_limit(clock):
    orchestrator = make_orchestrator(clock, CPU_3)
    for number in range(2):
        assert orchestrator.schedule_pod(pod(f"p{number}", cpu_request=1.25))
    late = pod("late", cpu_request=1.25)
    message = (
        r"pod 'late' was rejected by namespace 'default': exceeded quota 'quota': requests.cpu "
        r"\(requests.cpu: requested 1.25, used 2.5 of 3\)"
    )
    with pytest.raises(AdmissionRefused, match=message):
        orchestrator.schedule_pod(late)
    with pytest.raises(AdmissionRefused, match=message):
        orchestrator.pods.save_pod(late)
    assert orchestrator.get_pod_status("late") is None
    assert (late.node_id, late.phase) == ("", PodPhase.PENDING)
    assert [row["event"] for row in orchestrator.controller_rows("events")] == ["FailedCreate"] * 2
    assert orchestrator.schedule_pod(pod("small", cpu_request=0.5))
    assert orchestrator.schedule_pod(pod("elsewhere", cpu_request=5.0, namespace="other"))
    assert used(orchestrator) == {"requests.cpu": 3, "pods": 3}
    # Finished and deleted pods release their quota.
    orchestrator.pods.update_pod_phase("p0", PodPhase.SUCCEEDED)
    assert orchestrator.pods.delete_pod("small")
    assert used(orchestrator) == {"requests.cpu": 1.25, "pods": 1}
    assert orchestrator.schedule_pod(late)
    assert_accounts_balance(orchestrator.pods, orchestrator.nodes)


def test_deployment_creates_remaining_pods_when_quota_is_released(clock):
    orchestrator = make_orchestrator(clock, CPU_3)
    orchestrator.deploy("web", pod("template", cpu_request=1.0), 5)
    advance(orchestrator, clock)
    names = [one.pod_id for one in orchestrator.pods.list_pods()]
    assert names == ["web-0", "web-1", "web-2"]
    details = [row["detail"] for row in orchestrator.controller_rows("events") if row["event"] == "FailedCreate"]
    assert details == ["web: exceeded quota 'quota': requests.cpu"]
    orchestrator.pods.delete_pod("web-1")
    advance(orchestrator, clock)
    assert [one.pod_id for one in orchestrator.pods.list_pods()] == ["web-0", "web-2", "web-3"]


def test_rejected_scale_up_emits_event_and_does_not_raise(clock):
    orchestrator = make_orchestrator(clock, CPU_3)
    for number in range(3):
        assert orchestrator.schedule_pod(pod(f"web-{number}", cpu_request=1.0))
    config = AutoScalingConfig("c", "web", "default", min_replicas=1, max_replicas=9)
    before = config.last_scale_time
    orchestrator.configure_autoscaling(config)
    orchestrator.autoscaler.scale_deployment(config, ScalingDirection.UP)
    assert len(orchestrator.pods.list_pods()) == 3
    assert config.last_scale_time == before
    assert orchestrator.controller_rows("events")[-1]["event"] == "FailedCreate"


def test_limit_ranges_apply_defaults_and_reject_violations(clock):
    limits = [LimitRange(default_request={"cpu": "250m"}, max={"memory": "2Gi"}, default={"memory": "1Gi"})]
    orchestrator = make_orchestrator(clock, Namespace(name="team", limits=limits))
    plain = pod("plain", namespace="team", cpu_request=0.0)
    assert orchestrator.schedule_pod(plain)
    assert plain.cpu_request == 0.25
    assert plain.node_id
    assert orchestrator.get_node_status(plain.node_id).cpu_used == 0.25
    with pytest.raises(AdmissionRefused, match=r"pod 'fat' was rejected by namespace 'team': .*memory"):
        orchestrator.schedule_pod(pod("fat", namespace="team", memory_request=3000.0))
    saved = pod("saved", namespace="team", cpu_request=0.0)
    orchestrator.pods.save_pod(saved)
    assert orchestrator.get_pod_status("saved").cpu_request == 0.25


def test_quotas_and_limit_ranges_apply_to_limits(clock):
    of_limits = Namespace(quotas=[Quota(hard={"limits.cpu": 5})], limits=[LimitRange(max={"cpu": 2})])
    with make_orchestrator(clock, of_limits) as orchestrator:
        assert orchestrator.schedule_pod(pod("a", cpu_limit=1.0))
        with pytest.raises(AdmissionRefused, match="a limit of 8 cpu; the maximum is 2"):
            orchestrator.schedule_pod(pod("b", cpu_limit=8.0))
        orchestrator.deploy("web", pod("web", cpu_limit=1.5), 4)
        advance(orchestrator, clock, 10)
        assert used(orchestrator) == {"limits.cpu": 4}
        orchestrator.pods.save_pod(replace(orchestrator.get_pod_status("a"), cpu_limit=2.0))
        assert used(orchestrator) == {"limits.cpu": 5}
        with pytest.raises(AdmissionRefused, match="exceeded quota"):
            orchestrator.schedule_pod(pod("c", cpu_limit=0.1))


def test_priority_class_quota_counts_only_that_class(clock):
    urgent = Quota(name="urgent", hard={"pods": 1}, priority_classes=["urgent"])
    orchestrator = make_orchestrator(clock, Namespace(quotas=[urgent]), priority_classes={"urgent": 1000})
    assert orchestrator.schedule_pod(pod("a", priority=1000))
    assert orchestrator.schedule_pod(pod("b", priority=0))
    with pytest.raises(AdmissionRefused, match=r"exceeded quota 'urgent': pods .*used 1 of 1"):
        orchestrator.schedule_pod(pod("c", priority=1000))


def test_updated_pod_is_admitted_again(clock):
    orchestrator = make_orchestrator(clock, CPU_3, Namespace(name="small", quotas=[Quota(hard={"pods": 0})]))
    grows = pod("grows", cpu_request=1.0)
    assert orchestrator.schedule_pod(grows)
    grows.cpu_request = 2.5
    orchestrator.pods.save_pod(grows)
    assert used(orchestrator) == {"requests.cpu": 2.5, "pods": 1}
    grows.cpu_request = 3.5
    with pytest.raises(AdmissionRefused, match=r"requested 1, used 2\.5 of 3"):
        orchestrator.pods.save_pod(grows)
    assert orchestrator.get_pod_status("grows").cpu_request == 2.5
    grows.cpu_request, grows.namespace = 0.5, "small"
    with pytest.raises(AdmissionRefused, match="namespace 'small': exceeded quota 'quota': pods"):
        orchestrator.pods.save_pod(grows)
    grows.namespace = "free"
    orchestrator.pods.save_pod(grows)
    assert used(orchestrator) == {"requests.cpu": 0, "pods": 0}


def test_existing_pods_are_charged_even_above_quota(clock):
    state = ClusterState(clock=clock)
    pods, nodes = InMemoryPodRepository(state), InMemoryNodeRepository(state)
    for number in range(4):
        pods.save_pod(pod(f"old-{number}", cpu_request=1.0))
    orchestrator = make_orchestrator(clock, CPU_3, pods=pods, nodes=nodes)
    assert used(orchestrator) == {"requests.cpu": 4, "pods": 4}
    advance(orchestrator, clock)
    assert {one.phase for one in orchestrator.pods.list_pods()} == {PodPhase.RUNNING}
    with pytest.raises(AdmissionRefused):
        orchestrator.schedule_pod(pod("new", cpu_request=0.1))
    with pytest.raises(AdmissionRefused, match=r"must specify requests\.cpu"):
        orchestrator.schedule_pod(pod("unsaid", cpu_request=0.0))


def test_invalid_admission_arguments_raise(clock):
    with pytest.raises(InputError, match="two namespaces are named 'default'"):
        make_orchestrator(clock, CPU_3, CPU_3)
    with pytest.raises(InputError, match=r"priority class 'high': value=1\.5; expected an integer"):
        make_orchestrator(clock, CPU_3, priority_classes={"high": 1.5})
    with pytest.raises(InputError, match="class 'x': value=1099511627776; expected an integer from -2147483648"):
        make_orchestrator(clock, priority_classes={"x": 2**40})
    with pytest.raises(InputError, match="namespaces require pods stored in a state"):
        make_orchestrator(clock, CPU_3, pods=PlainPods(), nodes=PlainNodes())
    with pytest.raises(InputError, match="no quotas"):
        KubernetesOrchestrator(clock=clock).quotas("default")


@pytest.mark.long
def test_new_leader_charges_existing_pods():
    class Ruled(Trio):
        def start(self, name):
            self.members[name] = KubernetesOrchestrator(
                name,
                peers=("a", "b", "c"),
                network=self.network,
                clock=self.clock,
                health=self.health,
                store=self.stores[name],
                namespaces=[CPU_3],
            )

    trio = Ruled()
    for number in range(2):
        assert trio.ask(lambda leader, number=number: leader.schedule_pod(pod(f"p{number}", cpu_request=1.25)))
    with pytest.raises(AdmissionRefused):
        trio.ask(lambda leader: leader.schedule_pod(pod("late", cpu_request=1.25)))
    trio.kill(trio.leader().consensus.member_id)
    trio.run(20)
    assert used(trio.leader()) == {"requests.cpu": 2.5, "pods": 2}
    with pytest.raises(AdmissionRefused):
        trio.ask(lambda leader: leader.schedule_pod(pod("late", cpu_request=1.25)))


def test_updating_finished_pod_charges_nothing():
    orchestrator = KubernetesOrchestrator(clock=VirtualClock(0), namespaces=[CPU_3])
    orchestrator.schedule_pod(pod("p", cpu_request=1.0))
    orchestrator.pods.update_pod_phase("p", PodPhase.SUCCEEDED)
    ended = orchestrator.get_pod_status("p")
    ended.cpu_request = 8.0
    orchestrator.pods.save_pod(ended)
    assert used(orchestrator) == {"requests.cpu": 0, "pods": 0}


steps = st.lists(
    st.tuples(st.sampled_from(["schedule", "save", "delete", "end", "grow"]), st.integers(0, 4), st.integers(0, 8)),
    max_size=25,
)


@pytest.mark.long
@settings(max_examples=examples(40), deadline=None)
@given(steps)
def test_quota_usage_equals_active_requests_and_stays_within_limit(history):
    orchestrator = KubernetesOrchestrator(clock=VirtualClock(0), namespaces=[CPU_3])
    for verb, number, quarters in history:
        name, held = f"p{number}", orchestrator.get_pod_status(f"p{number}")
        try:
            if verb == "delete":
                orchestrator.pods.delete_pod(name)
            elif verb == "end" and held is not None and held.phase is PodPhase.RUNNING:
                orchestrator.pods.update_pod_phase(name, PodPhase.SUCCEEDED)
            elif verb == "grow" and held is not None:
                held.cpu_request = quarters / 4
                orchestrator.pods.save_pod(held)
            elif verb in ("schedule", "save") and held is None:
                one = pod(name, cpu_request=quarters / 4)
                orchestrator.schedule_pod(one) if verb == "schedule" else orchestrator.pods.save_pod(one)
        except AdmissionRefused:
            pass
        active = [one for one in orchestrator.pods.list_pods() if one.phase is not PodPhase.SUCCEEDED]
        assert used(orchestrator) == {"requests.cpu": sum(one.cpu_request for one in active), "pods": len(active)}
        assert used(orchestrator)["requests.cpu"] <= 3


@pytest.mark.parametrize("way", ["pod", "saved again", "workload", "deployment", "manifest"])
@pytest.mark.parametrize(
    "limit_range", [{"default": {"cpu": 2, "memory": "1Gi"}}, {"max": {"cpu": 2, "memory": "1Gi"}}]
)
def test_pod_has_the_default_limits_that_its_quota_is_charged(clock, way, limit_range):
    quota = Quota(hard={"limits.cpu": 8, "limits.memory": "8Gi"})
    service = make_orchestrator(clock, Namespace(quotas=[quota], limits=[LimitRange(**limit_range)]))
    unlimited = replace(pod("web"), cpu_limit=0, memory_limit=0)
    if way == "workload":
        service.schedule_workload(
            Workload.from_frame({"pod": ["web"], "cpu": 1, "memory": "64Mi", "namespace": "default"})
        )
    elif way == "deployment":
        service.deploy("web", unlimited)
    elif way == "manifest":
        service.apply(deployment("web"))
    else:
        service.schedule_pod(replace(unlimited))
    if way == "saved again":
        service.pods.save_pod(unlimited)
    service.step()
    assert [(one.cpu_limit, one.memory_limit) for one in service.pods.list_pods()] == [(2, 1024)]
    assert used(service) == {"limits.cpu": 2, "limits.memory": 2**30}

"""In-place resizes by custom controllers, and all that depends on the size of a pod."""

import dataclasses

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError
from tests.support.simulation.pod_actions import after_a_minute, details, nodes, pods, stays, values

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

SIZE = {"cpu": 1, "memory": "1Gi"}
WEB = sim.Deployment("web", SIZE, replicas=2)


@k8slab.batch_policy
def first_feasible(nodes, pods, feasible):
    return [row.argmax() if row.any() else -1 for row in feasible]


def requests(steps):
    return [pod.cpu_request_milli for pod in steps.view.pods()]


@pytest.mark.mostly_long
@pytest.mark.parametrize("policy", ["first-fit", "kube-default", first_feasible])
@pytest.mark.parametrize("shrunk", "xy")
def test_pending_pod_starts_when_it_or_another_has_shrunk(policy, shrunk):
    steps = after_a_minute(pods("xy", cpu=3, submit_s=[0, 1]), nodes("a"), policy=policy)
    assert steps.actions.resize(shrunk, {"cpu": 1})
    assert stays(steps.finish())[1] == ("y", "a", 60)


def test_future_pods_get_the_size_and_keep_the_demand():
    steps = after_a_minute(WEB)
    demand = steps.view.pod("web-0").cpu_usage_milli
    steps.actions.resize("web", {"cpu": 2}, {"cpu": 3})
    steps.actions.scale("web", 3)
    found = [(pod.cpu_request_milli, pod.cpu_limit_milli, pod.cpu_usage_milli) for pod in steps.advance(60).view.pods()]
    assert found == [(2000, 3000, demand)] * 3


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("change", "cpu_milli"),
    [({"requests": {"cpu": 2}}, 2000), ({"requests": {"cpu": 1}}, 1000), ({"restart": True}, 500)],
)
def test_later_rollout_wins_in_the_requests_that_it_names(change, cpu_milli):
    steps = after_a_minute(WEB, updates=[sim.WorkloadUpdate("web", at="5m", **change)])
    steps.actions.resize("web", {"cpu": "500m", "memory": "2Gi"}, {"cpu": "500m"})
    assert requests(steps.advance("10m")) == [cpu_milli] * 2
    assert {pod.memory_request_bytes for pod in steps.view.pods()} == {2**31}
    assert steps.actions.resize("web", {"memory": "1Gi"})


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("kind", "change"),
    [(sim.Deployment, {"startup": "1d"}), (sim.Deployment, {"paused": True}), (sim.StatefulSet, {"partition": 1})],
)
def test_every_revision_of_a_rollout_keeps_the_size(kind, change):
    update = sim.WorkloadUpdate("web", at=1, requests={"cpu": "500m"}, **change)
    steps = after_a_minute(kind("web", SIZE, replicas=2), nodes(cpu=16), updates=[update])
    demand = steps.view.pod("web-0").cpu_usage_milli
    assert steps.actions.resize("web", {"cpu": 2}, {"cpu": 3})
    steps.actions.evict("web-0")
    found = steps.advance("2m").view.pods()
    assert {(pod.cpu_request_milli, pod.cpu_limit_milli) for pod in found} == {(2000, 3000)}
    assert found[-1].cpu_usage_milli == demand


@pytest.mark.long
def test_undo_restores_only_the_requests_that_the_rollout_changed():
    updates = [sim.WorkloadUpdate("web", at=1, requests={"cpu": 2}), sim.WorkloadUpdate("web", at="5m", undo=True)]
    steps = after_a_minute(WEB, updates=updates)
    assert steps.actions.resize("web", {"cpu": "500m", "memory": "2Gi"})
    found = steps.advance("10m").view.pods()
    assert [(pod.cpu_request_milli, pod.memory_request_bytes) for pod in found] == [(1000, 2**31)] * 2


@pytest.mark.mostly_long
@pytest.mark.parametrize("is_terminating", [False, True])
@pytest.mark.parametrize("kind", [sim.Deployment, sim.StatefulSet])
@pytest.mark.parametrize(("quota", "size"), [(2, 1000), (4, 1000), (6, 3000)])
def test_quota_accepts_or_rejects_the_resize_of_a_workload_as_a_whole(quota, size, kind, is_terminating):
    rules = sim.Namespace(quotas=[sim.Quota(hard={"requests.cpu": quota})])
    steps = after_a_minute(kind("web", SIZE, replicas=2), nodes(cpu=16), namespaces=[rules])
    if is_terminating:
        steps.actions.evict("web-1")
    assert steps.actions.resize("web", {"cpu": 3}) == (size == 3000)
    steps.advance(60).actions.evict("web-0")
    assert requests(steps.advance("15m")) == [size] * 2


@pytest.mark.long
def test_resize_of_a_pod_that_will_not_run_again_returns_false():
    steps = after_a_minute([WEB, pods(duration_s=10)])
    steps.actions.evict("web-0")
    assert not steps.actions.resize("web-0", {"cpu": 2})
    assert not steps.actions.resize("x", {"cpu": 2})
    run = steps.finish()
    assert values(run, "resizes_unapplied") == [2]
    assert details(run, "ResizeDeferred") + details(run, "ResizeRejected") == ["it is terminating", "it has ended"]


def test_event_has_the_values_that_changed():
    steps = after_a_minute([sim.Deployment("web", SIZE, limits={"cpu": 1}), sim.Deployment("idle", SIZE, replicas=0)])
    for _ in range(2):
        assert steps.actions.resize("web", limits={"cpu": "3217m"})
        assert steps.actions.resize("idle", {"cpu": 1, "memory": "512Mi"}, {"memory": "1Gi"})
    assert details(steps.finish(), "Resize") == [
        "cpu limit from 1000m to 3217m",
        "idle: memory request from 1Gi to 512Mi, memory limit from none to 1Gi",
    ]


def test_resize_waits_for_reserved_room():
    steps = after_a_minute(pods("xy", cpu=[3, 2]), nodes("ab", cpu=[4, 6]))
    steps.actions.move("x", "b")
    assert steps.actions.resize("y", {"cpu": 3})
    assert not steps.actions.resize("y", {"cpu": 4})
    steps.actions.cordon("b")  # The move fails, which frees the room.
    assert requests(steps.advance(29)) == [3000, 3000]
    assert requests(steps.advance(1)) == [3000, 4000]


@pytest.mark.mostly_long
@pytest.mark.parametrize(("second", "winner"), [({"limits": SIZE}, "v"), ({"priority": 1}, "v"), ({}, "u")])
def test_deferred_resizes_go_by_priority_then_qos_then_age(second, winner):
    parts = [sim.Deployment("u", SIZE), sim.Deployment("v", SIZE, **second), pods(cpu=2, duration_s=100)]
    steps = after_a_minute(parts, nodes("a"))
    for name in "uv":
        assert not steps.actions.resize(name, {"cpu": 3}, {"cpu": 3})
    assert [pod.workload for pod in steps.advance(60).view.pods() if pod.resize is None] == [winner]


def test_each_size_that_a_pod_never_got_counts_once():
    steps = after_a_minute(pods("xyz", duration_s=[5000, 5000, 100]), nodes("a"))
    for cores in 5, 5, 3:  # The first size is replaced, and the second is applied when z has ended.
        assert not steps.actions.resize("x", {"cpu": cores})
    for _ in range(3):
        assert not steps.actions.resize("y", {"cpu": 4})
    assert requests(steps.advance(60)) == [3000, 1000]
    run = steps.finish()
    assert values(run, "resizes_unapplied") == [2]
    assert "2 pod resizes never took effect." in run.text


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    "rules", [{"quotas": [sim.Quota(hard={"requests.cpu": 2})]}, {"limits": [sim.LimitRange(max={"cpu": 2})]}]
)
def test_admission_rejects_a_resize(rules):
    steps = after_a_minute(sim.Deployment("web", SIZE), namespaces=[sim.Namespace(**rules)])
    assert steps.actions.resize("web", {"cpu": 2}, {"cpu": 2})
    for _ in range(2):
        assert not steps.actions.resize("web", {"cpu": 3}, {"cpu": 3})
    assert requests(steps) == [2000]
    text = steps.finish().explain("web").text
    assert "1 resize of its pods never took effect" in text
    assert text.count("ResizeRejected") == 1


@pytest.mark.long
@pytest.mark.parametrize("settings", [{"usage": "workloads"}, {"faults": [sim.OomKills()]}])
def test_memory_limit_below_the_usage_kills(settings):
    steps = after_a_minute(WEB, **settings)
    for pod, memory in ("web-0", "200Mi"), ("web-1", "900Mi"):
        assert steps.actions.resize(pod, {"memory": memory}, {"memory": memory})
    assert [pod.oom_kills > 0 for pod in steps.advance("10m").view.pods()] == [True, False]


def test_invalid_resizes_are_errors_and_change_nothing():
    parts = [sim.Deployment("web", SIZE, limits=SIZE), sim.Deployment("api", SIZE)]
    steps = after_a_minute(parts, autoscalers=[sim.VerticalAutoscaler("api", "off")])
    for name, size, message in (
        ("web", {"cpu": 2}, "above the limit"),
        ("web", {"gpu": 1}, "CPU or memory"),
        ("web", {"cpu": 0}, "above 0"),
        ("web", None, "requests or limits"),
        ("wbe", SIZE, "workload or pod"),
        ("api", SIZE, "VerticalAutoscaler"),
    ):
        with pytest.raises(InputError, match=message):
            steps.actions.resize(name, size)
    assert requests(steps) == [1000, 1000]


@pytest.mark.long
@pytest.mark.parametrize(("capacity", "demand"), [(None, [3, 6]), (1, [3])])
def test_elasticity_follows_a_resize_unless_the_capacity_is_given(capacity, demand):
    web = sim.Deployment("web", SIZE, replicas=4, load=sim.Load(cpu=3))
    steps = after_a_minute(web, reporters=[k8slab.Elasticity("web", cpu_per_replica=capacity)])
    steps.actions.resize("web", {"cpu": "500m"})
    assert steps.finish().frames["elasticity"]["demand"].tolist() == demand


@pytest.mark.long
def test_lost_work_and_shares_count_each_size_for_its_time():
    steps = after_a_minute(pods(duration_s=500))
    steps.actions.resize("x", {"cpu": 3})
    steps.actions.evict("x")
    frames = steps.finish().frames
    assert frames.jobs["lost_cpu_s"].item() == pytest.approx(60 * 1 + 30 * 3)
    assert frames.job_outcomes.tenant_usage(np.array([0, 120 * 10**9]))[0, 0, 0] == pytest.approx(2000)


def test_snapshots_of_earlier_releases_get_the_defaults_of_new_fields():
    view = after_a_minute(WEB).view
    for status, released in (view.pod("web-0"), 14), (view.node("a"), 8):
        stored = dataclasses.astuple(status)[:released]
        restored = object.__new__(type(status))
        restored.__setstate__(stored)
        assert restored == type(status)(*stored)


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("sizes", "expected"),
    [
        ([4], [4000]),
        ([4, 3], [3000, 1000]),
        ([4, 1], [1000] * 3),  # The resize is withdrawn.
        ([4, 5], [1000] * 3),  # An infeasible resize is not charged.
    ],
)
def test_quota_charges_a_deferred_resize(sizes, expected):
    rules = sim.Namespace(name="team", quotas=[sim.Quota(hard={"requests.cpu": 4})])
    parts = [pods(cpu=3, duration_s=200), sim.Deployment("web", SIZE, namespace="team")]
    steps = after_a_minute(parts, nodes("ab"), policy="first-fit", namespaces=[rules])
    assert not steps.actions.resize("web-0", {"cpu": sizes[0]})
    steps.actions.scale("web", 3)
    assert len(steps.advance(10).view.pods()) == 2
    for cores in sizes[1:]:
        steps.actions.resize("web-0", {"cpu": cores})
    assert requests(steps.advance("5m")) == expected

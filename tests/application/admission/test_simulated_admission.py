"""Simulated admission: quotas are charged, released and never exceeded."""

from fractions import Fraction

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import k8slab
from k8slab.errors import InputError
from k8slab.simulation import (
    DaemonSet,
    Deployment,
    Exponential,
    Job,
    LimitRange,
    Namespace,
    PodStream,
    Poisson,
    Quota,
)
from k8slab.simulation.health.node_failures import ListedFailures
from k8slab.simulation.pod_autoscaling.horizontal import HorizontalAutoscaler
from k8slab.simulation.workloads.usage import Load
from tests.support.simulation.calendars import controller_named
from tests.support.strategies import at_least

CLUSTER = k8slab.Cluster.synthetic(nodes=6, seed=0)
ONE = {"cpu": "1", "memory": "1Gi"}


def simulated(parts, *namespaces, until="1h", **options):
    run = k8slab.Simulation(CLUSTER, parts, namespaces=namespaces, **options).run(until)
    run._world.state.check()
    return run


def rejections(run):
    events = run.frames.events
    return events[events["event"] == "FailedCreate"]["detail"].tolist()


def peak_requested(run, resource):
    """Return the peak total request of the pods that had arrived and not ended."""
    pods = run.frames.pods
    amount = np.ones(len(pods)) if resource == "pods" else pods[resource].to_numpy(float)
    end = np.where(pods["ended_s"].isna(), np.inf, pods["ended_s"])
    times = np.concatenate([pods["arrived_s"], end])
    change = np.concatenate([amount, -amount])
    order = np.lexsort((change, times))
    return np.cumsum(change[order]).max()


def test_deployment_stops_at_quota_and_reports_once():
    quota = Namespace(quotas=[Quota(hard={"requests.cpu": "5", "pods": 8})])
    run = simulated(Deployment("web", ONE, replicas=9), quota)
    assert len(run.frames.pods) == 5
    assert rejections(run) == ["web: exceeded quota 'quota': requests.cpu"]
    used = controller_named(run._world, "admission").quotas("default")[0].used
    assert dict(used) == {"requests.cpu": Fraction(5), "pods": 5}


def test_released_quota_is_reused_immediately():
    quota = Namespace(quotas=[Quota(hard={"pods": 3})])
    jobs = Job("crunch", ONE, completions=6, parallelism=6, durations="10m")
    run = simulated(jobs, quota)
    pods = run.frames.pods
    assert pods["arrived_s"].tolist() == [0.0] * 3 + [600.0] * 3
    assert (pods["outcome"] == "succeeded").all()
    assert peak_requested(run, "pods") == 3


def test_rejected_workload_retries_after_another_reader_sees_released_quota():
    parts = [Deployment("first", ONE, replicas=3), Deployment("late", ONE, replicas=1)]
    world = simulated(parts, Namespace(quotas=[Quota(hard={"pods": 3})]))._world
    world.workloads.scale(0, 2)
    world.workloads.terminate_surplus = None
    world.workloads.run_once(world.clock.now())
    assert controller_named(world, "admission").quotas("default")[0].used == {"pods": 2}
    world.calendar.run_until(world.clock.now() + 1000 * 10**9)
    assert len(world.workloads.pods(1)) == 1


@pytest.mark.long
def test_finished_pods_count_toward_object_count_quota():
    job = Job("j", ONE, completions=20, parallelism=2, durations="1m")
    for hard, made in (({"count/pods": 5, "pods": 2}, 5), ({"pods": 2}, 20)):
        assert len(simulated(job, Namespace(quotas=[Quota(hard=hard)])).frames.pods) == made


@pytest.mark.parametrize(("hard", "replaced"), [({"pods": 6}, 737.665), ({"count/pods": 6}, 7200)])
def test_pod_on_lost_node_counts_only_toward_object_count_quota(hard, replaced):
    """The pod is evicted after 5 minutes, has 30 s of grace, and is charged for another 30 s.

    The resync at 600 s frees its quota, and the ReplicaSet controller uses that at its next retry.
    """
    node = {"node": "node-0", "at": "1m", "duration": "119m"}
    parts = Deployment("web", ONE, replicas=6)
    run = simulated(parts, Namespace(quotas=[Quota(hard=hard)]), faults=[ListedFailures(events=[node])], until="3h")
    pods = run.frames.pods
    assert pods["node"].tolist()[:6].count("node-0") == 1
    assert pods["arrived_s"].tolist()[6:] == [replaced]
    (quota,) = controller_named(run._world, "admission").quotas("default")
    assert list(quota.used.values()) == [6]


def test_quota_does_not_apply_to_other_namespaces():
    quota = Namespace(name="team", quotas=[Quota(hard={"pods": 1})])
    parts = [Deployment("a", ONE, replicas=4), Deployment("b", ONE, replicas=4, namespace="team")]
    assert simulated(parts, quota).frames.pods["workload"].value_counts().to_dict() == {"a": 4, "b": 1}


def test_hpa_scale_up_stays_within_quota():
    quota = Namespace(quotas=[Quota(hard={"requests.cpu": "4"})])
    web = Deployment("web", ONE, load=Load("10"))
    run = simulated(web, quota, autoscalers=[HorizontalAutoscaler("web")])
    assert peak_requested(run, "cpu_milli") == 4000
    assert run.frames.scaling["desired"].max() > 4


def test_daemon_sets_respect_quota():
    quota = Namespace(quotas=[Quota(hard={"pods": 4})])
    assert len(simulated(DaemonSet("agent", ONE), quota).frames.pods) == 4


def test_limit_ranges_apply_defaults_and_reject_violations():
    limits = Namespace(
        limits=[LimitRange(default_request={"cpu": "250m"}, max={"memory": "2Gi"}, default={"memory": "2Gi"})]
    )
    parts = [
        Deployment("light", {"memory": "1Gi"}, replicas=2),
        Deployment("heavy", {"cpu": "1", "memory": "3Gi"}, replicas=2),
    ]
    run = simulated(parts, limits)
    pods = run.frames.pods
    assert pods["workload"].tolist() == ["light", "light"]
    assert pods["cpu_milli"].tolist() == [250, 250]
    assert rejections(run) == ["heavy: a request of 3,221,225,472 memory; the maximum is 2,147,483,648"]


def test_daemon_set_skips_nodes_smaller_than_default_request():
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": [4, 0.5], "memory": ["8Gi"] * 2})
    limits = Namespace(limits=[LimitRange(default_request={"cpu": 1})])
    run = k8slab.Simulation(cluster, DaemonSet("agent", {}), namespaces=[limits]).run("10m")
    assert run.frames.pods[["node", "cpu_milli"]].to_numpy().tolist() == [["a", 1000]]


def test_limit_range_derives_missing_defaults():
    rule = LimitRange(min={"cpu": "50m"}, max={"cpu": 8, "memory": "2Gi"}, default={"cpu": 2}).rule()
    assert rule.default == {"cpu": 2, "memory": 2 * 2**30}
    assert rule.default_request == {"cpu": 2, "memory": 2 * 2**30}
    assert LimitRange(min={"cpu": 1}).rule().default_request == {"cpu": 1}
    assert LimitRange(type="Pod", min={"cpu": 1}, max={"cpu": 8}).rule().default == {}
    # A maximum implies a default limit, so pods without a limit are admitted.
    bounds = Namespace(limits=[LimitRange(min={"cpu": "50m"}, max={"cpu": 8})])
    assert len(simulated(Deployment("web", ONE, replicas=3), bounds).frames.pods) == 3


@pytest.mark.long
def test_rejections_appear_in_metrics_and_answer():
    parts = [Deployment("web", ONE, replicas=3), Job("heavy", {"cpu": "9", "memory": "1Gi"})]
    run = simulated(parts, Namespace(quotas=[Quota(hard={"pods": 1})], limits=[LimitRange(max={"cpu": 8})]))
    count = run.metrics["pods_refused"][0]
    assert count == len(rejections(run)) > 0
    assert run.answer().startswith(f"Admission rejected {count} pod creations: ")
    assert "the most frequent of 2 reasons" in run.answer()
    free = simulated(parts[0], Namespace())
    assert free.metrics["pods_refused"] == (0, "count")
    assert "Admission" not in free.answer()


def test_trace_pods_get_defaults_and_respect_quota():
    rules = Namespace(quotas=[Quota(hard={"requests.cpu": "3"})], limits=[LimitRange(default_request={"cpu": "1"})])
    trace = k8slab.Workload.from_frame({"pod": list("abcde"), "cpu": [0, 0, 0, 0, 2], "memory": ["1Gi"] * 5})
    run = simulated(trace, rules)
    assert run.frames.pods["pod"].tolist() == ["a", "b", "c"]
    assert run.frames.pods["cpu_milli"].tolist() == [1000] * 3
    assert rejections(run) == ["exceeded quota 'quota': requests.cpu"] * 2


def test_container_without_quota_tracked_request_is_rejected():
    quota = Namespace(quotas=[Quota(hard={"requests.cpu": "3"})])
    run = simulated(Deployment("web", {"memory": "1Gi"}), quota)
    assert rejections(run) == ["web: failed quota 'quota': must specify requests.cpu for main"]


def test_priority_class_quota_counts_only_that_class():
    quota = Namespace(quotas=[Quota(hard={"pods": 1}, priority_classes=["high"])])
    parts = [Deployment("vip", ONE, replicas=3, priority=100), Deployment("plain", ONE, replicas=3)]
    run = simulated(parts, quota, priority_classes={"high": 100})
    assert run.frames.pods["workload"].value_counts().to_dict() == {"plain": 3, "vip": 1}


def test_system_priority_classes_are_predefined():
    quota = Namespace(quotas=[Quota(hard={"pods": 1}, priority_classes=["system-node-critical"])])
    parts = [Deployment(name, ONE, replicas=3, priority=2_000_000_000 + more) for name, more in (("a", 0), ("b", 1000))]
    assert simulated(parts, quota).frames.pods["workload"].value_counts().to_dict() == {"a": 3, "b": 1}


@pytest.mark.long
@settings(max_examples=at_least(8), deadline=None)
@given(st.integers(1, 12), st.integers(500, 6000), st.integers(0, 5))
def test_quota_is_never_exceeded(pods, cpu_milli, seed):
    quota = Namespace(quotas=[Quota(hard={"pods": pods, "requests.cpu": f"{cpu_milli}m"})])
    shapes = k8slab.Workload.from_frame({"pod": ["a", "b"], "cpu": ["500m", 2], "memory": ["1Gi", "2Gi"]})
    stream = PodStream("batch", shapes, Poisson("30s"), Exponential("5m"))
    run = simulated([stream, Deployment("web", ONE, replicas=2)], quota, until="30m", seed=seed)
    assert peak_requested(run, "pods") <= pods
    assert peak_requested(run, "cpu_milli") <= cpu_milli
    used = controller_named(run._world, "admission").quotas("default")[0].used
    alive = run.frames.pods[run.frames.pods["ended_s"].isna()]
    assert used["pods"] == len(alive)
    assert used["requests.cpu"] * 1000 == alive["cpu_milli"].sum()


@pytest.mark.parametrize(
    ("make", "error", "message"),
    [
        (
            lambda: Namespace(quotas=[Quota(hard={"pods": "many"})]),
            InputError,
            "namespace 'default': quota 'quota', pods",
        ),
        (lambda: Namespace(quotas=[Quota(hard={"pods": -1})]), InputError, "pods: -1 is negative"),
        (lambda: Namespace(quotas=[Quota(hard={}, scopes=["BestEfort"])]), InputError, "did you mean 'BestEffort'"),
        (lambda: Namespace(quotas=[Quota(hard={}), Quota(hard={})]), InputError, "two quotas are named 'quota'"),
        (
            lambda: Namespace(limits=[LimitRange(min={"cpu": 2}, max={"cpu": 1})]),
            InputError,
            "min cpu 2 is above max 1",
        ),
        (
            lambda: Namespace(limits=[LimitRange(default={"cpu": 2}, max={"cpu": "500m"})]),
            InputError,
            "default cpu 2 is above max 0.5",
        ),
        (lambda: Namespace(limits=[LimitRange(min={"cpus": 1})]), InputError, "resource 'cpus'; did you mean 'cpu'"),
        (lambda: Namespace(limits=[LimitRange(type="Pod", default={"cpu": 1})]), InputError, "cannot have defaults"),
        (
            lambda: Namespace(limits=[LimitRange(max_limit_request_ratio={"cpu": "0.5"})]),
            InputError,
            "max_limit_request_ratio of cpu is 0.5; expected 1 or more",
        ),
        (
            lambda: Quota(hard=["pods"]),
            InputError,
            r"quota 'quota': hard: \['pods'\]; expected a mapping such as {'requests.cpu': '10', 'pods': 50}",
        ),
        (lambda: Quota(hard={3: 1}), InputError, "hard: 3=1; expected a string key"),
        (lambda: LimitRange(min=3), InputError, "limit range: min: 3; expected a mapping"),
        (lambda: Namespace(name=None), InputError, "name: None; expected a string"),
        (
            lambda: Namespace(quotas=[{"hard": {}}]),
            InputError,
            "quotas contains {'hard': {}}; expected a list of Quotas",
        ),
        (
            lambda: Namespace(limits=[Quota(hard={})]),
            InputError,
            "limits contains a Quota; expected a list of LimitRanges",
        ),
        (lambda: simulated(Deployment("a", ONE), "team"), InputError, "namespaces contains 'team'; expected a list of"),
        (
            lambda: simulated(Deployment("a", ONE), priority_classes=["x"]),
            InputError,
            r"priority_classes: \['x'\]; expected a mapping of names to values",
        ),
        (lambda: Namespace(limits=[LimitRange(type="Pot")]), InputError, "did you mean 'Pod'"),
        (lambda: Namespace(quotas=Quota(hard={"pods": 1})), InputError, "quotas: a single Quota; expected a list"),
        (
            lambda: Namespace(quotas=[Quota(hard={"pods": 1}, scopes="BestEffort")]),
            InputError,
            "scopes: 'BestEffort'; expected a list",
        ),
        (lambda: simulated(Deployment("a", ONE), Namespace(), Namespace()), InputError, "two namespaces are named"),
        (
            lambda: simulated(Deployment("a", ONE), Namespace(), priority_classes={"x": 2**40}),
            InputError,
            "priority class 'x': value=1099511627776; expected an integer from -2147483648 to 2147483647",
        ),
    ],
)
def test_invalid_admission_arguments_raise(make, error, message):
    with pytest.raises(error, match=message):
        make()

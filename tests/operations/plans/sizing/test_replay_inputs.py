"""The usage, the sync period and the CPU shortage of a replay, on worked examples."""

from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.domain.instants import DAY_NS
from k8slab.operations.plans.sizing.assumed_usage import sampled
from k8slab.operations.plans.sizing.autoscaled import (
    _constant_usage,
    _with_usage,
    with_absolute_usage,
    with_sync_period,
)
from k8slab.operations.plans.sizing.cpu_shortage import CpuShortage
from k8slab.operations.plans.sizing.measurements import WHOLE_POD, Measurements, Series
from k8slab.operations.plans.sizing.replay import adopt_for_replay, replay_inputs
from k8slab.simulation import RecordedUsage
from k8slab.simulation.pod_autoscaling.horizontal import ScalingBehavior
from k8slab.simulation.runtime.assembly import assemble
from k8slab.simulation.workloads.usage import Load, Usage
from tests.support.kubernetes.applications import autoscaler, stored
from tests.support.kubernetes.cluster_objects import live_pod, node, pod_spec, running
from tests.support.kubernetes.parsed import dump_of

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
GIB = 2**30
REQUESTS = {"main": {"cpu": 3, "memory": 3}, "proxy": {"cpu": 1, "memory": 1}}


def series(pod, values, resource="cpu", container="main"):
    return Series("default/web", pod, 1, container, resource, np.arange(len(values)), np.array(values))


@pytest.fixture(scope="module")
def adoption():
    return adopt_for_replay(dump_of(node("a"), *running("Deployment", "web", "aa"), stored(autoscaler())))


@pytest.mark.parametrize(("step_s", "period_s"), [(200, 30), (3600, 60)])
def test_sync_period_is_a_fifth_of_the_step_rounded_down_and_at_most_a_minute(step_s, period_s, adoption):
    assert with_sync_period(adoption, step_s * 10**9).autoscalers[0].flags.period == period_s


@pytest.mark.parametrize(
    ("policies", "select", "is_kept"),
    [
        ([("Pods", 100, 15), ("Percent", 50, 60)], "Max", True),
        ([("Pods", 4, 15), ("Percent", 100, 15)], "Max", False),
        ([("Pods", 4, 15), ("Percent", 100, 15)], "Min", True),
        ([("Pods", 4, 60)], "Max", False),
    ],
)
def test_one_slow_rate_limit_keeps_the_sync_period(policies, select, is_kept, adoption):
    limits = [{"type": kind, "value": value, "period": period} for kind, value, period in policies]
    (plain,) = adoption.autoscalers
    limited = replace(plain, scale_up=ScalingBehavior(select=select, policies=limits))
    both = replace(adoption, autoscalers=(plain, limited))
    assert (with_sync_period(both, DAY_NS) is both) == is_kept


def test_constant_usage_is_the_mean_of_the_peaks_of_the_pods():
    samples = [series("p", [1, 4]), series("p", [3]), series("q", [2]), series("q", [99], "memory")]
    assert _constant_usage(samples, "cpu", REQUESTS) == (3, 0.25)
    assert _constant_usage([*samples, series("p", [7], container=WHOLE_POD)], "cpu", REQUESTS) == (7, 0)
    assert _constant_usage(samples[:3], "memory", REQUESTS) is None


def test_container_without_samples_keeps_its_share_of_the_original_usage(adoption):
    (part,) = adoption.parts
    original = replace(part, load=Load("8"), usage=Usage(memory=0.5))
    smaller = replace(part, requests={"cpu": "1", "memory": "512Mi"})
    found = _with_usage(smaller, original, [series("p", [3]), series("p", [GIB / 4], "memory")], REQUESTS)
    # Two pods use 3 cores each, plus a quarter of 8. Each uses 256Mi, plus a quarter of 512Mi.
    assert (found.load, found.usage.memory) == (Load("8000m"), 0.75)


def test_assumed_usage_covers_the_requests_of_running_pods_with_a_controller():
    objects = [node("a"), live_pod("shell", "a"), *running("StatefulSet", "idle", "a", pod_spec("0"))]
    objects += running("StatefulSet", "db", ["a", None], pod_spec("2"))
    baseline = k8slab.ClusterWhatIf(objects, progress=False)._baseline()
    frame = sampled(baseline, Usage(cpu=0.25, memory=0.5)).set_index("pod")
    assert frame["cpu (cores)"].dropna().to_dict() == {"default/db-0": 0.5}
    assert frame["memory"].to_dict() == {"default/db-0": GIB / 2, "default/idle-0": GIB / 2}


def test_shortage_is_that_of_the_pod_on_the_fullest_node():
    objects = [node("a"), node("b"), *running("Deployment", "web", "aab"), *running("Deployment", "api", "c")]
    baseline = k8slab.ClusterWhatIf([node("c"), *objects], progress=False)._baseline()
    world = assemble(replay_inputs(baseline, baseline.adoption, Usage(cpu=2.5)), DAY_NS)
    world.calendar.run_until(60 * 10**9)
    shortage = CpuShortage(world)
    shortage.sample()
    # The two pods of node a want 5 of its 4 cores.
    found = shortage.by_subject(np.array(world.workloads.names)[world.state.pod_owner])
    assert found.to_dict() == pytest.approx({"default/web": 20, "default/api": 0})


@pytest.mark.parametrize("step_s", [0, 149])
def test_short_step_keeps_the_sync_period_of_kubernetes(step_s, adoption):
    assert with_sync_period(adoption, step_s * 10**9) is adoption


def test_containers_without_a_request_have_no_share_of_the_usage():
    assert _constant_usage([series("p", [2])], "cpu", {"main": {"cpu": 0.25}, "log": {"cpu": 0.25}, "shell": {}}) == (
        2,
        0.5,
    )
    assert _constant_usage([series("p", [2])], "cpu", {"main": {}}) == (2, 0)


def test_pod_without_a_memory_request_uses_no_share_of_it(adoption):
    (part,) = adoption.parts
    part = replace(part, usage=Usage(memory=0.5))
    unsized = replace(part, requests={"cpu": "1"})
    assert _with_usage(unsized, part, [], {}).usage.memory == _with_usage(part, unsized, [], {}).usage.memory == 0


def test_only_an_autoscaled_workload_without_a_history_gets_its_constant_usage():
    objects = [node("a"), *running("Deployment", "web", "aa"), *running("Deployment", "api", "a"), stored(autoscaler())]
    current = adopt_for_replay(dump_of(*objects))
    measured = Measurements([series("p", [3]), series("p", [3])._replace(workload="default/api")])
    parts = {part.name: part for part in with_absolute_usage(current, current, measured).parts}
    assert parts["default/web"].load == Load("6000m")
    assert any(part is parts["default/api"] for part in current.parts)
    history = RecordedUsage(pd.DataFrame({"workload": "web", "time": [0, 300], "cpu": 3}))
    replayed = with_absolute_usage(current, current, replace(measured, history=history))
    assert [part.load for part in replayed.parts] == [part.load for part in current.parts]


def test_behavior_without_rate_limits_allows_a_longer_sync_period(adoption):
    unlimited = replace(adoption.autoscalers[0], scale_up=ScalingBehavior(select="Max"))
    assert with_sync_period(replace(adoption, autoscalers=(unlimited,)), DAY_NS).autoscalers[0].flags.period == 60

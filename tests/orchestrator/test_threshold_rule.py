"""The threshold rule has the same bounds, steps and cooldowns wherever it runs."""

from collections import namedtuple
from contextlib import nullcontext
from decimal import Decimal
from types import SimpleNamespace

import numpy as np
import pytest

import k8slab
from k8slab import AutoScalingConfig
from k8slab.errors import InputError, InputWarning, UnknownName
from k8slab.simulation import Deployment, Load, ThresholdAutoscaler
from tests.support.orchestrator.clusters import MODES, InMemory, deployment, opened
from tests.support.orchestrator.orchestrators import pod


@pytest.fixture(params=MODES)
def lab(request, tmp_path):
    with opened(request.param, tmp_path) as cluster:
        yield cluster


def steps(lab):
    return [row["desired"] for row in lab.leader.controller_rows("scaling") if row["autoscaler"] != "bare"]


@pytest.mark.long
@pytest.mark.parametrize(("replicas", "cores", "wanted"), [(1, 9, [4, 5, 6]), (1, 0.5, [4]), (10, 6, [6]), (0, 2, [4])])
def test_simulation_and_orchestrator_move_into_the_bounds(replicas, cores, wanted):
    scaler = ThresholdAutoscaler("web", 4.0, np.float64(6))
    cluster = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 32, "memory": "64Gi"})
    web = Deployment("web", {"cpu": 1}, replicas=replicas, load=Load(cores))
    run = k8slab.Simulation(cluster, web, autoscalers=[scaler], start_ready=True).run("3m", progress=False)
    lab = InMemory()
    lab.leader.deploy("web", pod("web", cpu_request=1, memory_request=0), replicas)
    lab.leader.autoscale(scaler)
    lab.leader.set_load("web", cores)
    lab.run(180)
    assert run.frames.scaling["desired"].tolist() == steps(lab) == wanted


@pytest.mark.parametrize(("limits", "wanted"), [({}, []), ({"cpu": "250m"}, [4]), ({"cpu": 2}, [2])])
def test_missing_limit_is_left_out(limits, wanted):
    lab = InMemory()
    lab.leader.apply(deployment("web", limits=limits, replicas=3))
    lab.leader.schedule_workload(k8slab.Workload.from_frame({"pod": ["job"], "cpu": 1, "memory": "1Gi"}))
    lab.leader.configure_autoscaling(AutoScalingConfig("job", "job", "default"))
    with nullcontext() if limits else pytest.warns(InputWarning, match="it has no limits"):
        lab.leader.configure_autoscaling(AutoScalingConfig("web", "web", "default"))
    lab.run(15)
    assert steps(lab) == wanted


def test_later_rule_wins_and_can_be_removed(lab):
    lab.leader.deploy("web", pod("web"))
    lab.leader.configure_autoscaling(AutoScalingConfig("old", "web", "default", 2, 3))
    with pytest.warns(InputWarning, match="'new' replaces 'old'"):
        lab.leader.configure_autoscaling(AutoScalingConfig("new", "web", "default", 5.0, np.float64(9)))
    lab.fail_over()
    lab.run(15)
    lab.leader.remove_autoscaling("new")
    lab.leader.scale("web", 1)
    lab.fail_over()
    lab.run(15)
    assert steps(lab) == [5]
    with pytest.raises(UnknownName, match="old"):
        lab.leader.remove_autoscaling("old")


def test_later_rule_wins_if_both_are_older_than_the_deployment():
    lab = InMemory()
    for name, count in [("old", 2), ("new", 5)]:
        lab.leader.configure_autoscaling(AutoScalingConfig(name, "web", "default", count, count))
    lab.leader.deploy("web", pod("web"))
    with pytest.warns(InputWarning, match="'new' replaces 'old'"):
        lab.run(15)
    assert steps(lab) == [5]


@pytest.mark.parametrize("value", [{"min_replicas": "2"}, {"max_replicas": None}, {"scale_up_cooldown": "1m"}])
def test_invalid_rule_is_refused_at_once(value):
    service = InMemory().leader
    service.deploy("web", pod("web"))
    with pytest.raises(InputError, match=next(iter(value))):
        service.configure_autoscaling(AutoScalingConfig("rule", "web", "default", **value))


@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("reads_usage", [False, True])
def test_cooldown_ends_with_its_deployment(lab, reads_usage):
    if not reads_usage:
        lab.leader.configure_autoscaling(AutoScalingConfig("rule", "web", "default", scale_up_cooldown=600))
    for _ in range(2):
        lab.leader.deploy("web", pod("web", cpu_request=1), 2)
        if reads_usage:
            lab.leader.autoscale(ThresholdAutoscaler("web", scale_up_cooldown=600, period=5))
            lab.leader.set_load("web", 9)
        lab.run(15)
        lab.fail_over()
        lab.run(10)
        lab.leader.delete("web")
    assert steps(lab) == [3, 3]


def test_steps_of_bare_pods_start_no_cooldown_of_a_deployment():
    lab = InMemory()
    lab.leader.schedule_pod(
        k8slab.Pod("web-dev", "web-dev", "dev", "", k8slab.PodPhase.PENDING, "nginx", cpu_request=1)
    )
    lab.leader.configure_autoscaling(AutoScalingConfig("bare", "web", "dev", scale_up_cooldown=5))
    lab.leader.deploy("web", pod("web"))
    with pytest.warns(InputWarning, match="not in namespace"):
        lab.leader.autoscale(ThresholdAutoscaler("web", scale_up_cooldown=20, period=5))
    lab.leader.set_load("web", 9)
    lab.run(35)
    assert steps(lab) == [2, 3]


def test_rule_that_is_set_again_is_the_latest_also_after_a_restart(lab):
    for name, count in [("day", 4), ("night", 1), ("day", 5)]:
        lab.leader.configure_autoscaling(AutoScalingConfig(name, "web", "default", count, count))
    lab.fail_over()
    lab.leader.deploy("web", pod("web"), 2)
    with pytest.warns(InputWarning, match="'day' replaces 'night'"):
        lab.run(15)
    assert steps(lab) == [5]


FIELDS = vars(AutoScalingConfig("rule", "web", "default", 2, 3, scale_up_cooldown=5))
UNUSUAL_RULES = {
    "no cooldowns": lambda: AutoScalingConfig(**FIELDS | {"scale_up_cooldown": None, "scale_down_cooldown": None}),
    "no memory target": lambda: AutoScalingConfig(**FIELDS | {"target_memory_utilization": None}),
    "decimals": lambda: AutoScalingConfig(**FIELDS | {"target_cpu_utilization": Decimal(70), "min_replicas": True}),
    "another class": lambda: SimpleNamespace(**FIELDS),
    "read-only": lambda: namedtuple("Rule", FIELDS)(**FIELDS),
}


@pytest.mark.parametrize("name", UNUSUAL_RULES)
def test_rules_that_release_0_7_accepted_scale_a_deployment(lab, name):
    lab.leader.deploy("web", pod("web", cpu_request=1), 2)
    lab.leader.configure_autoscaling(UNUSUAL_RULES[name]())
    lab.fail_over()
    lab.run(20)
    assert steps(lab) == [3]


def test_fractional_bounds_allow_the_counts_between_them():
    lab = InMemory()
    lab.leader.deploy("web", pod("web", cpu_request=1))
    lab.leader.configure_autoscaling(AutoScalingConfig("rule", "web", "default", 1.5, 3.5, scale_up_cooldown=0))
    lab.run(30)
    assert steps(lab) == [2, 3]

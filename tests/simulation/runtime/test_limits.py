"""A mistyped period or target is refused at once, and a run below the limits is not."""

from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab import limits
from k8slab import simulation as sim
from k8slab.application.jobs.baselines.themis import Themis
from k8slab.errors import InputError
from k8slab.simulation.pod_autoscaling import pending_replicas

CLUSTER = k8slab.Cluster.from_frame({"count": [4], "cpu": 8, "memory": "32Gi"})
WEB = sim.Deployment("web", {"cpu": 1}, replicas=4, load=sim.Load(2, swing=0.5))
TRACE = k8slab.Workload.from_frame({"pod": ["a"], "cpu": 1, "memory": "1Gi", "arrival_s": 0, "duration_s": 86_400})
ROUNDS = k8slab.QueuePolicy(when_blocked="skip", name="rounds", allocate=Themis())


class Scaler:
    def __init__(self, period="1m", replicas=None):
        self.period = period
        self.replicas = replicas or {}

    def reconcile(self, cluster, actions):
        for name, count in self.replicas.items():
            actions.scale(name, count)


@k8slab.batch_policy(every="1ms")
def batch(nodes, pods):
    return np.full(len(pods), -1)


PERIODIC = {
    "HorizontalAutoscaler of 'web', period": {
        "autoscalers": [sim.HorizontalAutoscaler("web", flags={"period": "1ms"})]
    },
    "ThresholdAutoscaler of 'web', period": {"autoscalers": [sim.ThresholdAutoscaler("web", period="1ms")]},
    "Karpenter, poll": {"autoscalers": [sim.Karpenter(poll="1ms")]},
    "Descheduler, period": {"autoscalers": [sim.Descheduler(period="1ms")]},
    "controller 'Scaler', period": {"controllers": [Scaler("1ms")]},
    "Health, drain_retry": {"health": sim.Health(drain_retry="1ms")},
    "'lost-heartbeats', every": {"faults": [sim.LostHeartbeats(probability=0.1, every="1ms")]},
    "batch policy .*, every": {"policy": batch},
    "queue 'rounds', every": {"queue": replace(ROUNDS, every="1ms")},
    "Themis, lease": {"queue": replace(ROUNDS, allocate=Themis(lease="1ms"))},
}


@pytest.mark.parametrize("setting", PERIODIC)
def test_too_many_periods_are_refused_with_the_setting(setting):
    message = f"{setting} of 1ms, in a run of 1d: 86,400,000 periods exceed the limit of 20,000,000. Use a longer"
    with pytest.raises(InputError, match=message):
        k8slab.Simulation(CLUSTER, [WEB, sim.Job("once", {"cpu": 1})], **PERIODIC[setting]).run("1d")


@pytest.mark.parametrize("method", ["run", "start"])
@pytest.mark.parametrize("workload", [TRACE, sim.Job("job", {"cpu": 1}, completions=24, durations="1h")])
@pytest.mark.parametrize("until", ["1d", "completion"])
def test_each_way_to_run_is_refused(method, workload, until):
    with pytest.raises(InputError, match="in a run of 1d: 86,400,000 periods"):
        getattr(k8slab.Simulation(CLUSTER, workload, controllers=[Scaler("1ms")]), method)(until)


def test_limit_is_exact():
    simulation = k8slab.Simulation(CLUSTER, WEB, controllers=[Scaler("1ms")])
    assert simulation.start("20000s").advance("2ms").time_s == 0.002
    with pytest.raises(InputError, match="20,000,001 periods"):
        simulation.start("20000001ms")


def test_time_limit_of_a_run_to_completion_does_not_count():
    job = sim.Job("job", {"cpu": 1}, durations="5ms")
    assert k8slab.Simulation(CLUSTER, job, controllers=[Scaler("1ms")]).run("completion").until_ns == 5_000_000


def test_checks_of_a_condition_are_limited():
    run = k8slab.Simulation(CLUSTER, WEB).start("1d")
    with pytest.raises(InputError, match="every of 1ms, for 1d"):
        run.advance_until(lambda view: False, every="1ms")
    assert not run.advance_until(lambda view: False, every="1ms", timeout="2ms")


@pytest.mark.long
def test_short_scan_interval_is_refused_only_if_the_scans_are_made():
    machine = sim.InstanceType(name="m", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=0.2)
    pool = sim.NodeGroup(name="pool", instance_type=machine, initial=2, max_size=5)
    scalers = [sim.ClusterAutoscaler([pool], scan_interval="1ms")]
    assert k8slab.Simulation(sim.cluster_of([pool]), WEB, autoscalers=scalers).run("1d").until_ns == 86_400 * 10**9
    web = replace(WEB, load=sim.Load(cpu=12, swing=0.9, period="6h"))
    scalers.append(sim.HorizontalAutoscaler("web", 1, 50, target=60))
    with pytest.raises(InputError, match="ClusterAutoscaler, scan_interval of 1ms"):
        k8slab.Simulation(sim.cluster_of([pool]), web, autoscalers=scalers).run("1d")


def test_raft_run_with_too_many_ticks_is_refused():
    with pytest.raises(InputError, match="until of 8d, for 3 members with a tick of 20ms: 103,680,000 ticks exceed"):
        k8slab.RaftLab(3).run(until="8d")
    with pytest.raises(InputError, match="election_timeout of 8d"):
        k8slab.RaftLab(3, election_timeout="8d").run()


@pytest.mark.long
def test_hpa_with_a_target_in_the_wrong_unit_is_refused():
    traffic = sim.Metric(kind="External", name="bytes", average=1, source=1e9)
    hpa = sim.HorizontalAutoscaler("web", max_replicas=2**31 - 1, metrics=[traffic])
    with pytest.raises(InputError, match=r"of 'web', max_replicas: 131,040 pending replicas exceed .* 100,000. Check"):
        k8slab.Simulation(CLUSTER, WEB, autoscalers=[hpa]).run("1h")


@pytest.mark.parametrize(
    ("declared", "scaled", "is_refused"),
    [
        ({"a": 1}, {"a": 42}, False),  # The nodes hold 32 pods.
        ({"a": 1}, {"a": 43}, True),
        ({"a": 100}, {"a": 110}, False),  # The user's own pending replicas do not count.
        ({"a": 100}, {"a": 111}, True),
        ({"a": 16, "b": 16}, {"a": 21, "b": 21}, False),
        ({"a": 16, "b": 16}, {"a": 21, "b": 22}, True),
    ],
)
def test_only_added_replicas_without_room_count(declared, scaled, is_refused, monkeypatch):
    monkeypatch.setattr(pending_replicas, "PENDING_REPLICAS", replace(limits.PENDING_REPLICAS, maximum=10))
    parts = [sim.Deployment(name, {"cpu": 1}, replicas=count) for name, count in declared.items()]
    simulation = k8slab.Simulation(CLUSTER, parts, controllers=[Scaler(replicas=scaled)])
    if is_refused:
        with pytest.raises(InputError, match=r"a controller's scale\('.'\): 11 pending replicas"):
            simulation.run("2m")
    else:
        assert len(simulation.run("2m").frames.pods) == sum(scaled.values())

"""Whole studies: a design that drops work gets its catch, and an honest improvement gets none."""

import re

import pandas as pd
import pytest

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from k8slab.analysis.trials.contrast import Clarity
from tests.support import bad_designs as bad
from tests.support.answers import finding, note_with, numbers
from tests.support.bad_designs import QUIET, nodes

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
GROUPS = [{"name": "g", "instance_type": "general-4", "min_size": 1, "max_size": 20}]
WRITES = [raft.Request(f"{500 + 50 * i}ms", client=i, kind="put", key="x", value=i) for i in range(40)]


def run(workload, seed, until="1h", cluster=None, **settings):
    simulation = k8slab.Simulation(cluster or nodes(), workload, start_ready=True, seed=seed, **settings)
    return simulation.run(until, progress=False)


def web(**settings):
    return sim.Deployment("web", {"cpu": 1}, **{"replicas": 8, "startup": "20s", **settings})


def hanging(threshold, seed):
    health = sim.Health(probes={"web": {"liveness": {"failure_threshold": threshold}}})
    faults = [sim.PodHangs(mtbf="1h", duration="10m", shape=4)]
    return run(web(replicas=10, load=sim.Load(cpu=3)), seed, "3h", faults=faults, health=health)


def parallel_job(parallelism, seed):
    job = sim.Job("work", {"cpu": 3}, durations="10m", completions=40, parallelism=parallelism)
    scaler = sim.ClusterAutoscaler(groups=GROUPS)
    return run(job, seed, "2h", sim.cluster_of(scaler.groups), autoscalers=[scaler])


def members(count, seed):
    return raft.RaftLab(count, seed).run(*WRITES, raft.Crash("1700ms", raft.LEADER), until="3s")


def election_timeout(timeout_ms, seed):
    lab = raft.RaftLab(3, seed, election_timeout=f"{timeout_ms}ms", heartbeat="50ms")
    return lab.run(raft.Crash("3s", raft.LEADER), until="4s")


def quota(cpu, seed):
    namespaces = [sim.Namespace(name="team", quotas=[sim.Quota(hard={"cpu": cpu})])] if cpu else None
    return run(web(replicas=20, namespace="team"), seed, "1m", **({"namespaces": namespaces} if cpu else {}))


def lost_node(toleration_s, seed, startup="20s", grace="50s"):
    deployment = web(startup=startup, tolerations=[f"node.kubernetes.io/unreachable:NoExecute@{toleration_s}"])
    outage = sim.ListedFailures(events=[{"at": 300 + 7 * seed, "duration": "8m", "node": "n-0"}])
    return run(deployment, seed, "20m", faults=[outage], health=sim.Health(detector=sim.FixedTimeout(grace)))


def scaled(target, seed):
    deployment = web(load=sim.Load(cpu=10, swing=0.6, period="20m"), replicas=16)
    return run(deployment, seed, "40m", nodes(8), autoscalers=[sim.HorizontalAutoscaler("web", 1, 60, target=target)])


def stream(scan_interval, seed):
    scaler = sim.ClusterAutoscaler(groups=[{**GROUPS[0], "instance_type": "general-16"}], scan_interval=scan_interval)
    tasks = sim.PodStream("tasks", k8slab.Workload.synthetic(20, seed=1), sim.Poisson("30s"), sim.Exponential("5m"))
    return run(tasks, seed, "30m", sim.cluster_of(scaler.groups), autoscalers=[scaler])


def capped(max_size, seed, boot="1m"):
    machine = sim.InstanceType(name="m", resources={"cpu": 8, "memory": "32Gi"}, price_per_hour=1, boot=boot)
    scaler = sim.ClusterAutoscaler(groups=[{**GROUPS[0], "instance_type": machine, "max_size": max_size}])
    job = sim.Job("batch", {"cpu": 2}, completions=40, parallelism=40, durations=sim.Exponential("10m"))
    return run(job, seed, "4h", sim.cluster_of(scaler.groups), autoscalers=[scaler])


def written(seed, *faults, **settings):
    return raft.RaftLab(3, seed, **settings).run(*WRITES, *faults, until="4s")


def failover(timeout_ms, seed):
    clients = raft.ClientModel(retry="20ms", finds_leader=1)
    return written(seed, raft.Crash("1700ms", raft.LEADER), election_timeout=f"{timeout_ms}ms", clients=clients)


def packed(policy, seed):
    return k8slab.schedule(k8slab.Cluster.synthetic(30), k8slab.Workload.synthetic(120, seed=seed), policy, seed=seed)


def study(function, values, metric, seeds):
    return k8slab.sweep(lambda x, seed: function(x, seed), {"x": values}, seeds, metric=metric, **QUIET)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("function", "values", "metric", "catch"),
    [
        (quota, [0, 5], "cpu_requested_mean", "75 percentage points to the unserved replicas .* admission"),
        (hanging, [3, 100], "restarts", r"\d\d percentage points to the misrouted traffic"),
        (parallel_job, [8, 1], "cost", "28 more Job completions unfinished"),
        (members, [3, 1], "write_latency_median_ms", "without a leader and adds"),
        (election_timeout, [150, 1200], "leaders_elected", "more of the time without a leader"),
        (capped, [10, 1], "cost", r"adds \d\dm.* to the mean wait time"),
        (failover, [100, 600], "messages", r"adds [\d,]+ ms to the p99 write latency"),
        (scaled, [90, 50], "overload_percent", r"uses 7\.5 more replica-hours"),
    ],
)
def test_design_that_drops_work_has_its_catch(function, values, metric, catch):
    text = study(function, values, metric, seeds=2).text
    assert re.search(rf"^Trade-off: x={values[1]} .*{catch}.*, compared with x={values[0]}", text, re.MULTILINE), text
    assert bool(re.search("Note: 30 writes .* unfinished", text)) is (metric == "write_latency_median_ms")


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("function", "values", "metric"),
    [
        (lost_node, [300, 30], "recovery_mean"),
        (lambda startup, seed: lost_node(30, seed, startup), ["60s", "10s"], "unavailable_mean"),
        (lambda grace, seed: lost_node(30, seed, grace=grace), ["50s", "20s"], "recovery_mean"),
        (hanging, [100, 3], "misrouted_traffic_percent"),
        (stream, ["4m", "10s"], "pending_mean"),
        (election_timeout, [400, 150], "without_leader_max_ms"),
        (packed, ["kube-default", "best-fit"], "nodes_used"),
        (lambda boot, seed: capped(10, seed, boot), ["5m", "30s"], "pending_p95"),
        (failover, [600, 100], "without_leader_max_ms"),
        (lambda heartbeat, seed: written(seed, heartbeat=heartbeat), ["20ms", "60ms"], "messages"),
        (lambda sync, seed: written(seed, disk=raft.DiskModel(sync=sync)), ["9ms", "1ms"], "write_latency_median_ms"),
    ],
)
def test_honest_improvement_has_no_catch(function, values, metric):
    result = study(function, values, metric, seeds=7)
    _, *others = result.text.splitlines()
    found = finding(result)
    assert found.clarity <= Clarity.UNTESTED
    assert found.means[0] < found.means[1]
    # Pods hang at random, so some run ends during a hang.
    assert [line for line in others if not (function is hanging and "still recovering" in line)] == []


@pytest.mark.long
def test_counterfactual_keeps_a_guardrail_that_only_one_side_has():
    namespaces = [sim.Namespace(name="team", quotas=[sim.Quota(hard={"cpu": 5})])]
    result = quota(0, 0).counterfactual(namespaces=namespaces, seeds=2, **QUIET).focus("cpu_requested_mean")
    assert "has 1 more admission rejection" in result.text
    assert result.table()["admission rejections"].tolist() == ["0", "1"]


@pytest.mark.long
def test_warm_up_does_not_hide_rejected_jobs():
    def short_only(jobs, capacity):
        for job in jobs:
            if job.estimate_s > 2000:
                capacity.reject(job)
        return {job: job.pods for job in [job for job in jobs if job.estimate_s <= 2000][:1]}

    table = {"submit": [0, 10, *range(700, 1900, 200)], "duration": [3000] * 2 + [100] * 6, "gpus": 8, "cpu": 1}
    cluster, jobs = k8slab.datasets.load_trace(pd.DataFrame(table)).pool(gpus=8)
    queues = ["fcfs", k8slab.QueuePolicy(allocate=short_only, name="mine")]
    assert (
        "mine leaves 2 more warm-up jobs unfinished" in k8slab.replay(jobs, cluster, queues, warmup="10m", **QUIET).text
    )


@pytest.mark.long
def test_policies_that_refuse_pods_do_not_hide_a_win_between_the_others():
    policies = {"kube-default": "kube-default", "best-fit": "best-fit"}
    policies |= {f"refusing {number}": bad.REFUSING for number in range(4)}
    result = k8slab.compare(k8slab.Cluster.synthetic(30), k8slab.Workload.synthetic(120), policies, 6, **QUIET)
    assert (finding(result).variant, finding(result).means) == ("best-fit", [17, 30])
    assert "chance" not in result.text


@pytest.mark.long
def test_raft_outage_that_the_end_cuts_short_is_noted():
    result = study(election_timeout, [150, 1400], "without_leader_max_ms", seeds=6)
    assert (finding(result).means[0], "at least" in finding(result).sentences[0]) == (1, True)
    assert numbers(note_with(result, "unfinished", "x=1400")) == [6]


@pytest.mark.mostly_long
@pytest.mark.parametrize("metric", [None, "cpu_requested_mean"])
def test_released_bad_design_has_its_catch(metric):
    def trial(variant, seed):
        return bad.service(autoscalers=[{"good": bad.HPA, "bad": bad.NEVER_SCALING}[variant]]).run("2m", progress=False)

    text = k8slab.sweep(trial, {"variant": ["good", "bad"]}, 1, metric=metric, **QUIET).text
    assert re.search(r"bad adds \d\d percentage points to the CPU demand above requests.*, compared with good", text)

"""`wait_causes` and `longest_waits` in runs whose causes are known by construction."""

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError
from tests.support.kubernetes.dumps import node
from tests.support.kueue.manifests import jobs, two_teams
from tests.support.simulation.small_inputs import nodes, pods

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def causes(cluster, workload, **settings):
    frame = k8slab.Simulation(cluster, workload, **settings).run(1000).wait_causes()
    assert not frame["margin_percent"].any()
    return dict(zip(frame["cause"], frame["wait_s"], strict=True))


@pytest.mark.long
def test_wait_is_split_into_full_and_fragmented():
    # Each node has a pod of 2 cores, and until 100 s a second one.
    workload = pods(name=list("abcde"), cpu=[2, 2, 2, 2, 3], duration_s=[400, 400, 100, 100, 50])
    assert causes(nodes(2), workload) == {"fragmented": 300, "full": 100}


@pytest.mark.long
def test_pods_that_can_never_run():
    assert causes(nodes(2), pods(name=["a"], cpu=5)) == {"too large": 1000}
    assert causes(nodes(1, taints="gpu:NoSchedule"), pods(name=["a"], cpu=1)) == {"no matching node": 1000}
    agent = sim.DaemonSet("agent", {"cpu": "100m"})
    assert causes(nodes(1), [agent, pods(name=["a"], cpu=4, arrival_s=10)]) == {"too large": 990}


@pytest.mark.long
def test_cordoned_node_is_the_cause_only_if_it_could_hold_the_backlog():
    health = sim.Health(drains=[sim.Drain(node="n1", at=0)])
    workload = pods(name=list("abc"), cpu=4, arrival_s=10, duration_s=100)
    assert causes(nodes(2), workload, health=health) == {"full": 200, "nodes unavailable": 100}


@pytest.mark.long
@pytest.mark.parametrize("duration", [700, 5000])
def test_outage_is_the_cause_if_anti_affinity_rejects_the_other_nodes(duration):
    spread = {"labelSelector": {"matchLabels": {"app": "db"}}, "topologyKey": "kubernetes.io/hostname"}
    spec = {
        "containers": [{"name": "db", "resources": {"requests": {"cpu": "3"}}}],
        "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [spread]}},
    }
    template = {"metadata": {"labels": {"app": "db"}}, "spec": spec}
    deployment = {"replicas": 2, "selector": spread["labelSelector"], "template": template}
    objects = [*(node(name) for name in "ab"), {"kind": "Deployment", "metadata": {"name": "db"}, "spec": deployment}]
    faults = [sim.ListedFailures(events=[{"node": "b", "at": 10, "duration": duration}])]
    run = k8slab.Simulation.from_kubernetes(objects, faults=faults).run(1000)
    assert list(run.wait_causes()["cause"]) == ["nodes unavailable"]
    assert "A listed failure affected 1 of them" in run.explain().text
    assert "of 2 desired. Still terminating" in run.explain("default/db", at=600).answer
    stuck = run.frames.pod_intervals.query("node == 'b'")["pod"].iloc[0]
    assert run.explain(stuck, at=600).answer.endswith("The pod was terminating. The state of b was unknown.")


@pytest.mark.long
def test_preemptor_waits_for_its_victim():
    workload = pods(name=["low", "high"], cpu=4, priority=[0, 9], arrival_s=[0, 100], duration_s=[1000, 200])
    assert causes(nodes(1), workload) == {"overtaken": 200, "preemption": 30}


@pytest.mark.long
def test_booting_node_is_the_cause_from_its_launch():
    machine = sim.InstanceType(name="m", resources={"cpu": 4, "memory": "8Gi"}, price_per_hour=1, boot="90s")
    groups = [sim.NodeGroup(name="g", instance_type=machine, initial=1, max_size=2)]
    scalers = [sim.ClusterAutoscaler(groups=groups)]
    found = causes(sim.cluster_of(groups), pods(name=list("ab"), cpu=3), autoscalers=scalers)
    assert found == {"node booting": 90, "scale-up delay": 10}


@pytest.mark.long
@pytest.mark.parametrize(("queue", "cause"), [("fcfs", "queue order"), ("easy", "reservation")])
def test_job_that_fits_waits_for_the_head_of_the_queue(queue, cause):
    workload = pods(name=list("abc"), cpu=[2, 4, 1], arrival_s=[0, 10, 20], duration_s=[100, 50, 500])
    assert causes(nodes(1), workload, queue=queue) == {"full": 90 + 50, cause: 80}


@pytest.mark.long
def test_gang_waits_for_its_last_pod_and_then_for_room():
    workload = pods(
        name=list("abc"), cpu=3, gang=[None, "g", "g"], arrival_s=[0, 10, 40], duration_s=100, min_count=[None, 2, 2]
    )
    assert causes(nodes(2), workload) == {"full": 60, "incomplete gang": 30}


@pytest.mark.long
def test_job_waits_for_its_parent_and_for_quota():
    workload = pods(name=list("ab"), job=list("ab"), cpu=1, duration_s=100, depends_on=[None, "a"])
    assert causes(nodes(1), workload, queue="fcfs") == {"dependency": 100}
    queued = jobs(("first", "a", 0, 100, 8), ("second", "a", 10, 100, 8))
    assert causes(nodes(1, cpu=64), queued, kueue=two_teams()) == {"quota": 90}


@pytest.mark.long
def test_filter_that_reads_usage_gives_an_unknown_cause():
    def is_idle(node, pod):
        return node.usage_cpu_milli == 0

    policy = k8slab.policy("kube-default").with_filter(k8slab.node_filter(is_idle))
    found = causes(nodes(1), pods(name=list("ab"), cpu=1, arrival_s=[0, 50], duration_s=100), policy=policy)
    assert found == {"unknown": 50}


@pytest.mark.long
def test_estimate_lies_within_its_margin():
    stream = sim.PodStream("s", pods(name=list("ab"), cpu=[1, 3]), sim.Poisson("20s"), sim.Exponential("100s"))
    run = k8slab.Simulation(nodes(3), stream).run("30m")
    exact, estimate = (run.wait_causes(samples=samples).set_index("cause") for samples in ("all", 100))
    assert set(exact.index) == {"full", "fragmented"}
    assert ((exact["wait_percent"] - estimate["wait_percent"]).abs() < estimate["margin_percent"]).all()
    assert exact["wait_s"].sum() == pytest.approx(run.frames.pods["pending_s"].sum())


def test_run_without_waits_has_empty_tables_and_checks_its_arguments():
    run = k8slab.Simulation(nodes(1), pods(name=["a"], cpu=1)).run(10)
    assert run.wait_causes().empty
    assert run.longest_waits().empty
    for arguments in ({"samples": 0}, {"samples": "many"}, {"samples": True}, {"kind": "node"}):
        with pytest.raises(InputError):
            run.wait_causes(**arguments)

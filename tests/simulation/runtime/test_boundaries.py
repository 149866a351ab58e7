"""Simulations end normally at the boundaries: no nodes, no workload, dumps, faults at time 0, zero durations."""

import random
import re
import warnings

import numpy as np
import pytest

from k8slab import Cluster, Simulation, Workload, policy_names
from k8slab import simulation as sim
from k8slab.application.runtime import calendar
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE
from k8slab.errors import InputError

SMALL = {"cpu": "500m", "memory": "256Mi"}
ALLOCATABLE = {"cpu": "2", "memory": "8Gi", "pods": "10"}
WEB = {"labelSelector": {"matchLabels": {"app": "web"}}}
SPECS = [
    {},
    {"nodeSelector": {ZONE: "a"}},
    *(
        {"topologySpreadConstraints": [{**WEB, "maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": mode}]}
        for mode in ("DoNotSchedule", "ScheduleAnyway")
    ),
    *(
        {"affinity": {kind: {"requiredDuringSchedulingIgnoredDuringExecution": [{**WEB, "topologyKey": HOSTNAME}]}}}
        for kind in ("podAffinity", "podAntiAffinity")
    ),
]


def dump(nodes, *, running=True, pod_metadata=(), pod_spec=(), **node_spec):
    """A cluster of nodes n0, n1, ... in one zone, each with one running pod."""
    items = []
    for name in (f"n{number}" for number in range(nodes)):
        metadata = {"name": name, "labels": {ZONE: "a"}}
        items.append({"kind": "Node", "metadata": metadata, "spec": node_spec, "status": {"allocatable": ALLOCATABLE}})
        spec = {"nodeName": name, "containers": [{"name": "c", "resources": {"requests": SMALL}}], **dict(pod_spec)}
        if running:
            items.append({"kind": "Pod", "metadata": {"name": f"on-{name}", **dict(pod_metadata)}, "spec": spec})
    return Cluster.from_kubernetes({"kind": "List", "items": items})


def some(rng, options):
    return rng.sample(options, rng.randint(0, min(3, len(options))))


def random_nodes(rng):
    """Return a cluster and zero or one node autoscalers."""
    machine = sim.InstanceType(
        name="m",
        resources=ALLOCATABLE,
        price_per_hour=rng.choice([0, 1]),
        boot=rng.choice([0, 20]),
        launch_failure=rng.choice([0, 0, 0, 1]),
    )
    initial = rng.choice([0, 0, 1])
    group = sim.NodeGroup(name="g", instance_type=machine, zone="a", initial=initial)
    pool = sim.NodePool(
        instance_types=[machine], zones=["a"], initial={"m": initial}, expire_after=rng.choice(["Never", "1m"])
    )
    autoscaler = rng.choice(
        [
            sim.ClusterAutoscaler(groups=[group], unneeded_time=0, delay_after_add=0, scoring=rng.random() < 0.3),
            sim.Karpenter(node_pools=[pool], batch_idle=rng.choice([0, 1]), validation=rng.choice([0, 15])),
        ]
    )
    variant = rng.choice(
        [
            {},
            {"running": False},
            {"unschedulable": True},
            {"taints": [{"key": "evict", "effect": "NoExecute"}]},
            {"pod_metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}},
        ]
    )
    cluster = dump(rng.randint(1, 2), **variant) if rng.random() < 0.4 else sim.cluster_of(autoscaler.groups)
    return cluster, [autoscaler] if rng.random() < 0.65 else []


def random_workloads(rng):
    common = {"tolerations": rng.choice([(), (), ("*:NoExecute@0",)]), "priority": rng.choice([0, 10])}
    pods = Workload.of(["p"], [[500, 2**28, 1]])
    web = sim.Deployment(
        "web",
        rng.choice([SMALL, SMALL, {}, {"cpu": 64}]),
        replicas=rng.choice([0, 1, 3]),
        labels={"app": "web"},
        spec=rng.choice(SPECS),
        **common,
    )
    others = [
        sim.StatefulSet("db", SMALL, replicas=rng.choice([0, 2]), **common),
        sim.Job("job", SMALL, completions=2, durations=rng.choice([0, 10]), at=rng.choice([0, 100])),
        sim.DaemonSet("agent", {}, **common),
        sim.PodStream("stream", pods, sim.Poisson(every=rng.choice(["40s", "100d"])), rng.choice([0, 10])),
        pods.take(np.arange(rng.randint(0, 1))),
    ]
    if rng.random() < 0.5:
        return some(rng, others), []
    scalers = [sim.HorizontalAutoscaler("web"), sim.ThresholdAutoscaler("web", name="t")]
    return [web, *some(rng, others)], some(rng, [*scalers, sim.VerticalAutoscaler("web", name="v")])


def random_simulation(seed):
    """Return a simulation and its duration."""
    rng = random.Random(seed)
    cluster, node_scalers = random_nodes(rng)
    parts, pod_scalers = random_workloads(rng)
    kinds = (sim.NodeFailures, sim.PodCrashes, sim.PodHangs, sim.SlowNodes, sim.FlappingHeartbeats)
    faults = [*(kind(mtbf="1m") for kind in kinds), sim.OomKills(ramp=1), sim.LostHeartbeats(probability=0.5)]
    outage = []
    if len(cluster) or node_scalers:
        faults += [sim.ZoneFailures(mtbf="1m"), sim.CorrelatedFailures(mtbf="1m", label=ZONE)]
        event = {"at": 0, "duration": rng.choice([1, 70, "1d"]), "label": ZONE, "value": "a"}
        outage = [sim.ListedFailures(events=[event])]
    drains = some(rng, [sim.Drain(node=name, at=0) for name in cluster.names])
    rules = {"limits": [sim.LimitRange(default_request=SMALL)], "quotas": some(rng, [sim.Quota(hard={"pods": 0})])}
    simulation = Simulation(
        cluster,
        parts,
        autoscalers=[*node_scalers, *pod_scalers, *some(rng, [sim.Descheduler(period="1m", deviation=seed % 2 == 0)])],
        faults=some(rng, faults) + some(rng, outage),
        health=rng.choice([None, sim.Health(pod_grace=0, drains=drains, move_after=rng.choice([None, 0]))]),
        store=rng.choice([None, None, None, sim.Store(losses=some(rng, [{"at": 0, "duration": 30, "members": 2}]))]),
        namespaces=rng.choice([[], [], [sim.Namespace(name="default", **rules)]]),
        policy=rng.choice(["kube-default", rng.choice(policy_names())]),
        seed=seed,
    )
    return simulation, rng.choice(["1ns", "1s", "3m", "3m", "3m", "7m"])


@pytest.mark.mostly_long
@pytest.mark.ci_cases(4)
@pytest.mark.parametrize("seed", range(40))
@pytest.mark.filterwarnings("ignore:.* compete to scale web", "ignore:An assumed")
def test_boundary_run_has_consistent_frames_and_metrics(seed):
    simulation, until = random_simulation(seed)
    with warnings.catch_warnings():
        if not len(simulation.cluster):  # Without nodes, nothing has the zone that some pods select.
            warnings.filterwarnings("ignore", "No node has a label that the nodeSelector")
        run = simulation.run(until, progress=False)
    run._world.state.check()
    frames = dict(run.frames)
    metrics = {name: value for name, (value, _) in run.metrics.items()}
    assert len(frames["pods"]) == metrics["pods_arrived"] == metrics["pods_placed"] + metrics["pods_never_placed"]
    assert len(frames["nodes"]) >= len(simulation.cluster)
    assert not [name for name, value in metrics.items() if value < 0 or np.isinf(value)]
    assert not re.search(r"\b(nan|inf)\b", run.answer() + repr(run) + run._repr_html_())


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", range(8))
def test_boundary_run_writes_a_report(seed, tmp_path, request):
    if seed >= 3:  # Rendering takes most of the time. The plots of the other seeds are still made.
        request.getfixturevalue("undrawn")
    simulation, until = random_simulation(seed)
    page = simulation.run(until, progress=False).to_html(tmp_path / "report.html").read_text(encoding="utf-8")
    assert simulation.policy.name in page
    assert not re.findall(r".{0,60}\b(?:nan|inf)\b", re.sub(r"<[^>]*>", " ", page))


@pytest.mark.parametrize("at", [0, "1m"])
def test_node_of_a_dump_fails_before_any_pod_arrives(at):
    failure = sim.ListedFailures(events=[{"at": at, "duration": "1h", "node": "n0"}])
    assert Simulation(dump(2), [], faults=[failure]).run("10m").frames.pods["node"].tolist() == ["n1", "n1"]


@pytest.mark.long
def test_pod_stays_pending_after_the_last_node_is_removed():
    karpenter = sim.Karpenter(node_pools=[{"initial": {"general-2": 1}}])
    huge = sim.Deployment("web", {"cpu": "1k"})
    run = Simulation(sim.cluster_of(karpenter.groups), huge, autoscalers=[karpenter]).run("20m")
    assert (run.nodes_text(), run.metrics["pods_never_placed"][0]) == ("0 to 1 nodes", 1)


@pytest.mark.long
@pytest.mark.parametrize("kind", [sim.Deployment, sim.StatefulSet, sim.DaemonSet, None])
@pytest.mark.parametrize("store", [None, sim.Store()])
def test_pod_that_tolerates_a_taint_for_zero_seconds_is_evicted_once_per_second(kind, store):
    taint = {"key": "evict", "effect": "NoExecute"}
    tolerations = [{**taint, "operator": "Exists", "tolerationSeconds": 0}]
    cluster = dump(1, running=kind is None, pod_spec={"tolerations": tolerations}, taints=[taint])
    parts = [] if kind is None else [kind("web", SMALL, tolerations=("evict:NoExecute@0",))]
    run = Simulation(cluster, parts, health=sim.Health(pod_grace=0), store=store).run(10.5)
    assert run.metrics["pods_evicted"][0] == 11


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize(
    "part", [sim.StatefulSet("db", {}, replicas=40), sim.Job("job", {}, completions=40, durations=0)], ids=str
)
def test_sequential_pods_in_one_instant_are_not_an_endless_loop(part, monkeypatch):
    monkeypatch.setattr(calendar, "MAX_ROUNDS", 10)
    assert Simulation(dump(4, running=False), part).run("1s").metrics["pods_placed"][0] == 40


def test_drain_among_the_faults_is_refused():
    with pytest.raises(InputError, match=r"faults contains a Drain.*arguments of Health"):
        Simulation(dump(2), [], faults=[sim.Drain(node="n0", at="1m")])

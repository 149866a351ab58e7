"""The cost of one constraint, plugin or GPU policy, against the same study without it, in CPU time."""

import hashlib
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import NamedTuple

import numpy as np
import pytest

import k8slab
from benchmarks.figures import Headline, publish_against, publish_change, publish_relative
from benchmarks.measuring import peak_bytes, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from benchmarks.test_cliffs import ZONE_SPREAD
from benchmarks.test_distinct_sizes import best_rounds, placing
from k8slab import simulation as sim
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE, PodSpec, PodTerm, Requirement, SpreadConstraint

pytestmark = [pytest.mark.published, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]
KUBE = k8slab.policy("kube-default")
APPS = 20


@k8slab.node_score
def fullest(node, pod):
    return -node.free_cpu_milli * 1e-3


@k8slab.node_filter
def roomy(node, pod):
    return node.pod_count < 100


@k8slab.score_plugin
def fullest_array(free_cpu_milli, score):
    score[:] = -free_cpu_milli * 1e-3


def own_app(pod):
    return (Requirement("app", "In", (f"a{pod % APPS}",)),)


def spread(pod):
    return PodSpec(spread=(SpreadConstraint(ZONE, 1, True, own_app(pod)),))


def anti_affinity(pod):
    return PodSpec(anti_affinity=(PodTerm(HOSTNAME, own_app(pod), ("d",)),))


def inputs(nodes, pods, sizes=None, first_node=None, spec=None):
    """Return a cluster and pods, by default of distinct sizes.

    first_node : a column, its value on the first node, and its value on the others
    spec       : returns the constraints of a pod by its number
    """
    nodes, pods = sized((nodes, pods), (300, 1100))
    cluster = k8slab.Cluster.synthetic(nodes)
    workload = k8slab.Workload.synthetic(10 * nodes, sizes or 10 * nodes, 0, cluster).take(np.arange(pods))
    if first_node:
        column, first, others = first_node
        cluster = k8slab.Cluster.from_frame(cluster.to_frame().assign(**{column: [first] + [others] * (nodes - 1)}))
    if spec:
        labels = {"app": Codes.of(f"a{pod % APPS}" for pod in range(pods))}
        specs = Codes.of(map(spec, range(pods)))
        workload = replace(workload, specs=specs, labels=labels, namespaces=Codes.constant("d", pods))
    return cluster, workload


def scheduling(nodes=10_000, pods=3_000, policy=KUBE, **options):
    return placing(inputs(nodes, pods, **options), policy)


def running(cluster, parts, until, **options):
    return lambda: k8slab.Simulation(cluster, parts, **options).run(until, progress=False).frames.pods["node"]


def simulating(nodes, pods, sizes=100, spec=None):
    """Return an hour of arrivals that run for 15 minutes on average."""
    cluster, workload = inputs(nodes, pods, sizes, spec=spec)
    rng = np.random.default_rng(0)
    arrival_ns = np.sort(rng.integers(3600 * 10**9, size=len(workload)))
    duration_ns = rng.exponential(9e11, len(workload)).astype(int) + 1
    return running(cluster, workload.with_times(arrival_ns, duration_ns), "61m")


def sharing_gpus(policy="best-fit"):
    cluster, shapes = k8slab.datasets.openb()
    stream = sim.PodStream("gpu", shapes, sim.Poisson("1s"), sim.Exponential("1h"))
    return running(cluster, stream, sized(7200, 400), policy=policy)


def autoscaling(spec=None):
    load = sim.Load(cpu=sized(400, 40), swing=0.7)
    web = sim.Deployment("web", {"cpu": "500m"}, replicas=100, labels={"app": "web"}, spec=spec or {}, load=load)
    autoscalers = [sim.HorizontalAutoscaler("web", 20, 5000)]
    return running(k8slab.Cluster.synthetic(sized(1000, 30)), web, sized("1d", "2h"), autoscalers=autoscalers)


class Change(NamedTuple):
    """A study that `build` returns, with and without `options`. `answer` is a digest of the nodes with them."""

    title: str
    build: Callable
    options: dict
    limit: float
    answer: str


LARGE = "Place 3,000 pods of distinct sizes on 10,000 nodes"
SOFT_TAINT = "taints", "t=1:PreferNoSchedule", ""
BIG_DISK = "ephemeral_storage_bytes", 954_912_811_467, 95_491_281_146
CHANGES = {
    "one-soft-taint": Change(f"{LARGE}: one soft taint", scheduling, {"first_node": SOFT_TAINT}, 7, "6b43f5c1512a"),
    "one-spread-pod": Change(
        "The same: one pod with zone spread",
        scheduling,
        {"spec": lambda pod: None if pod else spread(pod)},
        5,
        "6b43f5c1512a",
    ),
    "anti-affinity": Change("The same: anti-affinity", scheduling, {"spec": anti_affinity}, 7, "e927ac0d047a"),
    "own-score": Change(
        "The same: a custom score", scheduling, {"policy": KUBE.with_score(fullest)}, 5.5, "0ac83a20edab"
    ),
    "own-filter": Change(
        "The same: a custom filter", scheduling, {"policy": KUBE.with_filter(roomy)}, 5.5, "6b43f5c1512a"
    ),
    "one-big-disk": Change(
        "Place 1,500 pods on 1,000 nodes: a 955 GB disk",
        partial(scheduling, 1000, 1500),
        {"first_node": BIG_DISK},
        2,
        "1d5d7f9a9369",
    ),
    "array-score-added": Change(
        "Place 5,000 pods on 1,000 nodes: a NumPy score",
        partial(scheduling, 1000, 5000),
        {"policy": KUBE.with_score(fullest_array)},
        16,
        "cfcdc1b34209",
    ),
    "sim": Change(
        "Simulate 3,000 pods on 10,000 nodes: distinct sizes, not 100",
        partial(simulating, 10_000, 3000),
        {"sizes": None},
        6,
        "eeaf35ce0b1a",
    ),
    "sim-spread": Change(
        "Simulate 1,500 pods on 1,000 nodes: zone spread",
        partial(simulating, 1000, 1500),
        {"spec": spread},
        5,
        "fefe965790de",
    ),
    "deployment": Change(
        "Simulate a Deployment's day with an HPA on 1,000 nodes: hard zone spread",
        autoscaling,
        {"spec": ZONE_SPREAD},
        2,
        "f0cd67e44c44",
    ),
}


def check_nodes(nodes, expected):
    check_answer(nodes)
    found = hashlib.sha256(repr(nodes.tolist()).encode()).hexdigest()[:12]
    assert_full_size(found == expected, f"the digest of the nodes is {found}, and not {expected}")


@pytest.mark.parametrize("name", CHANGES)
def test_cost_of_one_change(name):
    change = CHANGES[name]
    (nodes, seconds), (_, base_s) = best_rounds(change.build(**change.options), change.build())
    check_nodes(nodes, change.answer)
    publish_change(change.title, seconds, base_s, limit=change.limit)


def test_least_stranded_over_time():
    (nodes, seconds), (_, base_s) = best_rounds(sharing_gpus("least-stranded"), sharing_gpus())
    check_nodes(nodes, "b6f841660aab")
    publish_relative("Simulate 7,200 pods of openb under `least-stranded`", seconds, base_s, limit=13)


def test_fgd_over_time():
    (nodes, seconds), (_, base_s) = best_rounds(sharing_gpus("fgd"), sharing_gpus())
    check_nodes(nodes, "04ce73608383")
    case = "Simulate two hours of GPU sharing under `fgd`: about 7,200 pods on 1,213 nodes"
    publish_against("`best-fit`", case, seconds, base_s, limit=10, headline=Headline.GPU_SHARING)


def test_memory_with_distinct_sizes():
    run = simulating(10_000, 30_000, sizes=None)
    check_nodes(run(), "6deccfe1ce52")
    peak = peak_bytes(run)
    report("Simulate 30,000 pods of distinct sizes on 10,000 nodes", f"{peak / 1e6:.0f} MB")
    assert_full_size(peak <= 100e6)

"""CPU time of whole studies as users set them up, on 24 and on 240 nodes. Jobs also run on 200 and 2,000 nodes.

The workload grows with the nodes, so a growth of 10 is linear. Each study is also compared with the plain study of its
kind on 240 nodes. A digest of the bindings on 24 nodes ensures that an optimization changes no decision.
"""

from collections.abc import Callable
from functools import cache, partial
from typing import NamedTuple

import pandas as pd
import pytest

import k8slab
from benchmarks.figures import publish_growth
from benchmarks.generated import (
    FAULTS,
    GPU_NODE_TYPE,
    ZONES,
    batch_pods,
    gpu_cluster,
    gpu_jobs,
    hpas,
    node_groups,
    services,
    team_quotas,
)
from benchmarks.measuring import report
from benchmarks.sizes import assert_full_size, check_answer, sized
from benchmarks.timing import cpu
from k8slab import simulation as sim

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a trace lacks
FEW_NODES = sized(24, 9)
MANY_NODES = sized(240, 12)
UNTIL = {"services": sized("6h", "1h"), "jobs": "completion"}
PLAIN = {"services": "services-fixed", "jobs": "jobs-easy"}


def with_services(nodes, initial, *autoscalers, batch_priority=0):
    """Return `nodes` Deployments with HPAs, and batch pods, on `initial` nodes."""
    web = services(nodes)
    cluster = sim.cluster_of(node_groups(initial, initial))
    return k8slab.Simulation(
        cluster, [*web, batch_pods(nodes, batch_priority)], autoscalers=[*hpas(web), *autoscalers], start_ready=False
    )


def with_jobs(nodes, **settings):
    return k8slab.Simulation(gpu_cluster(nodes), gpu_jobs(nodes, 40 * nodes), **{"queue": "easy", **settings})


def with_kueue(nodes, node_labels=None):
    frame = pd.DataFrame({"node": [f"n{row}" for row in range(nodes)], **GPU_NODE_TYPE.resources, "label:pool": "a100"})
    cluster = k8slab.Cluster.from_frame(frame)
    return k8slab.Simulation(cluster, gpu_jobs(nodes, 40 * nodes), kueue=team_quotas(nodes, node_labels))


class Study(NamedTuple):
    """`build` takes the number of nodes. `limit` bounds the ratio to the plain study, and `growth_limit` the growth.

    Each is about twice its usual ratio, but no growth may exceed 18.
    """

    description: str
    build: Callable[[int], k8slab.Simulation]
    limit: float
    growth_limit: float


STUDIES = {
    "services-fixed": Study(
        "Simulate six hours of 24 services with HPAs, half with affinity or spread, and batch pods",
        lambda nodes: with_services(nodes, nodes * 3 // 2),
        limit=1,
        growth_limit=6,
    ),
    "services-autoscaler": Study(
        "Simulate six hours of 24 services with HPAs under cluster-autoscaler",
        lambda nodes: with_services(nodes, nodes, sim.ClusterAutoscaler(groups=node_groups(nodes, nodes))),
        limit=7,
        growth_limit=11,
    ),
    "services-karpenter": Study(
        "Simulate six hours of 24 services with HPAs under Karpenter",
        lambda nodes: with_services(nodes, 3, sim.Karpenter(node_pools=[{"zones": list(ZONES)}])),
        limit=40,
        growth_limit=5,
    ),
    "services-preemption": Study(
        "Simulate six hours of 24 services with HPAs on half the nodes, where they preempt the batch pods",
        lambda nodes: with_services(nodes, nodes * 3 // 4, batch_priority=-5),
        limit=2,
        growth_limit=6.5,
    ),
    "services-descheduler": Study(
        "Simulate six hours of 24 services with HPAs and the descheduler",
        lambda nodes: with_services(nodes, nodes * 3 // 2, sim.Descheduler()),
        limit=3.5,
        growth_limit=6.5,
    ),
    "jobs-easy": Study(
        "Replay 960 GPU jobs under `easy`, on 24 nodes at 85 % load", with_jobs, limit=1, growth_limit=13
    ),
    "jobs-fgd": Study(
        "Replay 960 GPU jobs on 24 nodes under `easy`, with the policy `fgd`",
        partial(with_jobs, policy="fgd"),
        limit=13,
        growth_limit=13,
    ),
    "jobs-least-stranded": Study(
        "Replay 960 GPU jobs on 24 nodes under `easy`, with the policy `least-stranded`",
        partial(with_jobs, policy="least-stranded"),
        limit=12,
        growth_limit=12,
    ),
    "jobs-checkpoints": Study(
        "Replay 960 GPU jobs on 24 nodes under `easy`, with checkpoints and node failures",
        partial(with_jobs, checkpoints=k8slab.Checkpoints("10m", restart_cost=30), faults=FAULTS),
        limit=12,
        growth_limit=18,
    ),
    "jobs-tiresias-locality": Study(
        "Replay 960 GPU jobs on 24 nodes under `tiresias`, with a speed model",
        partial(with_jobs, queue="tiresias", speed=sim.LocalitySpeed(across_nodes=0.8)),
        limit=9,
        growth_limit=18,
    ),
    "jobs-kueue": Study(
        "Replay 960 GPU jobs on 24 nodes under Kueue, with eight queues that reclaim their quota",
        with_kueue,
        limit=30,
        growth_limit=18,
    ),
    "jobs-kueue-labels": Study(
        "Replay 960 GPU jobs on 24 nodes under Kueue, with a flavor that has node labels",
        partial(with_kueue, node_labels={"pool": "a100"}),
        limit=50,
        growth_limit=18,
    ),
}
# The digest of each study on FEW_NODES nodes.
ANSWERS = {
    "services-fixed": "821ecb",
    "services-autoscaler": "b7bfcc",
    "services-karpenter": "7d1923",
    "services-preemption": "ff9053",
    "services-descheduler": "821ecb",
    "jobs-easy": "afafae",
    "jobs-fgd": "d92127",
    "jobs-least-stranded": "62c263",
    "jobs-checkpoints": "68b03c",
    "jobs-tiresias-locality": "52fff6",
    "jobs-kueue": "26db42",
    "jobs-kueue-labels": "26db42",
}


@cache
def measure(name, nodes):
    simulation = STUDIES[name].build(nodes)

    def job():
        run = simulation.run(UNTIL[name.partition("-")[0]], progress=False)
        assert run.metrics["pods_placed"][0] > sized(40, 10) * nodes
        return partial(checked_bindings, run, has_jobs=name.startswith("jobs"))

    return cpu(job)


def checked_bindings(run, has_jobs):
    """Check the final state of a run, and return its bindings."""
    run.world.state.check()
    if has_jobs:
        assert (run.frames.jobs["status"] == "completed").all()
    return run.frames.pods[["pod", "node", "bound_s"]]


@pytest.mark.published
@pytest.mark.parametrize("name", STUDIES)
def test_study(name):
    study = STUDIES[name]
    measure(name, sized(FEW_NODES // 2, FEW_NODES))  # imports and first calls
    small = measure(name, FEW_NODES)
    assert_full_size(small.answer == ANSWERS[name])
    large = measure(name, MANY_NODES)
    check_answer(small.answer, large.answer)
    ratio = large.seconds / measure(PLAIN[name.partition("-")[0]], MANY_NODES).seconds
    report(name, f"{ratio:.1f} times the plain study, limit {study.limit:g}")
    publish_growth(study.description, small.seconds, large.seconds, limit=study.growth_limit)
    assert_full_size(ratio <= study.limit)


# A queue that preempts evaluates its order for all running jobs at each event, so its time is quadratic.
LARGE_GROWTH_LIMITS = {
    "jobs-easy": 30,
    "jobs-fgd": 25,
    "jobs-least-stranded": 35,
    "jobs-checkpoints": 30,
    "jobs-tiresias-locality": 130,
    "jobs-kueue": 25,
}


@pytest.mark.published
@pytest.mark.parametrize("name", LARGE_GROWTH_LIMITS)
def test_job_study_on_a_large_cluster(name):
    measure(name, FEW_NODES)  # imports and first calls
    small = measure(name, sized(200, FEW_NODES))
    large = measure(name, sized(2000, MANY_NODES))
    check_answer(small.answer, large.answer)
    description = STUDIES[name].description.replace("960", "8,000").replace("24 nodes", "200 nodes")
    publish_growth(description, small.seconds, large.seconds, limit=LARGE_GROWTH_LIMITS[name])

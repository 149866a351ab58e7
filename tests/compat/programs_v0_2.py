"""What users do with the files of release 0.2.0, and seeded programs for the features that it added."""

import shutil
import tempfile
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path

import pandas as pd

import k8slab
from k8slab.infrastructure import LocalNetwork, SqliteLogStore, SqlStorage, VirtualClock
from tests.compat.programs_v0_1_later import quietly

STORED = Path(__file__).with_name("v0_2") / "stored"
MEMBERS = ["a", "b", "c"]
JOB_COLUMNS = ["job", "start_s", "end_s", "preemptions"]


def template(image):
    return k8slab.Pod("web", "web", "default", "", k8slab.PodPhase.PENDING, image)


def jobs():
    rows = range(40)
    return pd.DataFrame(
        {
            "job": [f"job-{row}" for row in rows],
            "tenant": [("vision", "speech")[row % 3 == 0] for row in rows],
            "submit": [170 * row for row in rows],
            "duration": [300 + row * 977 % 4000 for row in rows],
            "gpus": [2 ** (row * 7 % 3) for row in rows],
        }
    )


def quotas():
    def manifest(kind, name, **spec):
        return {"apiVersion": "kueue.x-k8s.io/v1beta2", "kind": kind, "metadata": {"name": name}, "spec": spec}

    flavor = {"name": "a100", "resources": [{"name": "nvidia.com/gpu", "nominalQuota": 8}]}
    groups = [{"coveredResources": ["nvidia.com/gpu"], "flavors": [flavor]}]
    objects = [manifest("ResourceFlavor", "a100")]
    for team in ("vision", "speech"):
        objects.append(manifest("LocalQueue", team, clusterQueue=team))
        objects.append(
            manifest(
                "ClusterQueue",
                team,
                cohortName="lab",
                namespaceSelector={},
                resourceGroups=groups,
                preemption={"reclaimWithinCohort": "Any"},
            )
        )
    return k8slab.Kueue(objects, eviction_delay="30s")


def replayed(**settings):
    cluster, workload = k8slab.datasets.load_trace(jobs()).pool(gpus=16)
    return k8slab.Simulation(cluster, workload, **settings).run("completion", progress=False).frames.jobs[JOB_COLUMNS]


def stepped():
    import gymnasium

    import k8slab.envs  # noqa: F401

    environment = gymnasium.make("k8slab/Placement-v0").unwrapped
    environment.reset(seed=3)
    return [float(environment.step(int(environment.action_masks().argmax()))[1]) for _ in range(20)]


def opened(name):
    """Open a copy of a stored folder, and render its report."""
    with tempfile.TemporaryDirectory() as scratch:
        result = k8slab.load(shutil.copytree(STORED / name, Path(scratch, name)))
        result.to_html(Path(scratch, "again.html"))
        if name == "run":
            return {"pods": result.frames["pods"]}
        return {"runs": result.frame.drop(columns="seconds", errors="ignore")}


def settle(members, clock):
    for _ in range(120):
        clock.advance(0.5)
        for member in members:
            member.step()


@contextmanager
def on_database(folder):
    clock = VirtualClock()
    with k8slab.KubernetesOrchestrator(storage=SqlStorage(f"sqlite:///{folder}/lab.db"), clock=clock) as lab:
        yield lab, partial(settle, [lab], clock)


@contextmanager
def on_raft(folder):
    clock, network = VirtualClock(), LocalNetwork()
    with ExitStack() as stack:
        stores = [stack.enter_context(closing(SqliteLogStore(f"{folder}/{name}.db"))) for name in MEMBERS]
        members = [
            stack.enter_context(
                k8slab.KubernetesOrchestrator(name, peers=MEMBERS, network=network, clock=clock, store=store)
            )
            for name, store in zip(MEMBERS, stores, strict=True)
        ]
        settle(members, clock)
        yield next(member for member in members if member.is_leader), partial(settle, members, clock)


def rolled_back(opener):
    with (
        tempfile.TemporaryDirectory() as scratch,
        opener(shutil.copytree(STORED / "orchestrator", Path(scratch, "copy"))) as (lab, wait),
    ):
        before = sorted(pod.container_image for pod in lab.pods.list_pods())
        lab.rollback("web")
        for _ in range(3):
            wait()
        return {"before": before, "after": sorted(pod.container_image for pod in lab.pods.list_pods())}


PROGRAMS = {
    **{f"stored {name}": partial(opened, name) for name in ("run", "replay", "counterfactual")},
    **{f"queue {name}": partial(replayed, queue=name) for name in ("srtf", "srsf", "tiresias")},
    "checkpoints": lambda: replayed(queue="srtf", checkpoints=k8slab.Checkpoints("5m", restart_cost=20)),
    "kueue": lambda: replayed(kueue=quotas()),
    "environment": stepped,
    "stored database": partial(rolled_back, on_database),
    "stored raft logs": partial(rolled_back, on_raft),
}
PROGRAMS = {name: partial(quietly, program) for name, program in PROGRAMS.items()}

"""Jobs inside the compiled pod loop give the results of a step-by-step run."""

from random import Random

import pytest

from k8slab import Cluster, Simulation, Workload
from k8slab import simulation as sim
from k8slab.domain.metrics.run_tables import TABLES
from k8slab.policies.incremental.placer import Placer

DURATIONS = [
    sim.Exponential("2m"), sim.Fixed("90s"), sim.Uniform(10, 200), sim.LogNormal("1m"), sim.Weibull("2m", 0.7),
    sim.Empirical([0, 30, 30, 60, 60, 90, 120, 300]),
]  # fmt: skip


def random_simulation(seed):
    random = Random(seed)
    nodes = random.choice([3, 6, 20])
    frame = {"node": [f"node-{row}" for row in range(nodes)], "cpu": 8, "memory": "32Gi", "gpu": random.choice([0, 2])}
    priorities = random.choice([[0], [0], [0, 5, 10]])
    parts = [
        sim.Job(
            f"job{number}",
            {"cpu": random.choice([1, 2, 3]), "memory": "1Gi", "gpu": random.choice([0, frame["gpu"] // 2])},
            namespace=random.choice(["default", "other"]),
            labels=random.choice([{}, {"app": f"app{number % 2}"}]),
            tolerations=random.choice([(), ("dedicated:NoSchedule",)]),
            priority=random.choice(priorities),
            completions=random.choice([1, 20, 120]),
            parallelism=random.choice([1, 4, 12]),
            backoff_limit=50,
            at=random.choice([0, "5m"]),
            durations=random.choice(DURATIONS),
            startup=random.choice([0, "5s"]),
            usage=sim.Usage(spread=random.choice([0, 0.3])),
        )
        for number in range(random.choice([1, 3, 6]))
    ]
    shapes = Workload.from_frame({"pod": ["a", "b"], "cpu": [1, 2], "memory": "1Gi"})
    web = sim.Deployment("web", {"cpu": "500m"}, replicas=2, load=sim.Load("2", swing=0.8, period="30m"))
    parts += random.choice([[], [sim.PodStream("batch", shapes, sim.Poisson("30s"), sim.Exponential("2m"))]])
    scalers = random.choice([[], [sim.HorizontalAutoscaler("web", 2, 8)], [sim.Descheduler()]])
    faults = random.choice([[], [sim.NodeFailures(mtbf="3h", repair="8m")]])
    policy = random.choice(["kube-default", "best-fit"])
    return Simulation(
        Cluster.from_frame(frame), [*parts, web], policy=policy, autoscalers=scalers, faults=faults, seed=seed
    )


def results(run):
    world = run._world
    world.state.check()
    tables = {"journal": world.state.journal.columns(), **{name: world.sink.columns(name) for name in TABLES}}
    columns = {(table, name): repr(column.tolist()) for table in tables for name, column in tables[table].items()}
    pods = world.state.pod_columns(world.workloads.members()[0])
    templates = [(pods.labels_of(pod), pods.tolerations[pod], pods.specs[pod]) for pod in range(len(pods))]
    return columns, run.frames.pods.to_csv(), world.usage.steady(1).tolist(), templates, world.scheduler.attempts


def fast_forwarded(run):
    return sum(use.attempts for use in run.placement_paths if use.path == "fast-forward")


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", range(12))
@pytest.mark.filterwarnings("ignore:Pods used more CPU")
def test_random_jobs_equal_step_by_step_run(seed, monkeypatch):
    quick = results(random_simulation(seed).run("40m", progress=False))
    monkeypatch.setattr("k8slab.simulation.runtime.placement.PlacementService", Placer)
    assert quick == results(random_simulation(seed).run("40m", progress=False))


@pytest.mark.long
@pytest.mark.compiled
def test_job_is_fast_forwarded_after_its_first_pods():
    job = sim.Job("web", {"cpu": "1"}, completions=300, parallelism=10, durations=sim.Exponential("1m"))
    run = Simulation(Cluster.synthetic(10), job).run("completion", progress=False)
    assert run.frames.pods["pod"].tolist() == [f"web-{number}" for number in range(300)]
    assert fast_forwarded(run) >= 280


def test_custom_distribution_is_drawn_only_for_created_pods():
    class Counting:
        drawn = 0

        def draw(self, count, rng):
            self.drawn += count
            return sim.Exponential("1m").draw(count, rng)

    durations = Counting()
    job = sim.Job("web", {"cpu": "1"}, completions=300, parallelism=2, durations=durations)
    assert len(Simulation(Cluster.synthetic(10), job).run("5m", progress=False).frames.pods) == durations.drawn

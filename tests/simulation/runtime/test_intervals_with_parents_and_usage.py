"""Fast-forward intervals release dependent pods and follow the usage of nodes, as a step-by-step run does."""

from unittest import mock

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.simulation.jobs import dependencies
from k8slab.simulation.runtime.fast_forward import FastForwarder
from tests.support.simulation.jobs import job, nodes, run, trace, with_parents

pytestmark = [pytest.mark.long, pytest.mark.compiled, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]
PODS = 120


@k8slab.node_score
def coolest(node, pod):
    return -node.usage_cpu_milli - node.usage_memory_bytes / 2**22


def samples(workload, rng, times):
    names = np.repeat(list(workload.names)[10:], len(times))
    cpu = [f"{milli}m" for milli in rng.integers(50, 1000, len(names))]
    return pd.DataFrame({"pod": names, "time": np.resize(times, len(names)), "cpu": cpu})


def scenario(features, seed):
    """Return the arguments of `run` for single pods with many simultaneous events, some of which wait."""
    rng = np.random.default_rng(seed)
    jobs = [
        job(f"j{number}", int(rng.integers(60)) * 10, int(rng.integers(25)) * 5, int(rng.choice([1, 1, 2, 4])))
        for number in range(PODS)
    ]
    for item in jobs if "priorities" in features else ():
        item["priority"] = int(rng.integers(3))
    workload = with_parents(trace(*jobs), rng) if "parents" in features else trace(*jobs)
    settings = {
        "cluster": nodes(8, 6, 8, 4),
        "workload": [workload],
        "seed": seed,
        "until": ("completion", 500)[seed % 2],
    }
    machine = sim.InstanceType(name="m8", resources={"cpu": 8, "memory": "64Gi"}, price_per_hour=1, boot="40s")
    groups = [sim.NodeGroup(name="g", instance_type=machine, initial=1, min_size=1, max_size=4)]
    by_feature = {
        "faults": {"faults": [sim.NodeFailures(mtbf="20m", repair="90s"), sim.PodCrashes(mtbf="1h")]},
        "job": {"workload": [workload, sim.Job("job", {"cpu": 1}, completions=20, parallelism=2, durations=30)]},
        "autoscaler": {"cluster": sim.cluster_of(groups), "autoscalers": [sim.ClusterAutoscaler(groups=groups)]},
        "shares": {"policy": coolest, "usage": sim.Usage(cpu=0.5, memory=0.6, spread=0.3)},
        "table": {"policy": coolest, "usage": samples(workload, rng, [0, 120, 245, 400])},
        "drawn": {"policy": coolest, "usage": sim.RandomUsage(cpu=0.4, memory=0.4, spread=0.1)},
        "throttled": {"policy": coolest, "usage": sim.Usage(cpu=1.1)},
    }
    for feature in features:
        settings |= by_feature.get(feature, {})
    return settings


def compiled_attempts(features, seed):
    """Assert that both ways to run a scenario agree, and return the number of attempts in the compiled loop."""
    settings = scenario(features, seed)
    with mock.patch.object(dependencies, "_FOLLOWERS", (0, 256)[seed // 2 % 2]):
        compiled = run(**settings)
    with mock.patch.object(FastForwarder, "fast_forward", return_value=False):
        stepwise = run(**settings)
    pd.testing.assert_frame_equal(compiled.world.state.journal.to_frame(), stepwise.world.state.journal.to_frame())
    pd.testing.assert_frame_equal(compiled.frames.events, stepwise.frames.events)
    assert compiled.until_ns == stepwise.until_ns
    assert compiled.world.scheduler.attempts == stepwise.world.scheduler.attempts
    compiled.world.state.check()
    return sum(use.attempts for use in compiled.placement_paths if use.path == "fast-forward")


@pytest.mark.parametrize(("seed", "feature"), list(enumerate(["none", "job", "priorities", "faults", "autoscaler"])))
def test_interval_releases_dependent_pods(seed, feature):
    assert compiled_attempts(("parents", feature), seed) > 0


@pytest.mark.parametrize(
    ("seed", "features"), list(enumerate([("shares", "faults"), ("table", "parents"), ("drawn",), ("throttled",)]))
)
def test_interval_follows_the_usage_that_a_node_score_reads(seed, features):
    assert compiled_attempts(features, seed) > 0

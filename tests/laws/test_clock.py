"""A run has one clock: dates give the result of their offsets from time 0, whichever date that is."""

import pickle

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis import Energy
from tests.laws.evidence import runs_differ

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

NODES = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 8, "memory": "32Gi"})


def study(seed, origin):
    """Return a random study. With an origin, its times are dates, and each input begins at another one."""
    rng = np.random.default_rng(seed)
    first_s = rng.permutation([0, 600, 1200])  # of the load, the jobs and the usage

    def times(seconds):
        return seconds if origin is None else pd.Timestamp(origin) + pd.to_timedelta(seconds, unit="s")

    steps_s = np.arange(12) * 600
    cores = rng.integers(1, 6, 12)
    load = pd.Series(cores, index=times(first_s[0] + steps_s))
    if origin is None and first_s[0]:  # Without dates, a load counts from its first sample.
        load = pd.concat([pd.Series(cores[0], index=np.arange(0, first_s[0], 600)), load])
    jobs = {"count": 1, "arrival_s": times(first_s[1] + steps_s), "duration_s": rng.integers(60, 3000, 12)}
    usage = {"workload": "db", "time": times(first_s[2] + steps_s), "cpu": rng.integers(1, 4, 12) / 4}
    # The conditions and the failures begin before time 0, which only dates can say.
    skipped = 3 if origin is None else 0
    carbon = {"time": times(np.arange(-3, 20)[skipped:] * 600), "carbon_intensity": rng.integers(50, 500, 23)[skipped:]}
    outages_s = np.array([-5000, rng.integers(1, 6000)])[origin is None :]
    return k8slab.Simulation(
        NODES,
        [
            sim.Deployment("web", {"cpu": 1}, replicas=3, load=load),
            sim.Deployment("db", {"cpu": 1}),
            k8slab.Workload.from_frame({**jobs, "cpu": 3, "memory": "1Gi"}),
        ],
        usage=pd.DataFrame(usage),
        faults=[sim.ListedFailures(events=[{"at": at, "node": "a", "duration": 900} for at in times(outages_s)])],
        reporters=[Energy({"node_type": ["*"], "idle_watts": 50, "max_watts": 200}, pd.DataFrame(carbon))],
    )


@pytest.mark.mostly_long
@pytest.mark.parametrize("seed", range(6))
def test_dates_equal_their_offsets(seed):
    expected = study(seed, None).run("2h")
    for origin in "2009-12-31 23:30", "2026-03-01 16:00:00.25":
        simulation = pickle.loads(pickle.dumps(study(seed, origin))).replaced(seed=1).replaced(seed=0)
        run = simulation.run("2h")
        assert not runs_differ(run, expected)
        assert run.metrics["carbon"][0] == pytest.approx(expected.metrics["carbon"][0])

"""A user's failure detector, with and without heartbeats from before the run."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim


class Timeout:
    memory = 1

    def deadlines(self, arrivals_ns):
        return arrivals_ns + 25 * 10**9


class Percentile:
    memory = 1001

    def deadlines(self, arrivals_ns):
        gaps = pd.Series(arrivals_ns).diff().fillna(10e9).rolling(1000, min_periods=1)
        return arrivals_ns + (1.1 * gaps.quantile(0.95, interpolation="higher")).to_numpy("int64")


class Impatient:
    """Waits 1 s after the first heartbeat that it sees, and 15 s after the others."""

    memory = 2

    def deadlines(self, arrivals_ns):
        return arrivals_ns + np.where(np.arange(len(arrivals_ns)), 15, 1) * 10**9


def simulate(faults, until="1h", **health):
    web = sim.Deployment("web", {"cpu": 1}, replicas=3)
    return k8slab.Simulation(k8slab.Cluster.synthetic(6), web, faults=faults, health=sim.Health(**health)).run(until)


@pytest.mark.long
def test_rewritten_timeout_gives_the_built_in_metrics():
    faults = [sim.NodeFailures(mtbf="2h", repair="10m"), sim.LostHeartbeats(probability=0.1)]
    own, built_in = (simulate(faults, detector=detector) for detector in (Timeout(), sim.FixedTimeout("25s")))
    np.testing.assert_equal(own.metrics, built_in.metrics)
    assert own.frames.detectors[["found", "wrong"]].all(axis=None)


@pytest.mark.long
def test_learning_detector_without_history_raises_the_false_alarms_of_a_direct_count():
    loss = [sim.LostHeartbeats(probability=0.1)]
    warm, cold = (simulate(loss, detector=Percentile(), heartbeat_history=history) for history in (True, False))
    beats = [cold.world.parts.lives.heartbeats.arrivals(node, -(10**10)) for node in range(6)]
    expected = sum((np.append(times[1:], cold.until_ns) > Percentile().deadlines(times)).sum() for times in beats)
    assert cold.frames.detectors["wrong"].item() == expected < warm.frames.detectors["wrong"].item() / 2
    assert "perfect heartbeats from before the run" in warm.methods()
    assert "without a history" in cold.methods()


@pytest.mark.mostly_long
@pytest.mark.parametrize(("history", "false_alarms"), [(True, 0), (False, 5)])
def test_start_without_history_affects_healthy_nodes_and_misses_no_outage(history, false_alarms):
    outage = sim.ListedFailures(events=[{"node": k8slab.Cluster.synthetic(6).names[0], "at": 0, "duration": "1m"}])
    run = simulate([outage], "2m", detector=Impatient(), heartbeat_history=history)
    assert run.frames.detectors.loc[0, ["found", "wrong"]].tolist() == [1, false_alarms]

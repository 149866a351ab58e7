"""Quiet syncs in one compiled call against the same syncs, one at a time."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.application.pod_autoscaling.horizontal_sampled import SampledSyncs
from k8slab.simulation.pod_autoscaling import scaling_record
from k8slab.simulation.pod_autoscaling.scaling_record import ScalingRecord

pytestmark = pytest.mark.long


def random_run(seed):
    """Two services under HPAs. The arrivals and ends of other pods cut intervals short, which undoes syncs."""
    rng = np.random.default_rng(seed)
    parts, scalers = [], []
    for name in "web", "api":
        load = pd.Series(rng.uniform(0.2, 2, 12), index=np.arange(12) * 600)
        parts.append(sim.Deployment(name, {"cpu": 0.5}, replicas=2, startup=int(rng.integers(40)), load=load))
        scale_down = sim.ScalingBehavior(window=int(rng.integers(1, 400)))
        scalers.append(sim.HorizontalAutoscaler(name, 1, int(rng.integers(3, 8)), target=60, scale_down=scale_down))
    times = {"arrival": np.sort(rng.uniform(0, 7200, 60)), "duration": rng.uniform(10, 900, 60)}
    pods = {"pod": [f"p{index}" for index in range(60)], "cpu": 1, "memory": "1Gi"}
    parts.append(k8slab.Workload.from_frame(pods | times))
    nodes = k8slab.Cluster.from_frame({"count": [3], "cpu": 4, "memory": "8Gi"})
    return k8slab.Simulation(nodes, parts, autoscalers=scalers).run("2h")


@pytest.mark.parametrize(("seed", "samples"), [(0, 2016), (1, 50), (2, 7)])
def test_quiet_syncs_give_the_run_of_single_syncs(seed, samples, monkeypatch):
    monkeypatch.setattr(scaling_record, "SAMPLES", samples)
    batch_sizes = []
    record_quiet = ScalingRecord.record_quiet

    def counted(record, syncs):
        batch_sizes.append(len(syncs.times_ns))
        record_quiet(record, syncs)

    monkeypatch.setattr(ScalingRecord, "record_quiet", counted)
    together = random_run(seed)
    assert max(batch_sizes) > 10

    batch_sizes.clear()
    monkeypatch.setattr(SampledSyncs, "is_never_idle", False)
    single = random_run(seed)
    assert not batch_sizes
    assert len(single.frames.scaling) > 5
    for name in "autoscaling", "scaling", "events", "pods":
        pd.testing.assert_frame_equal(together.frames[name], single.frames[name])

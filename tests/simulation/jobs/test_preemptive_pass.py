"""The pass of a preemptive queue equals one without shortcuts, also for the jobs that the compiled loop declines."""

from random import Random

import numpy as np
import pandas as pd
import pytest

from k8slab import Checkpoints, QueuePolicy
from k8slab import simulation as sim
from k8slab.simulation.jobs import progress
from tests.reference.naive_preemptive_pass import NaivePass
from tests.support.simulation.jobs import ZONE, nodes, random_jobs, run_stepwise, trace

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]
QUEUES = ["srtf", "tiresias:40,200", "priority", QueuePolicy(lambda job: job.remaining_s, "wait", preemption="restart")]
ODDITIES = [{"min_count": 1}, {"cores": [4, 2, 2]}, {"topology": ZONE}]


@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", range(8))
def test_pass_equals_a_pass_that_visits_every_job(seed, monkeypatch):
    random = Random(seed)
    jobs = random_jobs(np.random.default_rng(seed), 30, gpus=seed % 3 == 0)
    for item in jobs:
        item |= {"priority": random.randrange(3), "submit": item["submit"] // 2}
        if random.random() < 0.3:
            item |= random.choice(ODDITIES)
    inputs = nodes(8, 6, 8, 8, zones="aabb", gpus=4), trace(*jobs), "15m"
    settings = {
        "queue": QUEUES[seed % len(QUEUES)],
        "checkpoints": random.choice([None, Checkpoints(15, 4, 1)]),
        "faults": random.choice([[], [sim.ListedFailures(events=[{"node": "n0", "at": 125, "duration": 400}])]]),
        "health": random.choice([None, sim.Health(drains=[sim.Drain(node="n2", at=150, uncordon="2m")])]),
    }
    fast = run_stepwise(*inputs, **settings)
    monkeypatch.setattr(progress, "PreemptivePass", NaivePass)
    naive = run_stepwise(*inputs, **settings)
    assert fast.frames.jobs["preemptions"].any()
    pd.testing.assert_frame_equal(fast.world.state.journal.to_frame(), naive.world.state.journal.to_frame())
    assert fast.world.scheduler.attempts == naive.world.scheduler.attempts

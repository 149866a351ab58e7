"""A job queue places pods by the scores of fgd."""

import pytest

from tests.support.simulation.jobs import ZONE, job, nodes, run, trace

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


@pytest.mark.long
@pytest.mark.compiled
def test_share_fills_the_gap_that_a_whole_gpu_cannot_use():
    # The free half of the first GPU is a fragment for z. Filling it leaves none, and using another GPU leaves two.
    # The gang w makes both jobs wait, so that they start from the queue.
    jobs = [
        job("w", 0, 100, 4, pods=2, topology=ZONE),
        job("x", 0, 100, 1, pods=2, topology=ZONE, gpu_milli=500),
        job("z", 0, 100, 1, gpu_milli=1000),
    ]
    pods = run(nodes(4, 4, zones="aa", gpus=1), trace(*jobs), policy="fgd").frames.pods
    first, second, whole = pods["node"].tolist()[2:]
    assert first == second != whole

"""A job queue places pods by the scores of fgd."""

import pytest

from tests.support.simulation.jobs import job, nodes, run, trace

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def test_share_fills_the_gap_that_a_whole_gpu_cannot_use():
    # The free half of the first GPU is a fragment for z. Filling it leaves none, and using another GPU leaves two.
    jobs = [job("x", 0, 100, 1, gpu_milli=500), job("y", 1, 100, 1, gpu_milli=500), job("z", 2, 100, 1, gpu_milli=1000)]
    placed = run(nodes(4, 4, gpus=1), trace(*jobs), policy="fgd").frames.pods["node"].tolist()
    assert placed[0] == placed[1] != placed[2]

"""The FGD study's tables equal those of a reference implementation written from the specification."""

from __future__ import annotations

import numpy as np
import pytest

from k8slab.experiments.fgd.run import curves, run_fgd
from k8slab.experiments.fgd.trace import TRACES, read_trace
from tests.reference import naive_fgd_study
from tests.support.paths import SHARED

DATA = SHARED / "data" / "openb"
# test_study.py compares the same runs of these traces with the published values.
PUBLISHED_VARIANTS = ("cpu100", "gpushare60", "gpuspec20", "multigpu40")

pytestmark = [
    pytest.mark.long,  # its compilation and 13 traces take minutes
    pytest.mark.skipif(not DATA.is_dir(), reason="the traces are not part of the project"),
]


@pytest.mark.parametrize("trace", [trace for trace in TRACES if trace not in PUBLISHED_VARIANTS])
def test_curves_match_the_reference(trace):
    """The default trace ties the reference to the published values. The others have no published values."""
    read = read_trace(DATA, trace)
    arrivals = read.arrivals(42)
    for policy, expected in naive_fgd_study.curves(DATA, trace, 42).items():
        table = curves(run_fgd(read, policy, 42, arrivals))
        ours = np.stack([table.allocation, table.frag_amount, table.frag_ratio])
        assert np.array_equal(ours, expected, equal_nan=True), policy


def test_reference_random_stream_matches_go():
    random = naive_fgd_study.Random(42)
    assert [random.draw() for _ in range(3)] == [3440579354231278675, 608747136543856411, 5571782338101878760]

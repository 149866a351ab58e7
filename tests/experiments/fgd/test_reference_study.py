"""The FGD study's tables equal those of a reference implementation written from the specification."""

import numpy as np
import pytest

from k8slab.experiments.fgd.run import curves, run_fgd
from k8slab.experiments.fgd.trace import TRACES, read_trace
from tests.reference import naive_fgd_study
from tests.support.paths import SHARED

DATA = SHARED / "data" / "openb"

pytestmark = [
    pytest.mark.long,  # its compilation and 17 traces take minutes
    pytest.mark.skipif(not DATA.is_dir(), reason="the traces are not part of the project"),
]


@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("trace", TRACES)
def test_curves_match_the_reference(trace):
    """This also covers traces whose published values are unavailable."""
    for policy in naive_fgd_study.CODE:
        table = curves(run_fgd(read_trace(DATA, trace), policy, 42))
        ours = np.stack([table.allocation, table.frag_amount, table.frag_ratio])
        assert np.array_equal(ours, naive_fgd_study.curves(DATA, trace, policy, 42), equal_nan=True)


def test_reference_random_stream_matches_go():
    random = naive_fgd_study.Random(42)
    assert [random.draw() for _ in range(3)] == [3440579354231278675, 608747136543856411, 5571782338101878760]

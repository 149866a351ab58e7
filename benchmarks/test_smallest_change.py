"""CPU time to find the smallest change that makes a pod schedulable."""

import time

import pytest

import k8slab
from benchmarks.sizes import assert_full_size, check_answer
from k8slab.experiments.scheduling.smallest_change import smallest_change
from tests.support.scheduling.unschedulable_pods import LARGE_CASES, LARGE_IDS, large


@pytest.mark.benchmark(timer=time.process_time)
@pytest.mark.parametrize(("spec", "size", "sets", "complete"), LARGE_CASES, ids=LARGE_IDS)
def test_smallest_change_on_5000_nodes(benchmark, spec, size, sets, complete):
    found = benchmark.pedantic(smallest_change, (k8slab.policy("kube-default"), *large(spec), 0))
    check_answer(found.size, len(found.changes), found.complete)
    assert (found.size, len(found.changes), found.complete) == (size, sets, complete)
    assert_full_size(benchmark.stats.stats.median < 2)

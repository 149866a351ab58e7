"""The order in which the fast-forward loop retries pending pods, against NumPy."""

import numpy as np
import pytest

from k8slab.kernels.runtime.fast_forward import _sort_batch
from k8slab.kernels.runtime.fast_forward_columns import IntervalPods, RetryRules
from k8slab.kernels.runtime.loop_buffers import set_backoff_windows


def random_pods(count: int, rng: np.random.Generator) -> IntervalPods:
    zeros, yes = np.zeros(count, dtype=np.int64), np.ones(count, dtype=np.bool_)
    priority, failures, since_ns = rng.integers(-1, 2, count), rng.integers(1, 7, count), rng.integers(90, 100, count)
    return IntervalPods(np.arange(count), zeros, zeros, priority, yes, yes, failures, since_ns, rng.permutation(count))


@pytest.mark.parametrize("count", [0, 1, 2, 3, 200])
def test_batch_is_sorted_by_window_priority_and_sequence(count):
    rng = np.random.default_rng(count)
    pods, window, batch = random_pods(210, rng), rng.integers(-1, 3, 210), rng.permutation(210)
    head = batch[:count]
    expected = [*head[np.lexsort((pods.sequence[head], -pods.priority[head], window[head]))], *batch[count:]]
    _sort_batch(batch, count, window, pods)
    assert batch.tolist() == expected


@pytest.mark.parametrize("backs_off", [True, False])
def test_backoff_windows_match_numpy(backs_off):
    rng = np.random.default_rng(0)
    pods, pending, window = random_pods(200, rng), rng.permutation(200)[:150], np.full(200, -7)
    rules = RetryRules(np.array([0, 4, 8, 16, 20]), 4, backs_off, 300, 30, np.zeros(0, dtype=np.bool_))
    ends = (pods.since_ns + rules.backoff_ns.take(pods.failures, mode="clip")) // 4
    expected = window.copy()
    expected[pending] = np.where((ends >= 101 // 4) & backs_off, ends, -1)[pending]
    set_backoff_windows(101, pending, pods, rules, window)
    assert window.tolist() == expected.tolist()

"""The write latency of a lab follows from its requests and its frame of operations."""

import numpy as np
import pandas as pd
import pytest

from k8slab import raft

END_MS = 2500


@pytest.mark.mostly_long
@pytest.mark.parametrize("seed", range(20))
def test_write_latency_counts_from_the_time_of_the_request(seed):
    rng = np.random.default_rng(seed)
    # Each request has its own value, by which its operation is found.
    requests = [
        raft.Request(f"{due_ms}ms", int(rng.integers(3)), str(rng.choice(["put", "append", "get"])), "x", value)
        for value, due_ms in enumerate(rng.integers(500, END_MS, 60))
    ]
    crash = raft.Crash(f"{rng.integers(1500, END_MS)}ms", raft.LEADER)
    run = raft.RaftLab(int(rng.integers(1, 5)), seed).run(*requests, crash, until=f"{END_MS}ms")

    due = pd.Series({request.value: request.at_ns / 1e6 for request in requests if request.kind != "get"})
    operations = run.operations().query("key == 'x'").set_index("argument").loc[due.index]
    sent, answered = operations["invoked_ns"] / 1e6, operations["returned_ns"] / 1e6
    is_finished = answered < END_MS
    waits = answered.clip(upper=END_MS) - due
    is_unfinished = ~is_finished & ((sent >= END_MS) | (waits > (answered - sent)[is_finished].median()))
    counted = waits[is_finished | is_unfinished]
    assert run.linearizable
    assert run.metrics["writes_unfinished"] == is_unfinished.sum()
    assert run.metrics["write_latency_median_ms"] == pytest.approx(counted.median())
    assert run.metrics["write_latency_p99_ms"] == pytest.approx(counted.quantile(0.99))
    assert sorted(run.commit_latency().query("key == 'x'")["latency_ns"] / 1e6) == pytest.approx(sorted(answered - due))

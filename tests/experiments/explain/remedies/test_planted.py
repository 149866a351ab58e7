"""In runs with one planted bottleneck, the main cause is the planted one, and its remedy removes most of the wait.

K8SLAB_PLANTED=FIRST-LAST selects the seeds. With `-s`, the test prints the figures of docs/fidelity.md.
"""

import os

import pandas as pd
import pytest

from tests.support.simulation.planted import FAMILIES, verdict_of

MIN_HIT_RATE = 0.9


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize("count", [1, pytest.param(len(FAMILIES), marks=pytest.mark.release)])
def test_cause_and_remedy_match_the_planted_bottleneck(count):
    first, last = map(int, os.environ.get("K8SLAB_PLANTED", f"0-{count - 1}").split("-"))
    verdicts = [verdict_of(seed) for seed in range(first, last + 1)]
    frame = pd.DataFrame(verdicts).assign(hit=[verdict.is_hit for verdict in verdicts])
    by_family = frame.groupby("family", sort=False).agg(
        runs=("hit", "size"), hits=("hit", "sum"), median_removed_percent=("removed_percent", "median")
    )
    print(f"\n{by_family.round()}\n\n{frame['hit'].sum()} hits in {len(frame)} runs, from {frame['draws'].sum()} draws")
    print(f"Misses:\n{frame[~frame['hit']].round().to_string(index=False)}")
    assert frame["repeated_percent"].tolist() == pytest.approx(frame["removed_percent"].tolist())
    assert frame["hit"].mean() >= MIN_HIT_RATE

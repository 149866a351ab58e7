"""The sentences on the cycles of the descheduler."""

import pandas as pd
import pytest

from k8slab.operations.what_if.applying.descheduling import LaterCycles, describe, no_evictions


def evictions(returning=0):
    return pd.DataFrame({"pod": list("abcd"), "strategy": "S", "returns": [index < returning for index in range(4)]})


@pytest.mark.parametrize(
    ("later", "sentences"),
    [
        (LaterCycles(0), []),
        (LaterCycles(), ["The next cycle evicts none."]),
        (LaterCycles(2, 5), ["Later cycles evict 5 more pods, and cycle 3 evicts none."]),
        (LaterCycles(10, 5, (), True), ["Later cycles keep evicting pods only by PodLifeTime."]),
        (LaterCycles(10, 5, ("x",)), ["After 10 cycles, the pods of x are still being evicted."]),
        (LaterCycles(10, 5, ("x",), True), ["Later cycles evict the pods of x for ever."]),
    ],
)
def test_later_cycles(later, sentences):
    assert describe(evictions(), later) == ["The descheduler's first cycle evicts 4 pods: 4 by S.", *sentences]


@pytest.mark.parametrize(
    ("count", "start"),
    [(1, "The replacement of a returns"), (3, "The replacements of a, b and c "), (4, "The replacements of 4 pods ")],
)
def test_up_to_three_returning_pods_are_named(count, start):
    assert describe(evictions(count), LaterCycles(0))[1].startswith(start)


def test_cycle_without_evictions_has_one_sentence():
    assert describe(no_evictions(), LaterCycles()) == ["The descheduler's first cycle evicts no pod."]

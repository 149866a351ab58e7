"""`Sources` yields what a scan of all copies would, without looking at those that are being fetched."""

from dataclasses import dataclass
from random import Random

import pytest

from k8slab.simulation.start_delays.sources import Sources


@dataclass(eq=False)
class Copy:
    ready_ns: int
    is_removed: bool = False


@pytest.mark.parametrize("seed", range(5))
def test_complete_copies_equal_those_of_a_scan(seed):
    random = Random(seed)
    copies = [Copy(random.randrange(20)) for _ in range(3)]
    sources = Sources(copies)
    for now_ns in range(100):
        copies.append(Copy(now_ns + random.randrange(20)))
        sources.add(copies[-1])
        hastened = random.choice(copies)
        hastened.ready_ns = min(hastened.ready_ns, now_ns)
        sources.add(hastened)
        random.choice(copies).is_removed |= random.random() < 0.5
        expected = [copy for copy in copies if copy.ready_ns <= now_ns and not copy.is_removed]
        assert list(sources.complete(now_ns)) == expected


def test_unfinished_copies_are_not_read_again():
    copies = [Copy(100) for _ in range(10)]
    sources = Sources([*copies, last := Copy(1)])
    for copy in copies:
        del copy.ready_ns, copy.is_removed
    assert list(sources.complete(50)) == [last]

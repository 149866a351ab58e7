"""When the descheduler stops evicting pods from a node, and which pods it skips."""

import pytest

from k8slab.domain.cluster.columns import Taint, Toleration
from k8slab.domain.disruption.descheduling import EvictablePod, NodeUsage, _evict_from_nodes

SOURCE = NodeUsage(0, (4, 4), (4, 4), [EvictablePod(pod, (1, 1)) for pod in range(4)])
EMPTY = NodeUsage(1, (0, 0), (4, 4))


@pytest.mark.parametrize(
    ("free", "keeps", "limit", "admits", "count"),
    [
        ([9, 9], 0, None, True, 4),
        ([9, 2], 0, None, True, 2),
        ([9, 9], 1, None, True, 3),
        ([9, 9], 0, 1, True, 1),
        ([9, 9], 0, None, False, 0),
    ],
)
def test_evictions_end_at_the_first_limit(free, keeps, limit, admits, count):
    victims = _evict_from_nodes([SOURCE], [EMPTY], free, lambda _, used: used[0] > keeps, lambda *_: admits, limit)
    assert len(victims) == count


@pytest.mark.parametrize(
    ("taints", "toleration", "moves"),
    [
        (["a"], Toleration("a"), True),
        (["a"], Toleration("b"), False),
        (["a", "b"], Toleration(operator="Exists"), False),
    ],
)
def test_pod_needs_one_destination_with_a_toleration_for_each_taint(taints, toleration, moves):
    source = NodeUsage(0, (1,), (4,), [EvictablePod(7, (1,), tolerations=(toleration,))])
    destinations = [NodeUsage(1, (0,), (4,), taints=tuple(map(Taint, keys))) for keys in (taints, ["x", "y"])]
    victims = _evict_from_nodes([source], destinations, [4], lambda *_: True, lambda *_: True)
    assert victims == ([(7, 0)] if moves else [])

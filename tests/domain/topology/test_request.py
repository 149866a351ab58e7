"""Invalid topology requests, and the message for one that finds no room."""

import numpy as np
import pytest

from k8slab.domain.cluster.columns import Codes
from k8slab.domain.topology.placement import UNLIMITED, DomainTree, fitting_pods, place
from k8slab.domain.topology.request import Slice, TopologyRequest


def sliced(*levels, **request):
    return TopologyRequest(**request, slices=tuple(Slice(level, 2) for level in levels))


@pytest.mark.parametrize(
    ("wanted", "reason"),
    [
        (sliced("rack", "node", required="rack"), ""),
        (sliced("rack"), ""),
        (sliced(required="node"), ""),
        (sliced("row"), "has no level row"),
        (sliced("rack", preferred="node"), "has the slice level rack above node"),
        (sliced("rack", "rack"), "does not have the slice level rack below rack"),
    ],
)
def test_levels_must_descend(wanted, reason):
    assert wanted.why_unsuited(["rack", "node"]) == reason


def test_request_has_one_level_and_whole_slices():
    assert TopologyRequest("a", "b").why_invalid(4) == "it has both a required and a preferred topology"
    assert sliced("a", required="a").why_invalid(4) == sliced(preferred="a").why_invalid(3) == ""
    assert sliced("a").why_invalid(3) == "the slice size 2 does not divide 3"


def test_scarcest_requested_resource_limits_the_pods():
    free = np.array([[7, 9, -1], [9, 3, 0], [-2, 9, 0]])
    assert fitting_pods(free, np.array([2, 3, 0])).tolist() == [3, 1, 0]
    assert fitting_pods(free[:1], np.zeros(3, np.int64)).tolist() == [UNLIMITED] == [2**31]


@pytest.mark.parametrize(
    ("wanted", "count", "beside", "text"),
    [
        (sliced(required="rack"), 6, None, "room for 5 of 6 pods in one rack"),
        (sliced(preferred="rack"), 10, None, "room for 9 of 10 pods"),
        (sliced("node"), 10, None, "room for 4 of 5 slices"),
        (sliced(required="rack"), 4, np.full(3, -1), "room for 4 of 4 pods in one rack, but not for the leader too"),
    ],
)
def test_message_tells_the_room(wanted, count, beside, text):
    tree = DomainTree(("rack", "node"), {"rack": Codes.of("xxy"), "node": Codes.of("abc")}, 3)
    assert place(tree, wanted, count, np.array([2, 3, 4]), beside) == text

"""The placement search, against a naive one and against the constraints themselves."""

import random
from collections import Counter

import numpy as np
import pytest

from k8slab.domain.cluster.columns import Codes
from k8slab.domain.topology.placement import DomainTree, place
from k8slab.domain.topology.request import Slice, TopologyRequest
from tests.reference import naive_topology

LEVELS = ("block", "rack", "node")


def random_request(draw, has_leader):
    level = draw.randrange(3)
    mode = draw.choice(["required", "preferred", None])
    slices = []
    size = 1
    for at in reversed(range(level if mode else 0, 3)):
        if not has_leader and draw.random() < 0.3:
            size *= draw.randint(1, 3)
            slices.insert(0, Slice(LEVELS[at], size))
    return TopologyRequest(**({mode: LEVELS[level]} if mode else {}), slices=tuple(slices)), size * draw.randint(1, 7)


@pytest.mark.mostly_long
@pytest.mark.parametrize("has_leader", [False, True])
def test_search_equals_the_naive_one_and_keeps_the_constraints(has_leader):
    draw = random.Random(has_leader)
    placed = 0
    for _ in range(600):
        paths = sorted({tuple(draw.choice("abc") for _ in LEVELS) for _ in range(draw.randint(1, 16))})
        pods = [draw.randint(0, 5) for _ in paths]
        beside = [draw.randint(-1, count) for count in pods]
        request, count = random_request(draw, has_leader)
        tree = DomainTree(LEVELS, dict(zip(LEVELS, map(Codes.of, zip(*paths, strict=True)), strict=True)), len(paths))
        found = place(tree, request, count, np.array(pods), np.array(beside) if has_leader else None)
        leaves = dict(zip(paths, zip(pods, beside, strict=True), strict=True))
        expected = naive_topology.place(LEVELS, leaves, request, count, has_leader)
        if isinstance(found, str):
            assert expected is None
            continue
        placed += 1
        taken = Counter(paths[leaf] for leaf in found.pods)
        leader = paths[found.leader] if has_leader else None
        assert (taken, leader) == expected
        assert taken.total() == count
        assert all(taken[path] <= leaves[path][path == leader] for path in paths)
        if request.required:
            depth = LEVELS.index(request.required) + 1
            assert len({path[:depth] for path in (*taken, leader) if path}) == 1
        for level, size in request.slices:
            by_domain = Counter(path[: LEVELS.index(level) + 1] for path in taken.elements())
            assert not any(total % size for total in by_domain.values())
    assert 200 < placed < 550

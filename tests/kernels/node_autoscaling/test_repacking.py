"""Repacking kernels of cluster-autoscaler against the scalar rules."""

import math
from fractions import Fraction

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from k8slab.domain.node_autoscaling.cluster_autoscaler.estimator import PodGroup, decreasing_order, estimate
from k8slab.domain.node_autoscaling.cluster_autoscaler.limiter import EstimationLimiter, Threshold
from k8slab.domain.node_autoscaling.cluster_autoscaler.snapshot import NodeShape, PodShape
from k8slab.kernels.node_autoscaling.cluster_snapshot import ABSENT, CORDONED, SCHEDULABLE, UNREADY
from k8slab.kernels.node_autoscaling.repacking import link_pods_by_node, pack_new, simulate_each_drain
from k8slab.kernels.node_autoscaling.scale_down import (
    EligibilityRules,
    ScaleDownNodes,
    apply_reservations,
    update_eligibility,
)
from tests.support.simulation.refit_cases import fits, refit_cases
from tests.support.strategies import examples


def naive_drains(nodes, where, classes, request, allowed, free, is_open):
    """Return each pod's target node and, per node, the first pod that fits nowhere."""
    targets, stuck = [-1] * len(classes), []
    for node in nodes:
        left, came, failed = [list(has) for has in free], [], -1
        for pod in [p for p in range(len(classes)) if where[p] == node]:
            c = classes[pod]
            found = [
                n for n, has in enumerate(left) if n != node and is_open[n] and allowed[c][n] and fits(request[c], has)
            ]
            if not found:
                failed = pod
                break
            came.append((pod, found[0]))
            left[found[0]] = [has - want for has, want in zip(left[found[0]], request[c], strict=True)]
        stuck.append(failed)
        if failed < 0:
            for pod, there in came:
                targets[pod] = there
    return targets, stuck


def arrays(request, free, allowed):
    nodes = len(free)
    return (
        np.array(request, dtype=np.int64).reshape(-1, 3),
        np.array(allowed, dtype=np.bool_).reshape(len(request), nodes),
        np.array(free, dtype=np.int64).reshape(nodes, 3),
    )


def linked_pods(where, nodes, pods):
    head = np.full(nodes, -1, dtype=np.int64)
    last, following = head.copy(), np.full(pods, -1, dtype=np.int64)
    link_pods_by_node(np.arange(pods), np.array(where, dtype=np.int64), head, last, following)
    return head, following


@pytest.mark.long
@given(refit_cases(), st.randoms(use_true_random=False))
def test_simulate_each_drain_matches_reference(case, random):
    request, free, allowed, classes, where, is_open = case
    nodes = list(range(len(free)))
    random.shuffle(nodes)
    asked, may, room = arrays(request, free, allowed)
    head, following = linked_pods(where, len(free), len(classes))
    target, stuck = np.full(len(classes), -1, dtype=np.int64), np.empty(len(nodes), dtype=np.int64)
    simulate_each_drain(
        np.array(nodes, dtype=np.int64),
        head,
        following,
        np.array(classes, dtype=np.int32),
        asked,
        may,
        room,
        np.array(is_open, dtype=np.bool_),
        target,
        stuck,
    )
    assert room.tolist() == free
    assert (target.tolist(), stuck.tolist()) == naive_drains(nodes, where, classes, request, allowed, free, is_open)


pod_shapes = st.builds(PodShape, st.integers(0, 1100), st.integers(0, 1100))


@pytest.mark.long
@settings(max_examples=examples(200))
@given(
    st.lists(st.tuples(pod_shapes, st.integers(0, 9)), max_size=5),
    st.integers(0, 6),
    st.integers(1, 5),
)
def test_pack_new_matches_estimator(given_groups, limit, pods_a_node):
    groups = [PodGroup(shape, count) for shape, count in given_groups]
    template = NodeShape(1000, 1000, pods_a_node)
    limiter = EstimationLimiter([Threshold(limit, 0)])
    found = estimate(groups, template, {}, limiter)
    order = decreasing_order([group.pod for group in groups], template)
    request = np.array([[g.pod.cpu_milli, g.pod.memory_bytes, 1] for g in groups], dtype=np.int64).reshape(-1, 3)
    counts = np.array([groups[n].count for n in order], dtype=np.int64)
    placed, taken = np.zeros(len(groups), dtype=np.int64), np.zeros(3, dtype=np.int64)
    used = pack_new(
        np.array(order, dtype=np.int32),
        counts,
        request,
        np.ones(len(groups), dtype=np.bool_),
        np.array([1000, 1000, pods_a_node]),
        limit or int(counts.sum()) + len(groups),
        placed,
        taken,
    )
    assert used == found.nodes
    scheduled = [(n, k) for n, k in zip(order, placed.tolist(), strict=True) if k]
    assert scheduled == list(found.scheduled)
    assert taken[2] == placed.sum()


def test_class_rejected_by_template_leaves_empty_node_for_next_class():
    request = np.array([[5, 5, 1], [1, 1, 1]], dtype=np.int64)
    placed, taken = np.zeros(2, dtype=np.int64), np.zeros(3, dtype=np.int64)
    used = pack_new(
        np.array([0, 1], dtype=np.int32),
        np.array([3, 3]),
        request,
        np.array([False, True]),
        np.array([2, 9, 9]),
        5,
        placed,
        taken,
    )
    assert (used, placed.tolist(), taken.tolist()) == (2, [0, 3], [3, 3, 3])


# -- scale-down eligibility ----------------------------------------------------------------

NODE = st.tuples(
    st.booleans(),
    st.integers(0, 3),
    st.integers(-1, 1),
    st.lists(st.integers(0, 4), min_size=3, max_size=3),
    st.lists(st.tuples(st.integers(0, 3), st.integers(0, 2)), min_size=3, max_size=3),
)


def naive_share(has, used, left_out):
    if not used:
        return 0
    return Fraction(used, has - left_out) if has != left_out else math.inf


def naive_is_eligible(node, unready_enabled, thresholds, gpu_group):
    """Resources 0, 1 and 2 are CPU, memory and GPU. State 1 is NotReady and state 2 is Unknown.

    `holds` has, per resource, the counted requests and the requests of ignored pods.
    """
    alive, state, group, has, holds = node
    if not alive or group < 0:
        return False
    shares = [naive_share(has[r], *holds[r]) if has[r] else None for r in range(3)]
    if not gpu_group[group] and None in shares[:2]:
        return False  # zero allocatable is an error, even on an unready node
    used = (shares[2] or 0) if gpu_group[group] else max(shares[:2])
    return unready_enabled if state in (1, 2) else used <= thresholds[group]


@pytest.mark.long
@given(st.lists(NODE, max_size=6), st.booleans(), st.lists(st.booleans(), min_size=2, max_size=2))
def test_eligibility_matches_reference(nodes, unready_enabled, gpu_group):
    thresholds = [Fraction(1, 2), Fraction(3, 4)]
    alive, state, group, has, holds = zip(*nodes, strict=True) if nodes else [()] * 5
    rules = EligibilityRules(
        unready_enabled, np.array(thresholds, dtype=np.float64), np.array([0, 1]), np.array(gpu_group), np.array([2])
    )
    found = np.empty(len(nodes), dtype=np.bool_)
    holds = np.array(holds, dtype=np.int64).reshape(-1, 3, 2)
    left_out = holds[:, :, 1].copy()
    left_out = left_out if left_out.any() else left_out[:0]
    condition = np.where(alive, [(SCHEDULABLE, UNREADY, UNREADY, CORDONED)[code] for code in state], ABSENT).astype(
        np.int8
    )
    has, rows = np.array(has, dtype=np.int64).reshape(-1, 3), np.arange(len(nodes))
    columns = ScaleDownNodes(condition, np.array(group, dtype=np.int32), has, has - holds.sum(axis=2))
    update_eligibility(rows, columns, left_out, rules, found)
    assert found.tolist() == [naive_is_eligible(node, unready_enabled, thresholds, gpu_group) for node in nodes]
    # Reservations give the same result, and never make an ineligible node eligible.
    before, idle = columns._replace(free=has - holds[:, :, 1]), rows > 0
    apply_reservations(rows, rows, holds[:, :, 0].copy(), before, left_out, rules, idle)
    assert idle.tolist() == (found & (rows > 0)).tolist()
    assert (before.free == has - holds[:, :, 1]).all()

"""Pods with equal keys share a class, whose sample is always one of them."""

import numpy as np
import pytest

from k8slab.policies.pod_class_index import NO_CLASS, NO_SAMPLE, PodClassIndex
from k8slab.state import ClusterState


def classified(milli_cpu, **options):
    """Return a state with pods of these requests, and their index by CPU request."""
    state = ClusterState()
    rows = state.add_pods([f"p{row}" for row in range(len(milli_cpu))], [[cpu, 1, 1] for cpu in milli_cpu])
    index = PodClassIndex(lambda pods: [pods.requests[:, 0]], **options)
    index.make_room(state.pod_count)
    index.classify(state.pod_columns(rows))
    return state, index


def resize(state, index, row, milli_cpu):
    state.update_pod(row, request=[milli_cpu, 1, 1])
    return index.classify(state.pod_columns(np.array([row])))


@pytest.mark.parametrize("copies", [1, 10])  # looked up one by one, and grouped first
def test_classes_are_numbered_in_order_of_appearance(copies):
    _, index = classified([300, 100, 300, 200] * copies)
    assert index.class_of.tolist() == [0, 1, 0, 2] * copies
    assert (index.samples, index.keys) == ([0, 1, 3], [(300,), (100,), (200,)])


def test_sample_that_leaves_its_class_is_replaced():
    state, index = classified([100, 100, 100])
    assert resize(state, index, 0, 200) == [0]
    assert (index.class_of.tolist(), index.samples) == ([1, 0, 0], [2, 0])


@pytest.mark.parametrize(("reuses_empty", "new_samples", "number"), [(False, [1], 2), (True, [], 0)])
def test_pod_with_the_key_of_an_empty_class(reuses_empty, new_samples, number):
    state, index = classified([100, 200, 200], reuses_empty=reuses_empty)
    resize(state, index, 0, 200)
    assert resize(state, index, 1, 100) == new_samples
    assert (index.class_of[1], index.samples[number], index.samples[1]) == (number, 1, 2)


def test_empty_classes_can_be_dropped():
    state, index = classified([100, 200, 300], reuses_empty=True)
    index.forget(np.array([0, 99]))
    assert index.samples == [NO_SAMPLE, 1, 2]
    index.drop_empty()
    assert (index.class_of.tolist(), index.samples) == ([NO_CLASS, 0, 1], [1, 2])
    assert resize(state, index, 0, 300) == []
    assert index.class_of[0] == 1

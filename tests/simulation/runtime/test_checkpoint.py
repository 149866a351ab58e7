"""A checkpoint restores every kind of object that it accepts, and refuses the others."""

from array import array
from collections import Counter, OrderedDict, deque
from functools import partial

import numpy as np
import pytest

from k8slab.application.runtime.calendar import Ticks
from k8slab.simulation.runtime.checkpoint import Checkpoint, UnsupportedObject
from k8slab.simulation.runtime.world import Parts
from k8slab.state.tables import Column


def test_containers_get_back_their_contents_and_order():
    def containers():
        return [[1], {"a": 1, "b": 2}, Counter("aab"), OrderedDict(a=1, b=2), deque([1, 2]), {1}, array("q", [1])]

    listed, mapping, counter, ordered, queue, members, numbers = run = containers()
    checkpoint = Checkpoint(run)
    for _ in range(2):
        listed.clear()
        mapping["a"] = mapping.pop("a")
        counter.update("ac")
        ordered.move_to_end("a")
        queue.popleft()
        members.add(2)
        numbers.append(2)
        checkpoint.restore()
        assert repr(run) == repr(containers())


def test_views_slots_and_objects_behind_callbacks_are_restored():
    column = Column(np.int64)
    column.extend(2, [1, 2])
    ticks = Ticks(5)
    parts = Parts()
    checkpoint = Checkpoint((column, partial(ticks.take, 7), parts))
    column.view[0] = 9
    column.extend(20)
    ticks.take(7)
    ticks.added = True
    parts.cloud = object()
    checkpoint.restore()
    assert column.view.tolist() == [1, 2]
    assert np.shares_memory(column.view, column.buffer)
    assert (vars(ticks), parts.cloud) == (vars(Ticks(5)), None)


class Custom:
    pass


@pytest.mark.parametrize("item", [iter([1]), (number for number in [1]), Custom(), lambda: None])
def test_object_with_unknown_state_is_refused_unless_it_is_shared(item):
    with pytest.raises(UnsupportedObject):
        Checkpoint({"nested": [item]})
    Checkpoint({"nested": [item]}, shared=(type(item),))


def test_equal_containers_are_not_taken_for_the_recorded_ones():
    inner = [1]
    run = [[(0, 1)], [inner], [(inner,)], [None], dict.fromkeys(range(40), inner)]
    checkpoint = Checkpoint(run)
    run[0][0] = (0, 2)
    run[1][0] = [1]
    run[2][0] = ([1],)
    run[3][0] = np.zeros(2)
    run[4][7] = [1]
    checkpoint.restore()
    assert (run[0], run[3]) == ([(0, 1)], [None])
    assert run[1][0] is run[2][0][0] is run[4][7] is inner

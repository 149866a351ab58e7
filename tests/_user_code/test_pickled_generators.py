"""A function of `random` or `numpy.random` draws from the global generator of the process that unpickles it."""

import pickle
import random

import numpy as np
import pytest

from k8slab._user_code.by_value import pickle_by_value


@pytest.mark.parametrize("draw", [random.uniform, random.random, np.random.rand, np.random.choice])
def test_global_generator_is_pickled_by_reference(draw):
    assert pickle.loads(pickle_by_value(draw)).__self__ is draw.__self__


@pytest.mark.parametrize("kind", [random.Random, np.random.RandomState])
def test_own_generator_is_pickled_with_its_state(kind):
    own = kind(3)
    copied = pickle.loads(pickle_by_value(own.random))
    assert copied.__self__ is not own
    assert copied() == own.random()

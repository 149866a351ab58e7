"""Hashes tell different values apart, and are equal for equal ones."""

import re

import numpy as np

from k8slab._user_code.fingerprint import Fingerprinter


def digests():
    ufuncs = [np.sqrt, np.square, np.add.reduce, np.maximum.reduce]
    ufuncs += [np.frompyfunc(lambda x: x, 1, 1), np.frompyfunc(lambda x: -x, 1, 1)]
    patterns = [re.compile("a"), re.compile("a", re.I), re.compile("b"), re.compile("a").match, re.compile("b").match]
    return [Fingerprinter().digest(value) for value in ufuncs + patterns]


def test_ufuncs_and_patterns_have_hashes_of_their_own():
    assert len(set(digests())) == 11
    assert digests() == digests()

"""Find a policy under the name that release 0.17.0 gave it."""

from functools import partial

import k8slab
from k8slab._user_code.fingerprint import Fingerprinter
from k8slab.experiments.released_policies import under_recorded_names

FIRST_FIT = k8slab.policy("first-fit")


def by_size(pods, sign):
    return sign * pods.cpu_milli


def test_an_order_takes_the_only_recorded_checksum_that_fits():
    policy = FIRST_FIT.with_order(partial(by_size, sign=1))
    names = ["first-fit+order(key-853483)", "best-fit+order(key-1e3ef2)"]
    assert under_recorded_names(policy, names).name == names[0]
    assert under_recorded_names(policy, names[1:]) is policy


def test_among_several_checksums_an_order_takes_only_its_own():
    keys = [partial(by_size, sign=sign) for sign in (1, -1)]
    names = [f"first-fit+order(key-{Fingerprinter().digest(key)[:6]})" for key in keys]
    assert [under_recorded_names(FIRST_FIT.with_order(key), names).name for key in keys] == names
    other = FIRST_FIT.with_order(partial(by_size, sign=2))
    assert under_recorded_names(other, names) is other

"""A manifest records a hash of a baseline's code if the baseline has other settings. Later releases edit that code."""

from dataclasses import replace

import pytest

import k8slab
from k8slab.application.jobs.queue_policy import QUEUES
from k8slab.errors import InputError
from k8slab.experiments.suites.repeating import recorded_queues

QUEUE = replace(QUEUES["gavel-las"], name="fast rounds", every="1m")


def manifest(release, **changes):
    return {"versions": {"k8slab": release}, "built_in": [], "policies": [{**QUEUE.describe(), **changes}]}


@pytest.mark.long
def test_baseline_of_an_earlier_release_matches_although_its_code_has_changed():
    assert recorded_queues(manifest("0.4.0", allocate="earlier hash"), [QUEUE]) == [QUEUE]


@pytest.mark.long
@pytest.mark.parametrize(("release", "changes"), [("0.4.0", {"every": "2m"}), (k8slab.__version__, {"allocate": "x"})])
def test_other_settings_or_another_hash_in_the_same_release_do_not_match(release, changes):
    with pytest.raises(InputError, match="does not match the manifest"):
        recorded_queues(manifest(release, **changes), [QUEUE])

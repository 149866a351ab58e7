"""Conversions that are kept by content must tell apart pods that differ in one field."""

import random

import pytest

from k8slab.datasets.kubernetes.admission import Admission, _total_limits, _with_limit_ranges, limits_of
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.pods import PodReader
from k8slab.domain.cluster.api_parsing import UNVALIDATED
from k8slab.errors import InputError
from k8slab.units import parse_quantity

CHOICES = {
    "main": ["100m", "1", 1, "0.0004", "2"],
    "init": ["50m", "3", "0.0004"],
    "restart": [None, "Always"],
    "pod": [None, "8"],
    "overhead": [None, "10m"],
    "uid": [None, "a"],
}


def pod_of(fields):
    spec = {
        "containers": [{"resources": {"limits": {"cpu": fields["main"]}}}] * 2,
        "initContainers": [{"restartPolicy": fields["restart"], "resources": {"limits": {"cpu": fields["init"]}}}],
        "resources": fields["pod"] and {"limits": {"cpu": fields["pod"]}},
        "overhead": fields["overhead"] and {"cpu": fields["overhead"]},
    }
    return ApiObject("Pod", {"metadata": {"name": "web", "uid": fields["uid"]}, "spec": spec})


@pytest.mark.long
def test_kept_limits_equal_computed_ones_for_pods_that_differ_in_one_field():
    rng = random.Random(7)
    fields = {name: options[0] for name, options in CHOICES.items()}
    results = set()
    for _ in range(500):
        name = rng.choice(list(CHOICES))
        fields[name] = rng.choice(CHOICES[name])
        pod = pod_of(fields)
        assert limits_of(pod) == _total_limits(pod), fields
        results.add(limits_of(pod))
    assert len(results) > 10


@pytest.mark.long
def test_kept_rejections_equal_computed_ones_under_other_limit_ranges():
    rng = random.Random(7)
    results = set()
    for _ in range(200):
        limit = {"type": rng.choice(["Container", "Pod"]), "max": {"cpu": rng.choice(["500m", "2", "9"])}}
        admission = Admission(Dump.read({"kind": "LimitRange", "metadata": {"name": "a"}, "spec": {"limits": [limit]}}))
        pod = pod_of({name: rng.choice(options[:2]) for name, options in CHOICES.items()})
        problems = _with_limit_ranges(pod, admission.limit_ranges("default")).problems
        assert admission.rejection(pod) == (f"LimitRange: {problems[0]}" if problems else "")
        results.add(admission.rejection(pod))
    assert len(results) > 4


@pytest.mark.parametrize("default", ["250m", "3", "1500u", "1Ei"])
def test_defaults_of_a_limit_range_keep_their_exact_value(default):
    limit = {"type": "Container", "default": {"memory": default}}
    admission = Admission(Dump.read({"kind": "LimitRange", "metadata": {"name": "a"}, "spec": {"limits": [limit]}}))
    (pod,) = admission.admit([ApiObject("Pod", {"metadata": {"name": "web"}, "spec": {"containers": [{}]}})])
    resources = pod.spec.items("containers")[0].inside("resources")
    assert resources.quantities("requests") == resources.quantities("limits") == {"memory": parse_quantity(default)}


def test_a_spec_that_was_read_without_validation_is_still_rejected_with_it():
    pod = ApiObject("Pod", {"metadata": {"name": "web"}, "spec": {"preemptionPolicy": "Sometimes"}})
    token = UNVALIDATED.set(True)
    try:
        assert PodReader().read(pod).spec.may_preempt
    finally:
        UNVALIDATED.reset(token)
    with pytest.raises(InputError, match="preemptionPolicy"):
        PodReader().read(pod)

"""The first guess at an autoscaler's arguments works, or its error shows the right line."""

import pickle
from dataclasses import replace

import pytest

from k8slab.errors import InputError, InputWarning
from k8slab.simulation import (
    ClusterAutoscaler,
    Deployment,
    HorizontalAutoscaler,
    Metric,
    NodeGroup,
    ThresholdAutoscaler,
    VerticalAutoscaler,
)

WEB = Deployment("web", {"cpu": 1})
GROUP = {"name": "general", "instance_type": "general-16"}


def test_target_is_short_for_a_cpu_metric():
    short = HorizontalAutoscaler("web", 2, 20, target=60)
    full = HorizontalAutoscaler("web", 2, 20, [Metric(utilization=60)])
    assert short == full
    assert repr(short) == repr(full)


@pytest.mark.parametrize("target", [None, 60])
def test_copy_takes_another_target(target):
    original = pickle.loads(pickle.dumps(HorizontalAutoscaler("web", target=target)))
    assert replace(original, target=70).metrics == (Metric(utilization=70),)
    assert replace(original, max_replicas=5).metrics == original.metrics


def test_update_mode_of_a_manifest_and_positional_groups_work():
    assert VerticalAutoscaler("web", "Auto").update_mode == "recreate"
    assert ClusterAutoscaler([GROUP]).groups == ClusterAutoscaler(groups=[GROUP]).groups


@pytest.mark.parametrize(
    ("guess", "fix"),
    [
        (lambda: HorizontalAutoscaler("web", target=0.6), "target=60"),
        (lambda: HorizontalAutoscaler("web", target="60%"), "target=60"),
        (lambda: HorizontalAutoscaler("web", 2, 20, 60), "target=60"),
        (lambda: HorizontalAutoscaler("web", metrics={"cpu": 60}), "metrics=[Metric(utilization=60)]"),
        (lambda: HorizontalAutoscaler("web", metrics=[Metric(utilization=50)], target=60), "leave target None"),
        (lambda: HorizontalAutoscaler("web", scale_down="10m"), 'scale_down={"window": "10m"}'),
        (lambda: HorizontalAutoscaler(WEB), 'HorizontalAutoscaler("web")'),
        (lambda: ThresholdAutoscaler(WEB), 'ThresholdAutoscaler("web")'),
        (lambda: VerticalAutoscaler(WEB), 'VerticalAutoscaler("web")'),
        (lambda: VerticalAutoscaler("web", "InPlaceOrRecreate"), 'update_mode="in-place"'),
        (lambda: Metric(kind="cpu", utilization=60), 'Metric(resource="cpu", utilization=60)'),
        (ClusterAutoscaler, 'groups=[{"name"'),
        (lambda: ClusterAutoscaler(groups=["general-16"]), 'groups=[{"name"'),
        (lambda: NodeGroup(**GROUP), "InstanceCatalogue.example()['general-16']"),
    ],
)
def test_error_shows_the_fix(guess, fix):
    with pytest.raises((InputError, TypeError)) as caught:
        guess()
    assert fix in str(caught.value)


def test_threshold_as_a_fraction_warns():
    with pytest.warns(InputWarning, match="For 60%, pass 60"):
        ThresholdAutoscaler("web", target_cpu=0.6)

"""The combinations of a queue's settings, and the journal entries that break a running job."""

from types import SimpleNamespace

import numpy as np
import pytest

from k8slab import QueuePolicy
from k8slab.application.jobs.preemptive_orders import _width
from k8slab.application.jobs.queue_policy import _needs_two_arguments
from k8slab.application.jobs.tracker import _is_loss
from k8slab.domain.models import POD_PHASES, PodPhase
from k8slab.domain.ports import Change
from k8slab.errors import InputError


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"timer": 1, "preemption": "suspend"}, "must be functions"),
        ({"allocate": 1}, "must be functions"),
        ({"timer": len}, "timer requires"),
        ({"timer": len, "preemption": "suspend", "allocate": zip}, "timer requires"),
        ({"every": 60}, "every requires"),
        ({"allocate": zip, "when_blocked": "backfill"}, "no effect with allocate"),
        ({"allocate": zip, "on_arrival": 1}, "on_arrival must be a function"),
        ({"preemption": "suspend", "when_blocked": "backfill"}, "preemption requires"),
        ({"allocate": zip, "when_blocked": "hold"}, '"hold" has no effect with allocate'),
        ({"preemption": "suspend", "when_blocked": "hold"}, "preemption requires"),
    ],
)
def test_invalid_combination_is_named(settings, message):
    with pytest.raises(InputError, match=message):
        QueuePolicy(**settings)


def test_only_required_positional_parameters_count():
    functions = [lambda a, b: 0, lambda a, b=1: 0, lambda a, **b: 0, lambda a, b, c=1: 0]
    assert list(map(_needs_two_arguments, functions)) == [True, False, False, True]


def test_width_is_the_gpus_or_else_the_cores():
    jobs = SimpleNamespace(gpus=np.array([2, 0, 0]), cpu=np.array([8, 8, 0]))
    assert _width(jobs).tolist() == [2, 8, 0.001]


@pytest.mark.parametrize(
    ("event_type", "value", "expected"),
    [
        ("FINISHED", POD_PHASES.index(PodPhase.FAILED), True),
        ("FINISHED", POD_PHASES.index(PodPhase.SUCCEEDED), False),
        ("LEAVING", 1, True),
        ("LEAVING", 0, False),
        ("RESTARTED", 0, True),
        ("BOUND", 1, False),
    ],
)
def test_loss_of_a_running_pod(event_type, value, expected):
    rows = np.array([0])
    assert _is_loss(Change(0, event_type, rows, rows, value)) is expected

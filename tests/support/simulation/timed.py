"""Runs with `Schedulers` that take no shortcut."""

from contextlib import contextmanager
from unittest import mock

from k8slab.application.scheduling.timed import TimedScheduler
from k8slab.simulation.runtime import late_binding
from k8slab.simulation.runtime.fast_forward import FastForwarder


def decline(*_):
    return False


@contextmanager
def every_attempt():
    """Give each attempt a time step and a call of the policy."""
    with (
        mock.patch.object(FastForwarder, "fast_forward", decline),
        mock.patch.object(TimedScheduler, "fast_forward", decline),
        mock.patch.object(late_binding._HopelessPods, "__contains__", decline),
    ):
        yield

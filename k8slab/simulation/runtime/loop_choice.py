"""Chooses the fast-forwarder of a run: the compiled loop that simulates many time steps at once.

A new world has the loop for the pod scheduler. A run with the job scheduler needs a loop over its queue instead, and
Kueue has a variant of that loop. If a run has a feature that its loop does not implement, it gets none, and all its
steps run in Python with the same results.
"""

from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.application.scheduling.batch_scheduler import BatchScheduler
from k8slab.domain.runtime.fast_paths import FAST_FORWARD
from k8slab.policies.engine.node_plugins import node_plugins_of
from k8slab.policies.node_plugins.inputs import reads_other_pods, reads_usage
from k8slab.simulation.runtime.fast_forward import FastForwarder
from k8slab.simulation.runtime.settings import (
    RunInputs,
)
from k8slab.simulation.runtime.world import World
lazy from k8slab.simulation.jobs.fast_forward import queue_fast_forwarder
lazy from k8slab.simulation.kueue.fast_forward import KueueFastForwarder


def choose_fast_forwarder(world: World, inputs: RunInputs) -> None:
    """Set or remove the fast-forwarder of a world's calendar. Call this after all controllers have been added.

    This also tells a job scheduler whether the run has a node autoscaler.
    """
    if not isinstance(world.scheduler, JobScheduler):
        _configure_pod_loop(world)
        return
    world.scheduler.has_autoscaler = world.has_node_autoscaler
    if world.start_delays is not None:
        world.calendar.fast_forwarder = None  # The loops over a queue start each pod at its binding.
    elif inputs.kueue is None:
        world.calendar.fast_forwarder = queue_fast_forwarder(world)
    else:
        world.calendar.fast_forwarder = queue_fast_forwarder(world, KueueFastForwarder)


def _configure_pod_loop(world: World) -> None:
    """Give the pod scheduler's loop the inputs that the run's features need, or remove it if it lacks a feature."""
    forwarder = world.calendar.fast_forwarder
    start_delays = world.start_delays  # image pulls and other delays between a pod's binding and its start
    plugin_functions = [plugin.source for plugin in node_plugins_of(world.policy)]
    # The loop supports start delays only if no scheduling decision depends on them. It keeps neither the images of
    # nodes nor what plugins read about the start of pods.
    decisions_read_delays = start_delays is not None and (
        start_delays.image_lists is not None
        or world.scheduler.binds_each_pod
        or any(map(reads_other_pods, plugin_functions))
    )
    is_batch_with_delays = start_delays is not None and isinstance(world.scheduler, BatchScheduler)
    if FAST_FORWARD.unsupported(world.settings) or decisions_read_delays or is_batch_with_delays:
        world.calendar.fast_forwarder = None
    elif isinstance(forwarder, FastForwarder):
        if any(map(reads_usage, plugin_functions)):
            forwarder.measurements = world.measurements
        if start_delays is not None:
            forwarder.add_start_delays(start_delays)

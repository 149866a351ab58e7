"""The optional features of a simulation. Each has a function that adds it to a world if the inputs ask for it.

To add a feature, write such a function and list it in `COMPONENTS`. Its argument of `Simulation` also belongs in
`RunInputs` and `SETTINGS` (settings.py). Import the feature lazily, because loading its kernels takes time.

A world holds the state and the controllers of one run, and its calendar calls each controller when it is due.
`world.parts` has the controllers that later components need. It is unrelated to `inputs.parts`, which are the items of
the user's workload, such as Deployments and traces. The calendar's fast-forwarder is a compiled loop that simulates
many time steps at once. A dump is a file with a real cluster's objects.
"""

from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Any, Final

from k8slab.application.jobs.baselines.themis import Themis
from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.application.jobs.selection import SelectingQueue, selecting_pass
from k8slab.application.scheduling.timed import TimedScheduler
from k8slab.datasets import Workload
from k8slab.domain.cluster.job_columns import DEPENDS_ON
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.pod_autoscaling.targets import workloads_scaled_by
from k8slab.errors import InputError
from k8slab.policies.batch import batch_of
from k8slab.simulation.disruption.evictor import adopt_terminating_pods, ensure_evictor
from k8slab.simulation.health.cloud_faults import SpotFault, UnavailableOfferings
from k8slab.simulation.health.container_faults import OomKills
from k8slab.simulation.health.fault_times import DELETE
from k8slab.simulation.health.node_events import NodeEvents, listed_effects
from k8slab.simulation.health.specs import build_health, build_preemption
from k8slab.simulation.jobs.dependencies import Dependencies
from k8slab.simulation.overcommit.building import DeclaredLimits, build_overcommit, build_throttling
from k8slab.simulation.pod_autoscaling.pending_replicas import PendingReplicaLimit
from k8slab.simulation.runtime.combinations import (
    orders_schedulers,
    tracks_progress,
)
from k8slab.simulation.runtime.engine import workload_spec
from k8slab.simulation.runtime.fast_forward import FastForwarder
from k8slab.simulation.runtime.settings import (
    RunInputs,
    built_in_autoscalers,
    custom_controllers,
)
from k8slab.simulation.runtime.world import World
from k8slab.simulation.workloads.imported import ImportedWorkload
from k8slab.simulation.workloads.ready_start import start_ready, workloads_starting_ready
from k8slab.simulation.workloads.updates import Updater
from k8slab.units import duration_ns
from k8slab.validation import check_unique
lazy from k8slab.simulation.adoption.start import has_incident
lazy from k8slab.simulation.call_graph.building import build_call_graph
lazy from k8slab.simulation.custom_controllers import build_controllers, ensure_components
lazy from k8slab.simulation.disruption.descheduling import Descheduler
lazy from k8slab.simulation.jobs.ordered_schedulers import QueueOrder
lazy from k8slab.simulation.jobs.progress import build_progress
lazy from k8slab.simulation.kueue.building import build_kueue
lazy from k8slab.simulation.namespaces import build_admission
lazy from k8slab.simulation.node_autoscaling.cluster_autoscaler import ClusterAutoscaler
lazy from k8slab.simulation.node_autoscaling.fault_building import build_cloud_faults
lazy from k8slab.simulation.node_autoscaling.karpenter import Karpenter
lazy from k8slab.simulation.node_autoscaling.spot_prices import PriceUpdates
lazy from k8slab.simulation.pod_autoscaling.horizontal import HorizontalAutoscaler, ThresholdAutoscaler
lazy from k8slab.simulation.pod_autoscaling.horizontal_building import build_horizontal_autoscalers
lazy from k8slab.simulation.pod_autoscaling.vertical import VerticalAutoscaler, build_vertical
lazy from k8slab.simulation.raft.commit_delay import build_store
lazy from k8slab.simulation.runtime.warmup import WarmupMark
lazy from k8slab.simulation.start_delays.building import build_start_delays
lazy from k8slab.simulation.workloads.usage_input import build_usage

# Adds one feature to a world, if the inputs ask for it. It may use the `world.parts` of earlier components.
Component = Callable[[World, RunInputs], None]


def probed_workloads(inputs: RunInputs) -> Collection[str]:
    """Return the names of the workloads that have probes in the health settings."""
    return () if inputs.health is None else inputs.health.probes or ()


def _starts_in_incident(world: World, inputs: RunInputs) -> bool:
    """Return whether the run continues a dump that shows a failure in progress, which needs healing."""
    if not inputs.continues_dump:
        return False
    return has_incident(world)


def _add_usage(world: World, inputs: RunInputs) -> None:
    """Let pods use other amounts than they request, such as recorded ones."""
    if inputs.usage is not None:
        scaled_workloads = {
            name for item in (*inputs.autoscalers, *inputs.controllers) for name in workloads_scaled_by(item)
        }
        build_usage(world, inputs.usage, inputs.parts, inputs.loads, scaled_workloads)


def _add_call_graph(world: World, inputs: RunInputs) -> None:
    """Simulate single requests through the services."""
    if inputs.call_graph is not None:
        build_call_graph(world, inputs, inputs.call_graph)


def _add_health(world: World, inputs: RunInputs) -> None:
    """Add faults, their detection and the healing. A run without these still needs preemption."""
    if inputs.faults or inputs.health is not None or _starts_in_incident(world, inputs):
        has_oom_kills = any(isinstance(fault, OomKills) for fault in inputs.faults)
        memory_limits = DeclaredLimits(world, inputs, MEMORY) if has_oom_kills else None
        build_health(world, inputs.faults, inputs.health, memory_limits)
    else:
        build_preemption(world)
    adopt_terminating_pods(world)


def _add_admission(world: World, inputs: RunInputs) -> None:
    """Enforce the namespaces' quotas and limit ranges."""
    if inputs.namespaces:
        build_admission(world, inputs.namespaces, inputs.priority_classes)


def _add_progress(world: World, inputs: RunInputs) -> None:
    """Track the work of jobs, for checkpoints, speeds and preemptive queues."""
    if tracks_progress(inputs):
        build_progress(world, inputs, DeclaredLimits(world, inputs, CPU))


def _add_job_selection(world: World, inputs: RunInputs) -> None:
    """Let an agent, such as that of a Gymnasium environment, select which job of the queue starts next."""
    if isinstance(inputs.queue, SelectingQueue) and isinstance(world.scheduler, JobScheduler):
        world.scheduler.plan = partial(selecting_pass, world.scheduler, inputs.queue)


def _add_queue_order(world: World, inputs: RunInputs) -> None:
    """Let a queue policy sort the pods of schedulers whose decisions take time. No compiled loop supports that."""
    scheduler = world.scheduler
    if isinstance(scheduler, TimedScheduler) and orders_schedulers(inputs):
        world.queue_order = QueueOrder(world, scheduler, inputs.queue, inputs.tenant_weights)
        scheduler.order = world.queue_order
        world.calendar.fast_forwarder = None


def _add_dependencies(world: World, inputs: RunInputs) -> None:
    """Hold back the jobs of a trace that depend on other jobs."""
    columns = (part.labels.get(DEPENDS_ON) for part in inputs.parts if isinstance(part, Workload))
    # In a label column, a pod without the label has a negative code.
    if any(column is not None and (column.codes >= 0).any() for column in columns):
        world.parts.dependencies = Dependencies(world)
        world.calendar.add(world.parts.dependencies)
        if isinstance(world.calendar.fast_forwarder, FastForwarder):
            world.calendar.fast_forwarder.add_dependencies(world.parts.dependencies)


def _add_start_delays(world: World, inputs: RunInputs) -> None:
    """Delay the start of containers, for example by image pulls."""
    if inputs.start_delays:
        build_start_delays(world, inputs)


def _add_kueue(world: World, inputs: RunInputs) -> None:
    """Let Kueue admit the jobs."""
    if inputs.kueue is not None:
        build_kueue(world, inputs.kueue)


def _add_updates(world: World, inputs: RunInputs) -> None:
    """Add the controller for `inputs.updates`, and for manifests that replace a template of a dump during the run."""
    applied = [
        workload_spec(part, world.state.schema)
        for part in world.workload_parts
        if isinstance(part, ImportedWorkload) and part.is_applied_later
    ]
    if not (inputs.updates or applied):
        return
    for update in inputs.updates:
        if update.startup is not None and update.workload in probed_workloads(inputs):
            raise InputError(f"{update}: the startup of a workload with probes cannot be changed")
    evictor, _ = ensure_evictor(world)
    world.workloads.terminate = evictor.delete
    world.parts.updater = Updater(world.workloads, world.sink, inputs.updates, applied)
    world.calendar.add(world.parts.updater)
    # New replicas may start one after another in one instant, which the calendar must not take for an endless loop.
    world.calendar.extra_rounds += sum(update.replicas or 0 for update in inputs.updates)


def _add_response_times(world: World, inputs: RunInputs) -> None:
    """Let autoscalers and controllers read modeled response times during the run."""
    # Each `ResponseTime` reporter has this hook. Any one of them builds the readers of all, which share their work.
    builders = [item.__k8slab_meter__ for item in inputs.reporters if hasattr(item, "__k8slab_meter__")]
    world.response_times = builders[0](world, inputs) if builders else {}
    # A call graph measures the response times of its services itself.
    if world.requests is not None:
        world.response_times |= world.requests.readers()


def _add_autoscalers(world: World, inputs: RunInputs) -> None:
    if autoscalers := built_in_autoscalers(inputs):
        build_autoscalers(autoscalers, world)


def _add_custom_controllers(world: World, inputs: RunInputs) -> None:
    if controllers := custom_controllers(inputs):
        build_controllers(world, controllers, inputs)


def _limit_pending_replicas(world: World, inputs: RunInputs) -> None:
    """Raise InputError during the run if an autoscaler or a controller adds far more replicas than can be placed."""
    workloads = world.workloads
    # By workload that can be scaled: the setting that the error blames. A custom controller can scale any workload.
    blamed_setting = {}
    if custom_controllers(inputs):
        blamed_setting = {name: f"a controller's scale({name!r})" for name in workloads.names}
    for scaler in built_in_autoscalers(inputs):
        for name in workloads_scaled_by(scaler):
            blamed_setting[name] = f"{type(scaler).__name__} of {name!r}, max_replicas"
    # The replicas that the user has asked for do not count toward the limit.
    declared_replicas = {name: workloads.replicas(workloads.owner(name)) for name in blamed_setting}
    for update in inputs.updates:
        if update.workload in declared_replicas:
            declared_replicas[update.workload] = max(declared_replicas[update.workload], update.replicas or 0)
    if blamed_setting:
        limit = PendingReplicaLimit(
            world.state,
            workloads,
            declared={workloads.owner(name): replicas for name, replicas in declared_replicas.items()},
            settings={workloads.owner(name): setting for name, setting in blamed_setting.items()},
        )
        workloads.check_replicas = limit.check


def _add_node_deletions(world: World, inputs: RunInputs) -> None:
    """Let the faults that delete nodes do so through the node manager."""
    events = world.find_controller(NodeEvents)
    if events is not None and DELETE in listed_effects(inputs.faults):
        nodes = ensure_components(world, inputs.autoscalers).nodes
        events.delete_node = partial(nodes.delete, controller=events.name, reason="fault")


def _add_cloud_faults(world: World, inputs: RunInputs) -> None:
    """Add the faults of the cloud provider: spot interruptions, and instance types that are unavailable."""
    kinds = SpotFault, UnavailableOfferings
    if faults := [fault for fault in inputs.faults if isinstance(fault, kinds) and fault.enabled]:
        build_cloud_faults(world, faults, inputs.autoscalers)


def _add_spot_prices(world: World, inputs: RunInputs) -> None:
    """Let the prices of spot nodes change over time."""
    if inputs.spot_prices is not None and world.parts.cloud is not None:
        world.calendar.add(PriceUpdates(inputs.spot_prices, world.parts.cloud))


def _add_ready_start(world: World, inputs: RunInputs) -> None:
    """Let the initial pods of some workloads skip their startup, as in a cluster that is already running."""
    if owners := world.workloads.find_all(workloads_starting_ready(inputs)):
        controller = start_ready(world, {owner: world.workloads.desired(owner) for owner in owners})
        if world.parts.updater is not None:
            # An update at time 0 must wait until these pods are ready.
            world.parts.updater.is_held = controller.is_setting_up


def _add_warmup(world: World, inputs: RunInputs) -> None:
    """Mark the end of the warm-up, from which on the metrics count."""
    if inputs._warmup_ns:
        world.warmup = WarmupMark(world, inputs._warmup_ns)
        world.calendar.add(world.warmup)


def _declare_round_periods(world: World, inputs: RunInputs) -> None:
    """Tell the calendar the periods of policies that decide in rounds, so that it can refuse absurdly short ones."""
    if (batch := batch_of(inputs.policy)) is not None and batch.every_ns:
        world.calendar.add_period(f"batch policy {inputs.policy.name!r}, every", batch.every_ns)
    if inputs.queue.every is not None:
        world.calendar.add_period(f"queue {inputs.queue.name!r}, every", duration_ns(inputs.queue.every))
    if isinstance(inputs.queue.allocate, Themis):
        world.calendar.add_period("Themis, lease", duration_ns(inputs.queue.allocate.lease))


def _add_store(world: World, inputs: RunInputs) -> None:
    """Delay the controllers' writes by the latency of a replicated store, such as etcd."""
    if inputs.store is not None:
        build_store(world, inputs.store, skips_start=bool(workloads_starting_ready(inputs)))


# The store wraps the controllers of all components before it. Only the warm-up, which writes nothing, follows it.
COMPONENTS: Final[tuple[Component, ...]] = (
    _declare_round_periods,
    _add_usage,
    _add_call_graph,
    _add_health,
    build_overcommit,
    _add_admission,
    _add_progress,
    build_throttling,
    _add_job_selection,
    _add_queue_order,
    _add_dependencies,
    _add_start_delays,
    _add_kueue,
    _add_updates,
    _add_response_times,
    _add_autoscalers,
    _add_custom_controllers,
    _limit_pending_replicas,
    _add_node_deletions,
    _add_cloud_faults,
    _add_spot_prices,
    _add_ready_start,
    _add_store,
    _add_warmup,
)


def build_autoscalers(autoscalers: Sequence[Any], world: World) -> None:
    """Add the pod autoscalers, the node autoscaler and the deschedulers of a run to its calendar."""
    kinds = HorizontalAutoscaler, ThresholdAutoscaler, ClusterAutoscaler, Karpenter, VerticalAutoscaler, Descheduler
    _check_autoscalers(autoscalers, kinds)
    horizontal = [scaler for scaler in autoscalers if isinstance(scaler, HorizontalAutoscaler)]
    threshold = [scaler for scaler in autoscalers if isinstance(scaler, ThresholdAutoscaler)]
    if horizontal or threshold:
        build_horizontal_autoscalers(horizontal, threshold, world)
    if vertical := [scaler for scaler in autoscalers if isinstance(scaler, VerticalAutoscaler)]:
        world.calendar.add(build_vertical(vertical, world))
    node_scalers = [scaler for scaler in autoscalers if isinstance(scaler, ClusterAutoscaler | Karpenter)]
    deschedulers = [scaler for scaler in autoscalers if isinstance(scaler, Descheduler)]
    for item in (*node_scalers, *deschedulers):
        world.calendar.add(item.build(world))


def _check_autoscalers(autoscalers: Sequence[Any], kinds: tuple[type, ...]) -> None:
    for scaler in autoscalers:
        kind = type(scaler).__name__
        if not isinstance(scaler, kinds):
            expected = f"{', '.join(item.__name__ for item in kinds[:-1])} or {kinds[-1].__name__}"
            raise InputError(f"autoscalers contains an item of type {kind}; expected {expected}")
    check_unique((scaler.name for scaler in autoscalers), "autoscalers")

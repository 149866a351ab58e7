"""Simulations in virtual time: clusters, Raft elections at scale, and a test bench for the Raft core.

A `k8slab.Simulation` is configured with these classes:

- Workloads: PodStream, Deployment, StatefulSet, Job, DaemonSet, WorkloadUpdate
- Arrival processes: Poisson, Diurnal, Bursts, Replay
- Durations: Exponential, Weibull, LogNormal, Uniform, Fixed, Empirical
- Resource usage: Usage, Load, RecordedLoad
- Job queues: QueuePolicy, whose order function receives a QueuedJob, and the orders wfp3 and f1
- Progress of jobs: Checkpoints, and the ActiveJob and Capacity that speed and allocation functions receive
- Allocation functions of papers: ConservativeBackfilling, Optimus, GavelLas, Themis
- Speed of jobs: GpuTypeSpeed, LocalitySpeed, CpuContention
- Pod autoscaling: HorizontalAutoscaler, ThresholdAutoscaler, VerticalAutoscaler
- Node autoscaling: ClusterAutoscaler, Karpenter (with NodePool and NodeBudget)
- Node types: InstanceType, InstanceCatalogue, SpotPrices, NodeGroup, and cluster_of for the initial cluster
- Faults: NodeFailures, ZoneFailures, SpotInterruptions, PodCrashes and others
- Healing and disruption: Health, DisruptionBudget, Drain, Descheduler
- Admission: Namespace, Quota, LimitRange
- Replicated storage of decisions: Store
- Custom controllers: Controller, which receives a ClusterView and ClusterActions
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from k8slab._lazy import exported_names, lazy_dir, lazy_getattr

if TYPE_CHECKING:
    from k8slab.application.custom_controllers.actions import ClusterActions as ClusterActions
    from k8slab.application.custom_controllers.events import ClusterEvent as ClusterEvent
    from k8slab.application.custom_controllers.protocol import Controller as Controller
    from k8slab.application.custom_controllers.snapshots import NodeGroupStatus as NodeGroupStatus
    from k8slab.application.custom_controllers.snapshots import NodeStatus as NodeStatus
    from k8slab.application.custom_controllers.snapshots import PodStatus as PodStatus
    from k8slab.application.custom_controllers.snapshots import WorkloadStatus as WorkloadStatus
    from k8slab.application.custom_controllers.view import ClusterView as ClusterView
    from k8slab.application.jobs.active_job import ActiveJob as ActiveJob
    from k8slab.application.jobs.allocating.allocation import Capacity as Capacity
    from k8slab.application.jobs.baselines.conservative import ConservativeBackfilling as ConservativeBackfilling
    from k8slab.application.jobs.baselines.gavel import GavelLas as GavelLas
    from k8slab.application.jobs.baselines.optimus import Optimus as Optimus
    from k8slab.application.jobs.baselines.slowdown_orders import f1 as f1
    from k8slab.application.jobs.baselines.slowdown_orders import wfp3 as wfp3
    from k8slab.application.jobs.baselines.themis import Themis as Themis
    from k8slab.application.jobs.progress import Checkpoints as Checkpoints
    from k8slab.application.jobs.queue_policy import QueuePolicy as QueuePolicy
    from k8slab.application.jobs.queued_job import QueuedJob as QueuedJob
    from k8slab.application.jobs.speed_models import CpuContention as CpuContention
    from k8slab.application.jobs.speed_models import GpuTypeSpeed as GpuTypeSpeed
    from k8slab.application.jobs.speed_models import LocalitySpeed as LocalitySpeed
    from k8slab.simulation.disruption.descheduling import Descheduler as Descheduler
    from k8slab.simulation.disruption.drains import Drain as Drain
    from k8slab.simulation.distributions import Empirical as Empirical
    from k8slab.simulation.distributions import Exponential as Exponential
    from k8slab.simulation.distributions import Fixed as Fixed
    from k8slab.simulation.distributions import LogNormal as LogNormal
    from k8slab.simulation.distributions import Uniform as Uniform
    from k8slab.simulation.distributions import Weibull as Weibull
    from k8slab.simulation.health.cloud_faults import SpotInterruptions as SpotInterruptions
    from k8slab.simulation.health.cloud_faults import UnavailableOfferings as UnavailableOfferings
    from k8slab.simulation.health.faults import CorrelatedFailures as CorrelatedFailures
    from k8slab.simulation.health.faults import FlappingHeartbeats as FlappingHeartbeats
    from k8slab.simulation.health.faults import LateHeartbeats as LateHeartbeats
    from k8slab.simulation.health.faults import ListedFailures as ListedFailures
    from k8slab.simulation.health.faults import LostHeartbeats as LostHeartbeats
    from k8slab.simulation.health.faults import NodeFailures as NodeFailures
    from k8slab.simulation.health.faults import OomKills as OomKills
    from k8slab.simulation.health.faults import PodCrashes as PodCrashes
    from k8slab.simulation.health.faults import PodHangs as PodHangs
    from k8slab.simulation.health.faults import RackFailures as RackFailures
    from k8slab.simulation.health.faults import SlowNodes as SlowNodes
    from k8slab.simulation.health.faults import ZoneFailures as ZoneFailures
    from k8slab.simulation.health.specs import DisruptionBudget as DisruptionBudget
    from k8slab.simulation.health.specs import Health as Health
    from k8slab.simulation.namespaces import LimitRange as LimitRange
    from k8slab.simulation.namespaces import Namespace as Namespace
    from k8slab.simulation.namespaces import Quota as Quota
    from k8slab.simulation.node_autoscaling.cluster_autoscaler import ClusterAutoscaler as ClusterAutoscaler
    from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue as InstanceCatalogue
    from k8slab.simulation.node_autoscaling.instance_types import InstanceType as InstanceType
    from k8slab.simulation.node_autoscaling.instance_types import NodeGroup as NodeGroup
    from k8slab.simulation.node_autoscaling.instance_types import cluster_of as cluster_of
    from k8slab.simulation.node_autoscaling.karpenter import Karpenter as Karpenter
    from k8slab.simulation.node_autoscaling.karpenter import NodeBudget as NodeBudget
    from k8slab.simulation.node_autoscaling.karpenter import NodePool as NodePool
    from k8slab.simulation.node_autoscaling.spot_prices import SpotPrices as SpotPrices
    from k8slab.simulation.pod_autoscaling.horizontal import AutoscalerFlags as AutoscalerFlags
    from k8slab.simulation.pod_autoscaling.horizontal import HorizontalAutoscaler as HorizontalAutoscaler
    from k8slab.simulation.pod_autoscaling.horizontal import Metric as Metric
    from k8slab.simulation.pod_autoscaling.horizontal import ScalingBehavior as ScalingBehavior
    from k8slab.simulation.pod_autoscaling.horizontal import ThresholdAutoscaler as ThresholdAutoscaler
    from k8slab.simulation.pod_autoscaling.vertical import VerticalAutoscaler as VerticalAutoscaler
    from k8slab.simulation.raft.store import Store as Store
    from k8slab.simulation.workloads.arrivals import Bursts as Bursts
    from k8slab.simulation.workloads.arrivals import Diurnal as Diurnal
    from k8slab.simulation.workloads.arrivals import Poisson as Poisson
    from k8slab.simulation.workloads.arrivals import Replay as Replay
    from k8slab.simulation.workloads.random_usage import RandomUsage as RandomUsage
    from k8slab.simulation.workloads.recorded_load import RecordedLoad as RecordedLoad
    from k8slab.simulation.workloads.recorded_usage import RecordedUsage as RecordedUsage
    from k8slab.simulation.workloads.specs import DaemonSet as DaemonSet
    from k8slab.simulation.workloads.specs import Deployment as Deployment
    from k8slab.simulation.workloads.specs import Job as Job
    from k8slab.simulation.workloads.specs import PodStream as PodStream
    from k8slab.simulation.workloads.specs import StatefulSet as StatefulSet
    from k8slab.simulation.workloads.updates import WorkloadUpdate as WorkloadUpdate
    from k8slab.simulation.workloads.usage import Load as Load
    from k8slab.simulation.workloads.usage import Usage as Usage

_EXPORTS = {
    "k8slab.application.custom_controllers.actions": ["ClusterActions"],
    "k8slab.application.custom_controllers.events": ["ClusterEvent"],
    "k8slab.application.custom_controllers.protocol": ["Controller"],
    "k8slab.application.custom_controllers.snapshots": ["NodeGroupStatus", "NodeStatus", "PodStatus", "WorkloadStatus"],
    "k8slab.application.custom_controllers.view": ["ClusterView"],
    "k8slab.application.jobs.active_job": ["ActiveJob"],
    "k8slab.application.jobs.allocating.allocation": ["Capacity"],
    "k8slab.application.jobs.progress": ["Checkpoints"],
    "k8slab.application.jobs.queue_policy": ["QueuePolicy"],
    "k8slab.application.jobs.queued_job": ["QueuedJob"],
    "k8slab.application.jobs.baselines.conservative": ["ConservativeBackfilling"],
    "k8slab.application.jobs.baselines.gavel": ["GavelLas"],
    "k8slab.application.jobs.baselines.optimus": ["Optimus"],
    "k8slab.application.jobs.baselines.slowdown_orders": ["f1", "wfp3"],
    "k8slab.application.jobs.baselines.themis": ["Themis"],
    "k8slab.application.jobs.speed_models": ["CpuContention", "GpuTypeSpeed", "LocalitySpeed"],
    "k8slab.simulation.disruption.descheduling": ["Descheduler"],
    "k8slab.simulation.disruption.drains": ["Drain"],
    "k8slab.simulation.distributions": ["Empirical", "Exponential", "Fixed", "LogNormal", "Uniform", "Weibull"],
    "k8slab.simulation.health.cloud_faults": ["SpotInterruptions", "UnavailableOfferings"],
    "k8slab.simulation.health.faults": [
        "CorrelatedFailures",
        "FlappingHeartbeats",
        "LateHeartbeats",
        "ListedFailures",
        "LostHeartbeats",
        "NodeFailures",
        "OomKills",
        "PodCrashes",
        "PodHangs",
        "RackFailures",
        "SlowNodes",
        "ZoneFailures",
    ],
    "k8slab.simulation.health.specs": ["DisruptionBudget", "Health"],
    "k8slab.simulation.namespaces": ["LimitRange", "Namespace", "Quota"],
    "k8slab.simulation.node_autoscaling.cluster_autoscaler": ["ClusterAutoscaler"],
    "k8slab.simulation.node_autoscaling.instance_catalogue": ["InstanceCatalogue"],
    "k8slab.simulation.node_autoscaling.instance_types": ["InstanceType", "NodeGroup", "cluster_of"],
    "k8slab.simulation.node_autoscaling.karpenter": ["Karpenter", "NodeBudget", "NodePool"],
    "k8slab.simulation.node_autoscaling.spot_prices": ["SpotPrices"],
    "k8slab.simulation.pod_autoscaling.horizontal": [
        "AutoscalerFlags",
        "HorizontalAutoscaler",
        "Metric",
        "ScalingBehavior",
        "ThresholdAutoscaler",
    ],
    "k8slab.simulation.pod_autoscaling.vertical": ["VerticalAutoscaler"],
    "k8slab.simulation.raft.store": ["Store"],
    "k8slab.simulation.workloads.arrivals": ["Bursts", "Diurnal", "Poisson", "Replay"],
    "k8slab.simulation.workloads.specs": ["DaemonSet", "Deployment", "Job", "PodStream", "StatefulSet"],
    "k8slab.simulation.workloads.updates": ["WorkloadUpdate"],
    "k8slab.simulation.workloads.recorded_load": ["RecordedLoad"],
    "k8slab.simulation.workloads.random_usage": ["RandomUsage"],
    "k8slab.simulation.workloads.recorded_usage": ["RecordedUsage"],
    "k8slab.simulation.workloads.usage": ["Load", "Usage"],
}

__all__ = exported_names(_EXPORTS)
__getattr__ = lazy_getattr(__name__, _EXPORTS)
__dir__ = lazy_dir(__name__)

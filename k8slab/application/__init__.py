"""Application services, which decide with pure domain rules and act through ports. Names are imported lazily."""

from __future__ import annotations

from typing import TYPE_CHECKING

from k8slab._lazy import exported_names, lazy_dir, lazy_getattr

if TYPE_CHECKING:
    from k8slab.application.health.monitor import HealthMonitor as HealthMonitor
    from k8slab.application.health.self_healer import SelfHealer as SelfHealer
    from k8slab.application.pod_autoscaling.auto_scaler import AutoScaler as AutoScaler
    from k8slab.application.raft.consensus_manager import ConsensusManager as ConsensusManager
    from k8slab.application.runtime.control_loop import ControlLoop as ControlLoop
    from k8slab.application.scheduling.pod_scheduler import PodScheduler as PodScheduler
    from k8slab.application.scheduling.queue import SchedulingQueue as SchedulingQueue
    from k8slab.application.scheduling.queued_scheduler import Attempt as Attempt
    from k8slab.application.scheduling.queued_scheduler import QueuedScheduler as QueuedScheduler

_EXPORTS = {
    "k8slab.application.health.monitor": ["HealthMonitor"],
    "k8slab.application.health.self_healer": ["SelfHealer"],
    "k8slab.application.pod_autoscaling.auto_scaler": ["AutoScaler"],
    "k8slab.application.raft.consensus_manager": ["ConsensusManager"],
    "k8slab.application.runtime.control_loop": ["ControlLoop"],
    "k8slab.application.scheduling.pod_scheduler": ["PodScheduler"],
    "k8slab.application.scheduling.queue": ["SchedulingQueue"],
    "k8slab.application.scheduling.queued_scheduler": ["Attempt", "QueuedScheduler"],
}

__all__ = exported_names(_EXPORTS)
__getattr__ = lazy_getattr(__name__, _EXPORTS)
__dir__ = lazy_dir(__name__)

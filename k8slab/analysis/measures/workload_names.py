"""Find the workloads that a reporter names."""

from __future__ import annotations

from typing import TYPE_CHECKING

from k8slab.errors import UnknownName
from k8slab.simulation import DaemonSet, Deployment, Job, StatefulSet

if TYPE_CHECKING:
    from k8slab.experiments.runtime.simulation import Simulation

Controlled = Deployment | StatefulSet | DaemonSet | Job


def find_workload(simulation: Simulation, name: str, where: str) -> Controlled:
    """Return the workload with this name or NAMESPACE/NAME. Raises UnknownName if there is none."""
    parts = [part for part in simulation.parts if isinstance(part, Controlled)]
    for part in parts:
        if name in (part.name, f"{part.namespace}/{part.name}"):
            return part
    raise UnknownName("workload", name, [part.name for part in parts], f"In {where}.")

"""Find the workloads that a reporter names."""

from k8slab.errors import InputError, UnknownName
from k8slab.simulation import DaemonSet, Deployment, Job, StatefulSet
lazy from k8slab.analysis.runtime.record import RunRecord
lazy from k8slab.simulation import Load, RecordedLoad
lazy from k8slab.simulation.runtime.settings import RunInputs
lazy from k8slab.simulation.runtime.world import World

Controlled = Deployment | StatefulSet | DaemonSet | Job


def find_workload(simulation: RunInputs, name: str, where: str) -> Controlled:
    """Return the workload with this name or NAMESPACE/NAME. Raises UnknownName if there is none."""
    parts = [part for part in simulation.parts if isinstance(part, Controlled)]
    for part in parts:
        if name in (part.name, f"{part.namespace}/{part.name}"):
            return part
    raise UnknownName("workload", name, [part.name for part in parts], f"In {where}.")


def find_load(simulation: RunInputs, name: str, where: str, needed_for: str) -> Load | RecordedLoad:
    """Return the load of a workload. Raises InputError if it has none, and says that `needed_for` is unknown."""
    part = find_workload(simulation, name, where)
    load = simulation.loads.get(part.name, getattr(part, "load", None))
    if load is None:
        raise InputError(
            f"{where}: {part.name!r} has no load, so {needed_for} is unknown. Give a Deployment or a StatefulSet a "
            "load, such as load=Load(cpu=4, swing=0.5), or pass loads to the simulation. Measured CPU is a load only "
            "under an HPA of a dump"
        )
    return load


def load_in_run(run: RunRecord, name: str, where: str) -> Load | RecordedLoad:
    """Return the load that a workload had. Measured usage replaces the load that is assumed for the HPA of a dump."""
    part = find_workload(run.simulation, name, where)
    return load_in_world(run.world, run.world.workloads.owner(part.name), where)


def load_in_world(world: World, owner: int, where: str) -> Load | RecordedLoad:
    """Like `load_in_run`, during a run."""
    if owner not in world.usage.loads_by_owner:
        name = world.workloads.names[owner]
        raise InputError(f"{where}: the CPU of {name!r} follows the age of its pods, so it has no load")
    return world.usage.loads_by_owner[owner]

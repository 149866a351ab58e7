"""Specifications of the VerticalPodAutoscalers in a simulation."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from k8slab.application.pod_autoscaling.vertical_autoscaler import MODES, PERIOD_NS, SizedWorkload
from k8slab.application.pod_autoscaling.vertical_autoscaler import VerticalAutoscaler as VerticalAutoscalerLoop
from k8slab.application.pod_autoscaling.vertical_containers import MemoryKill
from k8slab.domain.cluster.api_parsing import check_field_types
from k8slab.domain.cluster.plausible_amounts import check_units
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.ports import ControllerPort
from k8slab.errors import InputError, UnknownName
from k8slab.simulation.disruption.evictor import ensure_evictor
from k8slab.simulation.pod_autoscaling.horizontal import check_target_name
from k8slab.simulation.runtime.world import World
from k8slab.units import Quantity, amount

# Stands for no upper bound.
_LARGEST = 2**62
# The values of updateMode in a VerticalPodAutoscaler manifest.
_MANIFEST_MODES = {"Off": "off", "Initial": "initial", "Recreate": "recreate", "Auto": "recreate"}


@dataclass(frozen=True)
class VerticalAutoscaler:
    """A VerticalPodAutoscaler, which adjusts a Deployment's pod requests to match usage.

    If the simulation's `usage` names containers, each gets its own recommendation, as in Kubernetes. Otherwise a pod
    is sized as one container. Init containers, including sidecars, keep their requests. A Deployment that is not from
    a dump has no requests by container, so those of its first pods are split in proportion to the mean usage.

    In every mode, ``run.frames.recommendations`` has the targets and bounds, and ``run.plot.recommendations()`` draws
    them.

    Parameters
    ----------
    deployment : str
        The name of the target Deployment.
    update_mode : {"recreate", "in-place", "initial", "off"}, default "recreate"
        "recreate" evicts pods whose requests are far from the recommendation. "in-place" resizes them if the node has
        enough free capacity. "initial" sizes only new pods. "off" only computes recommendations. A manifest's
        "Auto", "Recreate", "Initial" and "Off" work too.
    min_allowed, max_allowed : mapping of str to quantity, optional
        Bounds for each container, such as ``{"cpu": "100m", "memory": "256Mi"}``. Unbounded by default.
    name : str, optional
        The name of the autoscaler. The default is the Deployment's name followed by "-size".

    Raises
    ------
    InputError
        If an argument is invalid. The message names the autoscaler, the key and the value.
    """

    deployment: str
    update_mode: str = "recreate"
    min_allowed: Mapping[str, Quantity] = field(default_factory=dict)
    max_allowed: Mapping[str, Quantity] = field(default_factory=dict)
    name: str = ""

    def __post_init__(self) -> None:
        check_target_name(self)
        object.__setattr__(self, "name", self.name or f"{self.deployment}-size")
        check_field_types(self, f"{self}")
        object.__setattr__(self, "update_mode", _MANIFEST_MODES.get(self.update_mode, self.update_mode))
        if self.update_mode == "InPlaceOrRecreate":
            raise InputError(
                f'{self}: InPlaceOrRecreate is not modeled. update_mode="in-place" resizes, but never evicts'
            )
        if self.update_mode not in MODES:
            raise UnknownName("update mode", self.update_mode, MODES, f"In {self}.")
        lower, upper = self._amounts("min_allowed", 0), self._amounts("max_allowed", _LARGEST)
        if min(lower) < 0:
            raise InputError(f"{self}: min_allowed={self.min_allowed!r}; expected 0 or more for each resource")
        if lower[0] > upper[0] or lower[1] > upper[1]:
            raise InputError(f"{self}: min_allowed={self.min_allowed!r} is above max_allowed={self.max_allowed!r}")
        check_units(self.min_allowed, f"{self}: min_allowed")
        check_units(self.max_allowed, f"{self}: max_allowed")

    def __str__(self) -> str:
        return f"autoscaler {self.name!r}"

    def sized(self, world: World) -> SizedWorkload:
        """Convert to the controller's representation. Raises UnknownName if the Deployment does not exist."""
        workloads = world.workloads
        names = [name for owner, name in enumerate(workloads.names) if workloads.spec(owner).kind == "Deployment"]
        if self.deployment not in names:
            raise UnknownName("deployment", self.deployment, names, f"In {self}.")
        return SizedWorkload(
            self.deployment,
            workloads.owner(self.deployment),
            self.update_mode,
            self._amounts("min_allowed", 0),
            self._amounts("max_allowed", _LARGEST),
        )

    def _amounts(self, key: str, default: int) -> tuple[int, int]:
        quantities = getattr(self, key)
        for name in quantities:
            if name not in (CPU, MEMORY):
                raise UnknownName("resource", name, (CPU, MEMORY), f"In {self}, {key}.")
        cpu, memory = (
            amount(name, quantities[name], f"{self}: {key}, {name}") if name in quantities else default
            for name in (CPU, MEMORY)
        )
        return cpu, memory


def build_vertical(autoscalers: Sequence[VerticalAutoscaler], world: World) -> ControllerPort:
    """Build one controller for all vertical autoscalers."""
    world.calendar.add_period("VerticalAutoscaler, fixed period", PERIOD_NS)
    evictor, _ = ensure_evictor(world)
    sized = [autoscaler.sized(world) for autoscaler in autoscalers]
    loop = VerticalAutoscalerLoop(
        world.state,
        world.sink,
        world.delivered or world.usage,
        world.workloads,
        sized,
        evictor,
        kills=_kill_reader(world),
        containers_of=None if world.delivered is None else world.delivered.containers.sized,
    )
    loop.unreachable = world.kubelets.unreachable
    return loop


def _kill_reader(world: World) -> Callable[[], list[MemoryKill]]:
    """Return a function that reads the new kills and evictions for memory from the `healing` table."""
    seen = 0

    def read_new() -> list[MemoryKill]:
        nonlocal seen
        events = world.sink.since("healing", seen)
        seen += len(events["time_ns"])
        # The details of the kills and evictions by the `MemoryEnforcer`, by pod row, time and reason.
        stops = {} if world.memory is None else world.memory.stops
        rows = events["pod_row"].tolist()
        times_ns = events["time_ns"].tolist()
        reasons = events["reason"].tolist()
        kills = []
        for row, at_ns, reason in zip(rows, times_ns, reasons, strict=True):
            if (row, at_ns, reason) in stops:
                kills.append(stops[row, at_ns, reason])
            elif reason == "OOMKilled":  # The fault `OomKills` has killed the pod, and it records no details.
                kills.append(MemoryKill(row, at_ns, None, {}))
        return kills

    return read_new

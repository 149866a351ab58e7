"""User-facing specification of the descheduler in a simulation."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from k8slab.application.disruption.descheduler import STRATEGIES, EvictionLimits, Strategy
from k8slab.application.disruption.descheduler import Descheduler as DeschedulerLoop
from k8slab.application.node_autoscaling.running_pods import DeschedulablePods
from k8slab.domain.api_parsing import check_field_types, expect_list
from k8slab.domain.ports import ControllerPort
from k8slab.errors import InputError, UnknownName
from k8slab.simulation.disruption.evictor import daemon_pods, ensure_evictor
from k8slab.simulation.distributions import Duration
from k8slab.simulation.runtime.world import World
from k8slab.units import duration_ns
from k8slab.validation import check_integer

_LOW = {"cpu": 20.0, "memory": 20.0, "pods": 20.0}
_HIGH = {"cpu": 50.0, "memory": 50.0, "pods": 50.0}


@dataclass(frozen=True, kw_only=True)
class Descheduler:
    """A model of sigs.k8s.io/descheduler, which periodically evicts pods so that they are placed again.

    Evictions respect disruption budgets. DaemonSet pods, static pods, system-critical pods and pods with an emptyDir or
    hostPath volume are not evicted. All parameters are keyword-only.

    Parameters
    ----------
    strategies : sequence of str, default ("LowNodeUtilization",)
        The strategies to run, in order: "LowNodeUtilization", "HighNodeUtilization", "RemoveDuplicates" or
        "RemovePodsViolatingTopologySpreadConstraint".
    thresholds : mapping of str to float, default 20 for cpu, memory and pods
        Percentage per resource. A node at or below all thresholds is underutilized. Even if cpu, memory or pods is
        not listed, evictions stop when the destination nodes run out of it.
    targets : mapping of str to float, default 50 for cpu, memory and pods
        Percentage per resource for LowNodeUtilization, with the same keys as `thresholds`. A node above any target is
        overutilized.
    deviation : bool, default False
        Whether `thresholds` and `targets` are offsets from the mean utilization of the nodes.
    number_of_nodes : int, default 0
        The utilization strategies act only if more than this many nodes are underutilized.
    period : str or float, default "5m"
        Time between rounds, as a duration or in seconds.
    max_per_node : int, optional
        Maximum evictions per node in one round. Unlimited by default.
    max_per_namespace : int, optional
        Maximum evictions per namespace in one round. Unlimited by default.
    max_total : int, optional
        Maximum evictions in one round. Unlimited by default.
    evict_bare_pods : bool, default False
        Whether pods without a workload may be evicted.
    name : str, default "descheduler"
        Name used in error messages.

    Raises
    ------
    InputError
        If a value is invalid. The message names the parameter and the value.
    UnknownName
        If a strategy is not supported.
    """

    strategies: Sequence[str] = ("LowNodeUtilization",)
    thresholds: Mapping[str, float] = field(default_factory=lambda: dict(_LOW))
    targets: Mapping[str, float] = field(default_factory=lambda: dict(_HIGH))
    deviation: bool = False
    number_of_nodes: int = 0
    period: Duration = "5m"
    max_per_node: int | None = None
    max_per_namespace: int | None = None
    max_total: int | None = None
    evict_bare_pods: bool = False
    name: str = "descheduler"

    def __post_init__(self) -> None:
        check_field_types(self, f"{self}")
        if not expect_list(self.strategies, f"{self}: strategies", f"some of {', '.join(STRATEGIES)}"):
            raise InputError(f"{self}: no strategies; expected one or more of {', '.join(STRATEGIES)}")
        for name in self.strategies:
            if name not in STRATEGIES:
                raise UnknownName("strategy", name, STRATEGIES, f"In {self}.")
        duration_ns(self.period, f"{self}: period", least_ns=1)
        if not self.thresholds:
            raise InputError(f"{self}: no thresholds, so every node would be underutilized; expected, e.g., {_LOW}")
        for key in ("thresholds", "targets"):
            for resource, value in getattr(self, key).items():
                if not isinstance(value, int | float) or not 0 <= value <= 100:
                    raise InputError(f"{self}: {key}, {resource}={value!r}; expected a percentage from 0 to 100")
        if "LowNodeUtilization" in self.strategies:
            if set(self.thresholds) != set(self.targets):
                raise InputError(
                    f"{self}: thresholds name {sorted(self.thresholds)}, targets {sorted(self.targets)}; "
                    "expected the same resources in both"
                )
            for name, value in self.thresholds.items():
                if not self.deviation and value > self.targets[name]:
                    above = f"is above its target {self.targets[name]!r}"
                    raise InputError(f"{self}: threshold of {name}, {value!r}, {above}")
        for key in ("number_of_nodes", "max_per_node", "max_per_namespace", "max_total"):
            value = getattr(self, key)
            unlimited = value is None and key != "number_of_nodes"
            if not unlimited:
                check_integer(value, f"{self}: {key}", 0)

    def __str__(self) -> str:
        return f"descheduler {self.name!r}"

    def build(self, world: World) -> ControllerPort:
        """Create the descheduler controller for a run.

        Parameters
        ----------
        world : World
            The simulation's runtime state.

        Returns
        -------
        ControllerPort
            The controller.

        Raises
        ------
        UnknownName
            If `thresholds` names a resource that the cluster does not have.
        """
        evictor, _ = ensure_evictor(world)
        schema = world.state.schema
        for name in self.thresholds:
            if name not in schema.names:
                raise UnknownName("resource", name, schema.names, f"In {self}, thresholds.")
        rows = tuple(schema.index(name) for name in self.thresholds)
        low = tuple(float(value) for value in self.thresholds.values())
        high = tuple(float(self.targets.get(name, 100.0)) for name in self.thresholds)
        running = DeschedulablePods(
            world.state, lambda pods: daemon_pods(world, pods), bare_block=not self.evict_bare_pods
        )
        strategies = [Strategy(name, rows, low, high, self.number_of_nodes, self.deviation) for name in self.strategies]
        limits = EvictionLimits(self.max_per_node, self.max_per_namespace, self.max_total)
        return DeschedulerLoop(
            world.state,
            world.sink,
            world.policy,
            evictor,
            running,
            strategies,
            period_ns=duration_ns(self.period),
            limits=limits,
        )

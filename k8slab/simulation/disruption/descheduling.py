"""User-facing specification of the descheduler in a simulation."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields
from typing import Any, Final

from k8slab.application.disruption.descheduler import Descheduler as DeschedulerLoop
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.domain.cluster.api_parsing import check_field_types, expect_list
from k8slab.domain.disruption.descheduler_policy import (
    BALANCE,
    DeschedulerPolicy,
    EvictionLimits,
    Protections,
    Strategy,
)
from k8slab.domain.notices import emit_warnings
from k8slab.errors import InputError, UnknownName
from k8slab.simulation.disruption.descheduler_policy import read_policy, report_left_out
from k8slab.simulation.disruption.evictor import daemon_pods, ensure_evictor
from k8slab.simulation.distributions import Duration
from k8slab.simulation.runtime.world import World
from k8slab.units import duration_ns
from k8slab.validation import check_integer

# The strategies that can be configured without a policy.
STRATEGIES: Final = BALANCE
# The arguments that a policy does not replace.
_BESIDE_POLICY: Final = ("policy", "period", "name")
_LOW = {"cpu": 20.0, "memory": 20.0, "pods": 20.0}
_HIGH = {"cpu": 50.0, "memory": 50.0, "pods": 50.0}


@dataclass(frozen=True, kw_only=True)
class Descheduler:
    """A model of sigs.k8s.io/descheduler, which periodically evicts pods so that they are placed again.

    Give a `policy`, or the other arguments for the four balancing strategies. Evictions respect disruption budgets.
    By default, DaemonSet pods, static pods, system-critical pods and pods with an emptyDir or hostPath volume are not
    evicted. All parameters are keyword-only.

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
    policy : str, path or mapping, optional
        A DeschedulerPolicy (descheduler/v1alpha2) or its ConfigMap, as a file or parsed. It replaces all arguments
        except `period` and `name`. A part that cannot be simulated is left out, with a warning.
    by_usage : bool, default False
        Whether LowNodeUtilization compares the current CPU and memory usage with the thresholds, and not the requests.

    Raises
    ------
    InputError
        If a value is invalid. The message names the parameter and the value.
    UnknownName
        If a strategy is not supported.

    Notes
    -----
    A `policy` with which the descheduler would exit is an error, such as one with an unknown field in ``args``. Other
    unknown fields, and a second entry for a plugin, are ignored with a warning, because the descheduler ignores them
    too. A pod on a node counts as Running. A terminating pod with the ``evict`` annotation can be chosen again, which
    uses up the eviction limits.

    `by_usage` reads the current usage, without the smoothing of the real descheduler.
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
    policy: Mapping[str, Any] | str | os.PathLike[str] | None = None
    by_usage: bool = False

    def __post_init__(self) -> None:
        if self.policy is not None:
            self._load_policy(self.policy)
        check_field_types(self, f"{self}")
        if not expect_list(self.strategies, f"{self}: strategies", f"some of {', '.join(STRATEGIES)}"):
            raise InputError(f"{self}: no strategies; expected one or more of {', '.join(STRATEGIES)}")
        if self.by_usage and "LowNodeUtilization" not in self.strategies:
            raise InputError(f"{self}: by_usage applies only to the strategy LowNodeUtilization")
        for name in self.strategies:
            if name not in STRATEGIES:
                raise UnknownName("strategy", name, STRATEGIES, f"In {self}.")
        duration_ns(self.period, f"{self}: period", least_ns=1)
        self._check_thresholds()
        for key in ("number_of_nodes", "max_per_node", "max_per_namespace", "max_total"):
            value = getattr(self, key)
            unlimited = value is None and key != "number_of_nodes"
            if not unlimited:
                check_integer(value, f"{self}: {key}", 0)

    def _check_thresholds(self) -> None:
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

    def _load_policy(self, source: Any) -> None:
        """Replace the argument by the content of the policy, so that manifests and workers do not depend on a file."""
        defaults = Descheduler()
        for item in fields(Descheduler):
            if item.name not in _BESIDE_POLICY and getattr(self, item.name) != getattr(defaults, item.name):
                raise InputError(f"{self}: got both policy and {item.name}; set that in the policy instead")
        dump = Dump.read(source)
        if dump.descheduler_policy is None:
            raise InputError(f"{self}: policy has no DeschedulerPolicy (descheduler/v1alpha2), or ConfigMap with one")
        content = {key: value for key, value in dump.descheduler_policy.content.items() if key != "metadata"}
        report_left_out(read_policy(content, dump.descheduler_policy.origin), dump.report)
        codes = ("descheduler-setting", "descheduler-ignored")
        emit_warnings(notice for notice in dump.report.notices() if notice.code in codes)
        object.__setattr__(self, "policy", content)

    def _rules(self) -> DeschedulerPolicy:
        if isinstance(self.policy, Mapping):
            return read_policy(self.policy)
        strategies = [
            Strategy(
                name,
                protections=Protections(bare=not self.evict_bare_pods),
                thresholds=self.thresholds,
                targets=self.targets,
                deviation=self.deviation,
                number_of_nodes=self.number_of_nodes,
                by_usage=self.by_usage and name == "LowNodeUtilization",
            )
            for name in self.strategies
        ]
        limits = EvictionLimits(self.max_per_node, self.max_per_namespace, self.max_total)
        return DeschedulerPolicy(tuple(strategies), limits)

    def __repr__(self) -> str:
        # Manifests hold this text, and the manifests of earlier versions have no `by_usage`.
        names = [item.name for item in fields(self) if item.name != "by_usage" or self.by_usage]
        return f"{type(self).__qualname__}({', '.join(f'{name}={getattr(self, name)!r}' for name in names)})"

    def __str__(self) -> str:
        return f"descheduler {self.name!r}"

    def build(self, world: World) -> DeschedulerLoop:
        """Create the controller. Raises UnknownName if `thresholds` names a resource that the cluster lacks."""
        evictor, _ = ensure_evictor(world)
        rules = self._rules()
        known = world.state.schema.names
        for name in (name for strategy in rules.strategies for name in strategy.thresholds):
            if name not in known:
                raise UnknownName("resource", name, known, f"In {self}, thresholds.")
        period_ns = duration_ns(self.period)
        world.calendar.add_period("Descheduler, period", period_ns)
        return DeschedulerLoop(
            world.state,
            world.sink,
            evictor,
            lambda pods: daemon_pods(world, pods),
            rules,
            period_ns=period_ns,
            usage=world.delivered or world.usage,
        )

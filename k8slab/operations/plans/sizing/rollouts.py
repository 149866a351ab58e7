"""Simulate the rollouts that the patches of a plan start, one after another as in its script.

The search for nodes resizes pods where they run, which is fast. But a rollout moves pods, and may not finish.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, fields, replace
from functools import cache, cached_property
from typing import Any

from k8slab.application.workloads.spec import WorkloadSpec
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.experiments.progress import progress_bar
from k8slab.operations.plans.answers.disruptions import Disruptions
from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.evaluation import Baseline, adopt_without_autoscalers
from k8slab.operations.what_if.steady_state import SteadyState, settle_again
from k8slab.simulation.adoption.inputs import Adoption


@dataclass(frozen=True)
class ResizedInPlace(Baseline):
    """The cluster in which the pods of the workloads `patched` have new requests, unlike the `old_pods`."""

    patched: Sequence[str]
    old_pods: Sequence[ApiObject]

    def for_commands(self, order: int) -> Baseline:
        return self._rolled_out(order) if self.patched else self

    def failed_rollouts(self) -> set[str]:
        """Return the workloads whose rollout does not finish, or preempts a pod, in any order of placement."""
        orders = self.order_count(len(self.old_pods)) if self.patched else 0
        return {name for order in range(orders) for name in self._rolled_out(order).first_run[1]}

    def disruptions(self) -> Disruptions:
        """Return the workloads that have no ready pod at some time of their rollout, and those that lose data."""
        world = self.for_commands(0).steady_state().world
        workloads = world.workloads
        down = [
            name for name in self.patched if not workloads.status(workloads.owner(name), world.clock.now()).min_ready
        ]
        volumes = {name: self.adoption.workloads_by_name[name].pods[0].spec.items("volumes") for name in self.patched}
        emptied = [name for name, own in volumes.items() if any("emptyDir" in item.content for item in own)]
        return Disruptions(outages=frozenset(down), local_data=frozenset(emptied))

    @cached_property
    def _rolled_out(self) -> Callable[[int], _RolledOut]:
        """By order of placement, the cluster after the rollouts."""
        workloads = self.steady_state().world.workloads
        specs = []
        for name in self.patched:
            spec = workloads.spec(workloads.owner(name))
            if self.adoption.workloads_by_name[name].controller.kind == "ReplicaSet":  # See `ReplicaSetPatch`.
                spec = replace(
                    spec, strategy=replace(spec.strategy, type="RollingUpdate", max_surge=0, max_unavailable=1)
                )
            specs.append(spec)
        start = with_pods(self, self.old_pods)
        return cache(lambda order: _RolledOut(**start, specs=specs, order=order))


@dataclass(frozen=True)
class _RolledOut(Baseline):
    """The cluster with the old pods, whose runs start with the rollouts of `specs`, in one order of placement."""

    specs: Sequence[WorkloadSpec]
    order: int

    @cached_property
    def first_run(self) -> tuple[SteadyState, list[str]]:
        """A result of `run` that is only read."""
        return self.run()

    def steady_state(self, order: int = 0) -> SteadyState:
        return self.first_run[0]

    def settle(
        self, change: Change, dump: Dump, adoption: Adoption, order: int = 0, *, skip_blocked: bool = False
    ) -> SteadyState:
        assert change.is_empty
        return self.run()[0]

    def run(self) -> tuple[SteadyState, list[str]]:
        """Return the end of the rollouts, and the workloads for which they fail. Those get their old template back."""
        steady = super().settle(Change(), self.dump, self.adoption, self.order)
        world = steady.world
        failed = []
        with progress_bar("simulating the rollouts", len(self.specs), show=self.progress, announce=False) as bar:
            for spec in self.specs:
                owner = world.workloads.owner(spec.name)
                old = world.workloads.spec(owner)
                version = world.state.version
                world.workloads.update(owner, spec, world.clock.now(), restart=True)
                steady = settle_again(steady, bar)
                preempts = any(change.event_type == "NOMINATED" for change in world.state.changes(version))
                if preempts or world.workloads.unfinished_rollout(owner):
                    failed.append(spec.name)
                    world.workloads.update(owner, old, world.clock.now())
                bar.advance()
        return steady, failed


def with_pods(baseline: Baseline, pods: Sequence[ApiObject]) -> dict[str, Any]:
    """Return the fields of a `Baseline` in which these pods replace the pods of their names."""
    dump = baseline.dump.copy()
    for pod in pods:
        dump.put(pod)
    changed = {"dump": dump, "adoption": adopt_without_autoscalers(dump.copy()), "steady_states": {}}
    return {field.name: getattr(baseline, field.name) for field in fields(Baseline)} | changed

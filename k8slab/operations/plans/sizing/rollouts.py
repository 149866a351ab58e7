"""Simulate the rollouts that the patches of a plan start, one after another as in its script.

The search for nodes resizes pods where they run, which is fast. But a rollout moves pods, and may not finish.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, fields, replace
from functools import cache, cached_property
from typing import Any, NamedTuple

from k8slab.application.workloads.spec import WorkloadSpec
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.experiments.progress import progress_bar
from k8slab.operations.plans.answers.disruptions import Disruptions
from k8slab.operations.plans.commands.steps import timeout_minutes
from k8slab.operations.what_if.baseline import Baseline, adopt_for_steady_state
from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.forks import INPUTS
from k8slab.operations.what_if.replacements import LONG_SERIES, prepare_for_replacements
from k8slab.operations.what_if.steady_state import SteadyState, settle_again
from k8slab.simulation.adoption.inputs import Adoption
from k8slab.simulation.adoption.timers import replacement_delay_ns
from k8slab.simulation.runtime.checkpoint import Repeated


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
        return {name for order in range(orders) for name in self._rolled_out(order).first_run.failed}

    def minutes_for(self, workload: str) -> int:
        """Return how long the script waits for the rollout of a workload."""
        simulated_ns = self._rolled_out(0).first_run.durations_ns[workload]
        return timeout_minutes(simulated_ns + replacement_delay_ns(self.adoption.workloads_by_name[workload].pods))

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


class _Rollouts(NamedTuple):
    """The cluster after the rollouts, the workloads whose rollout fails and is undone, and how long each takes."""

    end: SteadyState
    failed: list[str]
    durations_ns: dict[str, int]


@dataclass(frozen=True)
class _RolledOut(Baseline):
    """The cluster with the old pods, whose runs start with the rollouts of `specs`, in one order of placement."""

    specs: Sequence[WorkloadSpec]
    order: int

    @cached_property
    def first_run(self) -> _Rollouts:
        """A result of `run` that is only read."""
        return self.run()

    def steady_state(self, order: int = 0) -> SteadyState:
        return self.first_run.end

    def settle(
        self, change: Change, dump: Dump, adoption: Adoption, order: int = 0, *, skip_blocked: bool = False
    ) -> SteadyState:
        assert change.is_empty
        return self._runs.get()

    def release(self) -> None:
        self._runs.release()

    @cached_property
    def _runs(self) -> Repeated[SteadyState]:
        return Repeated(lambda: self.run().end, INPUTS)

    def run(self) -> _Rollouts:
        """Simulate the rollouts."""
        steady = super().settle(Change(), self.dump, self.adoption, self.order)
        world = steady.world
        failed = []
        durations_ns = {}
        if len(self.specs) >= LONG_SERIES:
            prepare_for_replacements(world)
        with progress_bar("simulating the rollouts", len(self.specs), show=self.progress, announce=False) as bar:
            for spec in self.specs:
                owner = world.workloads.owner(spec.name)
                old = world.workloads.spec(owner)
                version = world.state.version
                start_ns = world.clock.now()
                world.workloads.update(owner, spec, start_ns, restart=True)
                steady = settle_again(steady, bar)
                last_ns = int(world.state.record(version).at_ns.max(initial=start_ns))
                durations_ns[spec.name] = last_ns - start_ns + spec.strategy.min_ready_ns
                preempts = any(change.event_type == "NOMINATED" for change in world.state.changes(version))
                if preempts or world.workloads.unfinished_rollout(owner):
                    failed.append(spec.name)
                    world.workloads.update(owner, old, world.clock.now())
                bar.advance()
        return _Rollouts(steady, failed, durations_ns)


def with_pods(baseline: Baseline, pods: Sequence[ApiObject]) -> dict[str, Any]:
    """Return the fields of a `Baseline` in which these pods replace the pods of their names."""
    dump = baseline.dump.copy()
    for pod in pods:
        dump.put(pod)
    changed = {"dump": dump, "adoption": adopt_for_steady_state(dump.copy()), "steady_states": {}}
    return {item.name: getattr(baseline, item.name) for item in fields(Baseline)} | changed

"""Test new requests against the same replay without them, and find the nodes that they need.

A replay simulates the cluster under the measured usage (see `replay`), and a window is a period in which its HPAs act.
"""

import gc
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from itertools import chain, zip_longest
from typing import Any, Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab.analysis.runtime.usage_notices import UsageReporter
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.domain.cluster.resources import CPU
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import Notice
from k8slab.experiments.progress import progress_bar
from k8slab.experiments.runtime.run import Run
from k8slab.experiments.runtime.simulation import Simulation
from k8slab.operations.plans.answers.replayed import HARMS, Replayed
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.sizing.autoscaled import with_absolute_usage, with_sync_period
from k8slab.operations.plans.sizing.cpu_shortage import CpuShortage
from k8slab.operations.plans.sizing.history import recorded_pods
from k8slab.operations.plans.sizing.measurements import Measurements
from k8slab.operations.plans.sizing.replay import (
    Scaling,
    Window,
    adopt_for_replay,
    outcomes,
    remove_nodes,
    repeated_start,
    replay_inputs,
    run_windows,
)
from k8slab.operations.plans.sizing.windows import Schedule, around, merged, schedule_of
from k8slab.operations.what_if.baseline import Baseline
from k8slab.simulation.adoption.inputs import Adoption
from k8slab.simulation.runtime.assembly import assemble
from k8slab.simulation.runtime.checkpoint import Repeated
from k8slab.simulation.runtime.world import World

# Without a history, the HPAs get this long to settle.
_CONSTANT: Final = Window(0, 7200 * SECOND_NS)
# A failed replay adds the times of so many workloads to the short replays.
_MAX_NEW_WINDOWS: Final = 3
_PERCENT: Final = 100
# With more samples than this, a finished run holds enough memory to be worth a garbage collection.
_MANY_SAMPLES: Final = 1_000_000
# What the HPAs of a dump assume, and what the usage of a run assumes or contradicts.
_NOTICES: Final = ("steady-metric", "container-metric", "no-target", "doubtful-usage", "assumed-usage")


class _Layout(NamedTuple):
    """A dump with the new requests, and the nodes that it loses, in the order of their drain."""

    dump: Dump
    gone: Sequence[str]

    def keeping(self, nodes: Sequence[str]) -> _Layout:
        return self._replace(gone=[name for name in self.gone if name not in nodes])

    def has_nodes_of(self, other: _Layout) -> bool:
        return self.dump is other.dump and set(self.gone) == set(other.gone)


class _Finished(NamedTuple):
    """A replay that ran to its end, and its `outcomes`."""

    layout: _Layout
    outcomes: pd.DataFrame


class Trial:
    """The replays of one question.

    A probe is a short replay of the hardest moments. A confirmation replays all windows of the schedule. A workload is
    harmed if it fares worse than with the current requests and all nodes.

    current : the cluster with its current requests
    notices : what the replays so far assume
    """

    def __init__(self, current: Baseline, measured: Measurements) -> None:
        self._current = current
        self._measured = measured
        has_cpu = {item.workload for item in measured.series if item.resource == CPU}
        replicas, self._stand_ins = recorded_pods(current, measured)
        self._adoption = adopt_for_replay(current.dump, has_cpu, self._stand_ins)
        in_dump = {item.part.name: len(item.pods) for item in self._adoption.workloads}
        # The peak of each workload that has more pods in the history than in the dump.
        self._grown = {name: int(pods.max()) for name, pods in replicas.items() if pods.max() > in_dump[name]}
        self._history = sorted(
            Scaling(int(measured.times_ns[step]), name, int(pods[step - 1]) if step else 0, int(pods[step]))
            for name, pods in replicas.items()
            for step in np.flatnonzero(np.diff(pods, prepend=0))
        )
        self._max_replicas = {item.deployment: item.max_replicas for item in self._adoption.autoscalers}
        self._schedule = Schedule([_CONSTANT], _CONSTANT, 0, _CONSTANT.end_ns)
        if measured.history is not None:
            crowded_ns = [measured.times_ns[replicas[name] == peak] for name, peak in self._grown.items()]
            self._schedule = schedule_of(measured.series, self._max_replicas, crowded_ns)
        # The windows that a probe replays. A failed confirmation adds the times of its harm, for the later probes.
        self._probed = [self._schedule.busiest]
        # By dump, the cached inputs of its replays, and the run at time 0 from which its probes start.
        self._simulations: dict[Dump, Simulation] = {}
        self._starts: dict[Dump, Repeated[World]] = {}
        # The outcomes with the current requests. Empty until the first call of `needed_nodes`.
        self._before = pd.DataFrame()
        # The latest confirmation that ran to its end: it found no harm, or it was the last attempt. `result` reports
        # it.
        self._last: _Finished | None = None
        self.notices: list[Notice] = []

    def is_needed(self, resized: Iterable[str]) -> bool:
        """Return whether a replay can show anything that a plan with these resized workloads does not."""
        return self._measured.history is not None or any(name in self._max_replicas for name in resized)

    def needed_nodes(self, cluster: Settled, gone: Sequence[str], optional: Sequence[str]) -> list[str]:
        """Return the fewest nodes of `optional` that must stay, or all if no number of them is enough.

        cluster  : has the new requests
        gone     : the nodes that the plan removes, in the order of their drain
        optional : those of them that may stay instead, the preferred ones first
        """
        layout = _Layout(cluster.baseline.dump, gone)
        # An earlier call has already ended with exactly these nodes.
        if self._last is not None and layout.has_nodes_of(self._last.layout):
            return []
        if self._before.empty:
            self._before = self._replay_current()
        # First try without any optional node. If there are none, a probe cannot spare the confirmation.
        harmed = self._probe(layout) if optional else []
        if not harmed:
            harmed = self._confirm(layout, is_last=not optional)
        if not (harmed and optional):
            return []
        return self._fewest_to_keep(layout, _most_useful_first(cluster, optional, harmed))

    def _fewest_to_keep(self, layout: _Layout, nodes: list[str]) -> list[str]:
        """Return the first few of `nodes` with which a confirmation finds no harm, or else all of them.

        Probes suggest the number, and a confirmation checks it. After a failed confirmation, the next attempt adds at
        least 2 nodes, then 4, and so on.
        """

        def passes_probe(kept: int) -> bool:
            return not self._probe(layout.keeping(nodes[:kept]))

        count = 0
        least_added = 1
        while count < len(nodes):
            fewest = min(count + least_added, len(nodes))
            # Find the lowest count that passes, or else len(nodes). This assumes that more nodes never do more harm.
            count = bisect_left(range(len(nodes)), True, lo=fewest, key=passes_probe)
            harmed = self._confirm(layout.keeping(nodes[:count]), is_last=count == len(nodes))
            if not harmed:
                break
            least_added *= 2
        return nodes[:count]

    def result(self, kept_nodes: int) -> Replayed:
        """Return the replay that `needed_nodes` ended with, beside the one with the current requests."""
        assert self._last is not None
        after = self._last.outcomes
        before = self._before.reindex(after.index, fill_value=0)
        columns: dict[str, Any] = {"workload": after.index}
        for name in ("peak_replicas", *HARMS, "longest_wait_s", "cpu_shortage_percent"):
            columns[f"old_{name}"] = before[name].to_numpy()
            columns[name] = after[name].to_numpy()
        columns["max_replicas"] = pd.array([self._max_replicas.get(name) for name in after.index], dtype="Int64")
        duration_ns = None if self._measured.history is None else self._schedule.end_ns
        return Replayed(pd.DataFrame(columns), duration_ns, kept_nodes, tuple(self._grown))

    def _replay_current(self) -> pd.DataFrame:
        """Return the outcomes with the current requests and all nodes."""
        simulation = self._inputs(self._adoption)
        world = assemble(simulation, self._schedule.end_ns)
        found = self._replay(world, self._schedule.windows, self._schedule.end_ns, stops_at_harm=False)
        # These pods did run, perhaps on nodes that the dump lacks, so their waits do not excuse those of a plan.
        found.loc[found.index.isin(self._grown), ["wait_s", "longest_wait_s"]] = 0
        notices = list(self._adoption.cluster.notices)
        if self._measured.history is not None:
            notices += UsageReporter().notices(Run(simulation, world, 0.0))
        self.notices = [notice for notice in notices if notice.code in _NOTICES]
        return found

    def _probe(self, layout: _Layout) -> list[str]:
        """Replay only the hardest moments, and return the workloads that fare worse."""
        if layout.dump not in self._starts:
            self._starts[layout.dump] = repeated_start(self._simulation(layout.dump), self._schedule.end_ns)
        self._starts[layout.dump].release()
        world = self._starts[layout.dump].get()
        remove_nodes(world, layout.gone)
        windows = merged(self._probed, self._schedule.end_ns)
        return self._harmed(self._replay(world, windows, windows[-1].end_ns, stops_at_harm=True))

    def _confirm(self, layout: _Layout, *, is_last: bool) -> list[str]:
        """Replay all windows, and return the workloads that fare worse. Only the last attempt goes on after harm."""
        if sum(len(item.values) for item in self._measured.series) > _MANY_SAMPLES:
            gc.collect()
        world = assemble(self._simulation(layout.dump), self._schedule.end_ns)
        remove_nodes(world, layout.gone)
        found = self._replay(world, self._schedule.windows, self._schedule.end_ns, stops_at_harm=not is_last)
        harmed = self._harmed(found)
        if is_last or not harmed:
            self._last = _Finished(layout, found)
        self._probed += [around(at_ns) for at_ns in found.loc[harmed[:_MAX_NEW_WINDOWS], "last_ns"].tolist()]
        return harmed

    def _harmed(self, found: pd.DataFrame) -> list[str]:
        before = self._before.reindex(found.index, fill_value=0)
        return list(found.index[(found[list(HARMS)] > before[list(HARMS)]).any(axis="columns")])

    def _replay(self, world: World, windows: Sequence[Window], end_ns: int, *, stops_at_harm: bool) -> pd.DataFrame:
        shortage = CpuShortage(world)
        with progress_bar("replaying the usage (%)", _PERCENT, show=self._current.progress, announce=False) as bar:
            run_windows(
                world,
                windows,
                end_ns,
                stops=lambda: stops_at_harm and bool(self._harmed(outcomes(world, shortage))),
                on_step=lambda now_ns: bar.set_completed(_PERCENT * now_ns // end_ns),
                shortage=shortage,
                history=self._history,
            )
        found = outcomes(world, shortage)
        found["peak_replicas"] = np.maximum(found["peak_replicas"], [self._grown.get(name, 0) for name in found.index])
        return found

    def _simulation(self, dump: Dump) -> Simulation:
        if dump not in self._simulations:
            self._simulations[dump] = self._inputs(adopt_for_replay(dump, added=self._stand_ins))
        return self._simulations[dump]

    def _inputs(self, adoption: Adoption) -> Simulation:
        adoption = with_absolute_usage(adoption, self._adoption, self._measured)
        adoption = with_sync_period(adoption, self._schedule.step_ns)
        return replay_inputs(self._current, adoption, self._measured.history)


def _most_useful_first(cluster: Settled, nodes: Sequence[str], workloads: Sequence[str]) -> list[str]:
    """Order nodes so that each workload in turn gets one that its pods may use."""
    examples = {cluster.subject(row): row for row in cluster.pods}
    rows = np.array([examples[name] for name in workloads if name in examples], dtype=np.int64)
    pods = cluster.state.pod_columns(rows)
    empty = cluster.without(cluster.relocating)
    node_rows = [cluster.state.node_row(name) for name in nodes]
    # For each distinct set of usable nodes, these nodes in the given order. The result takes one from each in turn.
    choices = {}
    for index in np.unique(pods.specs.codes, return_index=True)[1].tolist():
        profile = cluster.policy.for_pod(pods, index)
        feasible = profile.evaluate_snapshot(profile.snapshot(empty, pods), index).feasible[node_rows]
        choices[feasible.tobytes()] = [name for name, fits in zip(nodes, feasible.tolist(), strict=True) if fits]
    in_turn = (name for name in chain.from_iterable(zip_longest(*choices.values())) if name is not None)
    return list(dict.fromkeys([*in_turn, *nodes]))

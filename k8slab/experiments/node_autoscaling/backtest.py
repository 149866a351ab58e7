"""The same time again under other autoscalers: what each costs, how long pods wait, whom it disturbs."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from html import escape
from typing import TYPE_CHECKING, Any

import numpy as np
import pandas as pd

from k8slab.analysis.node_autoscaling.backtest_metrics import METRICS
from k8slab.domain.api_parsing import listed
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError, Interrupted, UnknownName
from k8slab.experiments import statistics
from k8slab.experiments.node_autoscaling.relocation import resettled
from k8slab.experiments.parallel import side_by_side
from k8slab.experiments.progress import progress_bar
from k8slab.experiments.runtime.run import Run
from k8slab.experiments.runtime.simulation import Simulation
from k8slab.experiments.seeds import checked_seeds
from k8slab.simulation.node_autoscaling.instance_types import GROUP_LABEL, cluster_of
from k8slab.units import counted, duration_ns, format_duration, joined

if TYPE_CHECKING:
    from matplotlib.axes import Axes

    from k8slab.datasets import Cluster

Autoscalers = Any | Sequence[Any]


def backtest(
    run: Run | Simulation,
    autoscalers: Mapping[str, Autoscalers] | Sequence[Autoscalers],
    *,
    seeds: Iterable[int] = range(3),
    until: str | int | float | None = None,
    slo: str | int | float = "60s",
    workers: int | None = None,
    progress: bool = True,
) -> Backtest:
    """Run the same time under each of these autoscalers, once a seed, and compare what came of it.

    run         : what is played again: its workloads, faults, policy; until its end, if `until` isn't given
    autoscalers : name -> an autoscaler, or several that work together; a list takes their own names. One of nodes
                  stands in place of the run's; all others work beside the run's, so that {"as it is": [], "sized":
                  VerticalAutoscaler("web")} tells what right-sizing saves
    seeds       : arrivals, lifetimes, boot times and refusals are functions of the seed, the same for all. The
                  default 3 give estimates only: a significant difference needs 6 or more (`Backtest.seeds_needed`)
    slo         : a pod that waits longer for a node has missed it
    workers     : processes; one a core if not given, once it has lasted some seconds. The result is the same

    A run starts on its own cluster; where that isn't made of the autoscaler's groups, on what the groups start with.
    What ran on the cluster from the start, a dump's pods, runs there too: it waits until there are nodes for it, which
    counts as waiting, so let groups start with enough of them (`initial`). Daemon sets on most of the cluster's nodes
    run on all new ones; other daemon sets' pods and static pods are left out.
    Raises InputError for none to compare, two of one name, one without any autoscaler of nodes, as nothing tells what
    its nodes cost, and what Simulation can't simulate; Interrupted after Ctrl-C, with what was finished as `partial`.
    """
    simulation = run.simulation if isinstance(run, Run) else run
    if until is None and not isinstance(run, Run):
        raise InputError("a backtest of a Simulation needs until; wanted a time such as '7d'")
    span = run.until_ns / SECOND_NS if until is None and isinstance(run, Run) else until
    until_ns, slo_ns = duration_ns(span or 0, "until", least_ns=1), duration_ns(slo, "slo")
    variants = _named(autoscalers)
    chosen = checked_seeds(seeds)
    setups = {name: _setup(simulation, name, given) for name, given in variants.items()}
    tasks = [(name, seed) for seed in chosen for name in setups]

    def live(task: tuple[str, int]) -> dict[str, Any]:
        name, seed = task
        run = setups[name].replaced(seed=seed).run(until_ns / SECOND_NS, progress=False)
        return {"autoscaler": name, "seed": seed, **_measured(run, slo_ns)}

    rows: dict[int, dict[str, Any]] = {}

    def found() -> Backtest:
        return Backtest.of([rows[number] for number in sorted(rows)], tuple(variants), slo_ns, until_ns)

    told = f"{counted(len(setups), 'autoscaler')} x {counted(len(chosen), 'seed')}"
    with progress_bar(told, len(tasks), show=progress) as bar:
        try:
            for number, row in side_by_side(live, tasks, workers, bar.tick):
                rows[number] = row
                bar.advance()
        except KeyboardInterrupt:
            raise Interrupted(f"interrupted after {len(rows)} runs", partial=found() if rows else None) from None
    return found()


@dataclass(frozen=True, eq=False)
class Backtest:
    """Runs of the same time under several autoscalers.

    frame : one row a run: autoscaler, seed, and the metrics of METRICS
    names : of the autoscalers, in the order given; the first is the baseline
    """

    frame: pd.DataFrame
    names: tuple[str, ...]
    slo_ns: int
    until_ns: int

    @classmethod
    def of(cls, rows: Sequence[Mapping[str, Any]], names: tuple[str, ...], slo_ns: int, until_ns: int) -> Backtest:
        """Of an interrupted one the seeds that all have lived through, if there are any."""
        frame = pd.DataFrame(rows)
        shared = frame.groupby("seed")["autoscaler"].transform("nunique") == len(names)
        return cls(frame[shared] if shared.any() else frame, names, slo_ns, until_ns)

    def summary(self) -> pd.DataFrame:
        """One row an autoscaler and metric: mean over the seeds, low and high of its 95 % bootstrap interval."""
        rows = []
        for name in self.names:
            mine = self.frame[self.frame["autoscaler"] == name]
            for metric, unit in METRICS.items() if len(mine) else ():
                interval = statistics.bootstrap_mean(mine[metric].to_numpy(float))
                rows.append((name, metric, interval.mean, interval.low, interval.high, len(mine), unit))
        return pd.DataFrame(rows, columns=["autoscaler", "metric", "mean", "low", "high", "seeds", "unit"])

    def differences(self, baseline: str | None = None) -> pd.DataFrame:
        """One row another autoscaler and metric: its difference from the baseline, paired by seed, and a verdict.

        If all seeds gave the same result for both autoscalers, the difference is exact, and `low`, `high` and
        `p_value` are NaN. Raises UnknownName if the baseline was not run.
        """
        base = self.names[0] if baseline is None else baseline
        if base not in self.names:
            raise UnknownName("autoscaler", base, self.names, "In this backtest.")
        others = [name for name in self.names if name != base]
        exact = [self._is_exact(name, base) for name in others]
        rows: list[tuple[Any, ...]] = []
        for metric in METRICS if others else ():
            wide = self.frame.pivot_table(index="seed", columns="autoscaler", values=metric)
            wide = wide.reindex(columns=list(self.names)).dropna()
            if wide.empty:
                continue
            values = wide[others].to_numpy(float).T
            found = statistics.paired_differences(values, wide[base].to_numpy(float), exact=exact)
            rows += [
                (name, base, metric, one.interval.mean, one.interval.low, one.interval.high, one.p_value,
                 one.distinguishable, one.verdict)
                for name, one in zip(others, found, strict=True)
            ]  # fmt: skip
        columns = ["autoscaler", "baseline", "metric", "difference", "low", "high", "p_value", "distinguishable",
                   "verdict"]  # fmt: skip
        return pd.DataFrame(rows, columns=columns)

    @property
    def seeds_needed(self) -> int:
        """The fewest seeds with which a difference from the baseline can be significant; 1 if all are exact."""
        return statistics.seeds_needed(sum(not self._is_exact(name, self.names[0]) for name in self.names[1:]))

    def _is_exact(self, *names: str) -> bool:
        """Whether each of these autoscalers gave the same result with every seed."""
        frame = self.frame
        return all(statistics.identical_runs(frame.loc[frame["autoscaler"] == name, list(METRICS)]) for name in names)

    def pareto(self, x: str = "pending_p95", y: str = "cost") -> list[str]:
        """The autoscalers that none beats in both metrics at once, less being better, by their means.

        UnknownName for a metric that isn't one of METRICS.
        """
        for name in (x, y):
            if name not in METRICS:
                raise UnknownName("metric", name, METRICS)
        means = self.frame.groupby("autoscaler", sort=False)[[x, y]].mean()
        points = {str(name): (float(row[x]), float(row[y])) for name, row in means.iterrows()}
        return [
            name
            for name, point in points.items()
            if not any(other[0] <= point[0] and other[1] <= point[1] and other != point for other in points.values())
        ]

    @property
    def plot(self) -> BacktestPlots:
        """`backtest.plot.pareto()`"""
        return BacktestPlots(self)

    def answer(self) -> str:
        """Summarize cost and wait time, and say whether there are enough seeds to test the differences."""
        return self._cost_and_wait() + self._seed_note()

    def _seed_note(self) -> str:
        seeds, needed = self.frame["seed"].nunique(), self.seeds_needed
        if seeds < needed:
            return (
                f" Too few seeds: with {seeds}, no difference can be statistically significant. "
                f"At least {needed} seeds are needed: pass seeds=range({needed})."
            )
        if len(self.names) > 1 and self._is_exact(*self.names):
            return " All seeds gave the same result, so the differences are exact."
        return ""

    def _cost_and_wait(self) -> str:
        means = self.frame.groupby("autoscaler", sort=False)[["cost", "pending_p95", "pods_never_placed"]].mean()
        cost, waits = means["cost"], means["pending_p95"]
        cheap, quick = _least(cost), _least(waits)
        seeds = counted(self.frame["seed"].nunique(), "seed")
        told = f"Over {format_duration(self.until_ns)} and {seeds} {joined(cheap)} "
        told += f"{'costs' if len(cheap) == 1 else 'cost'} least, {cost[cheap[0]]:,.2f}"
        if not quick:
            # No pod came.
            return f"{told}."
        # Of several that are equal in the one, those that are best in the other.
        best, others = _least(waits[cheap]), _least(cost[quick])
        if set(cheap) <= set(quick):
            told += "; no other has a shorter 95th percentile of waiting."
        elif best[0] in quick:
            told += f"; the 95th percentile of waiting is shortest with {joined(best)}."
        else:
            told += (
                f"; one pod in twenty waits {waits[best[0]]:,.0f} s or longer with "
                f"{'it' if len(cheap) == 1 else joined(best)}, and {waits[quick[0]]:,.0f} s with {joined(others)}, "
                f"which {'costs' if len(others) == 1 else 'cost'} {cost[others[0]]:,.2f}."
            )
        # Whoever leaves pods without a node is cheap for that.
        never = {name: means.loc[name, "pods_never_placed"] for name in dict.fromkeys((*best, *others))}
        left = [f" With {name} {pods:,.1f} pods had no node by the end." for name, pods in never.items() if pods]
        return told + "".join(left)

    def __repr__(self) -> str:
        seeds, needed = self.frame["seed"].nunique(), self.seeds_needed
        note = f", {needed} needed for significance" if seeds < needed else ""
        return f"<Backtest of {', '.join(self.names)}: {counted(seeds, 'seed')}{note}>"

    def _repr_html_(self) -> str:
        wide = self.summary().pivot_table(index="metric", columns="autoscaler", values="mean")
        wide = wide.reindex(index=list(METRICS), columns=list(self.names))
        return f"<p>{escape(self.answer())}</p>{wide.to_html(float_format=lambda value: f'{value:,.2f}')}"


class BacktestPlots:
    """The pictures of a backtest."""

    def __init__(self, result: Backtest) -> None:
        self._result = result

    def pareto(self, x: str = "pending_p95", y: str = "cost", ax: Axes | None = None) -> Axes:
        """Cost against waiting: a point a run, a larger one an autoscaler's mean. See k8slab.analysis.node_autoscaling.backtest_plots."""
        from k8slab.analysis.node_autoscaling import backtest_plots

        return backtest_plots.pareto(self._result, x, y, ax)

    def __repr__(self) -> str:
        return "<plots of a backtest: .pareto()>"


def _least(values: pd.Series) -> list[str]:
    """The autoscalers whose value is the smallest, in their order; none if no value is known."""
    # Means that are equal on paper differ in their last bits.
    return [str(name) for name in values.index[np.isclose(values, values.min(), rtol=1e-12, atol=0.0)]]


def _named(given: Mapping[str, Autoscalers] | Sequence[Autoscalers]) -> dict[str, tuple[Any, ...]]:
    if isinstance(given, Mapping):
        found = {str(name): _listed(one) for name, one in given.items()}
    else:
        given = listed(given, "autoscalers", "autoscalers, or of several that work together, or name -> autoscaler")
        names = [" + ".join(getattr(one, "name", repr(one)) for one in _listed(each)) for each in given]
        for name in names:
            if names.count(name) > 1:
                raise InputError(f"two autoscalers are named {name!r}; wanted a name for each, or name -> autoscaler")
        found = dict(zip(names, map(_listed, given), strict=True))
    if not found:
        raise InputError("no autoscalers to compare; wanted at least one")
    return found


def _listed(one: Autoscalers) -> tuple[Any, ...]:
    return tuple(one) if isinstance(one, list | tuple) else (one,)


def _setup(simulation: Simulation, name: str, autoscalers: tuple[Any, ...]) -> Simulation:
    """The simulation under these, on its own cluster or on what their groups start with."""
    brings_nodes = any(hasattr(one, "groups") for one in autoscalers)
    kept = tuple(one for one in simulation.autoscalers if not (brings_nodes and hasattr(one, "groups")))
    groups: list[Any] = [group for one in (*kept, *autoscalers) for group in getattr(one, "groups", ())]
    if not groups:
        found = ", ".join(type(one).__name__ for one in autoscalers) or "none at all"
        raise InputError(
            f"{name}: no autoscaler of nodes, found {found}, so nothing tells what nodes cost; wanted one, for a fixed "
            "cluster a ClusterAutoscaler whose NodeGroups have min_size=max_size"
        )
    cluster, parts = simulation.cluster, simulation.parts
    if not _is_of(cluster, {group.name for group in groups}):
        try:
            cluster, moved = resettled(cluster, cluster_of(groups))
            parts = (*moved, *parts)
        except InputError as error:
            raise InputError(f"{name} can't start on the run's cluster, nor on its own: {error}") from error
    return simulation.replaced(cluster=cluster, workload=parts, autoscalers=(*kept, *autoscalers))


def _is_of(cluster: Cluster, names: set[str]) -> bool:
    column = cluster.labels.get(GROUP_LABEL)
    return column is not None and set(column.to_array().tolist()) <= names


def _measured(run: Run, slo_ns: int) -> dict[str, float]:
    metrics = {name: value for name, (value, _) in run.metrics.items()}
    waited = run.frames.pods["pending_s"].to_numpy()
    missed = int((waited * SECOND_NS > slo_ns).sum())
    found = {name: float(metrics.get(name, 0.0)) for name in METRICS}
    found["slo_missed"] = float(missed)
    found["slo_missed_percent"] = 100.0 * missed / max(len(waited), 1)
    found["evictions"] = float(metrics.get("pods_evicted", 0.0))
    return found

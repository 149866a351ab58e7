"""Adapters from the orchestrator's controllers to `StoredPartPort`."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

import numpy as np

from k8slab.application.disruption.budgets import Budget, DisruptionBudgets
from k8slab.application.disruption.evictor import DrainProgress, Evictor
from k8slab.application.pod_autoscaling.auto_scaler import AutoScaler
from k8slab.application.storage.values import Deployment, Drain, TableRow, Termination
from k8slab.application.workloads.controller import WorkloadSpec
from k8slab.application.workloads.restorable import RestorableWorkloads
from k8slab.domain.models import AutoScalingConfig
from k8slab.domain.pod_spec import PodSpec
from k8slab.domain.ports import StateReadPort
from k8slab.domain.run_tables import TABLES

_NOTHING: Final[Mapping[str, Any]] = {}


@dataclass(frozen=True)
class Part:
    """A `StoredPartPort` made of two functions."""

    kind: str
    value_type: type
    dump: Callable[[], Mapping[str, Any]]
    load: Callable[[Mapping[str, Any]], object]


def pod_part(
    kind: str,
    value_type: type,
    state: StateReadPort,
    export: Callable[[], Mapping[int, Any]],
    restore: Callable[[dict[int, Any]], object],
) -> Part:
    """Return a part with one object for each of some pods, for a controller that keeps them by row."""

    def dump() -> Mapping[str, Any]:
        by_row = export()
        return {state.pod_name(row): by_row[row] for row in by_row if state.pod_alive[row]} if by_row else _NOTHING

    return Part(kind, value_type, dump, lambda values: restore(_by_pod_row(state, values)))


def _by_pod_row(state: StateReadPort, values: Mapping[str, Any]) -> dict[int, Any]:
    return {row: value for name, value in values.items() if (row := state.pod_row(name)) >= 0}


class Deployments:
    """The Deployments, by name."""

    kind: Final = "Deployment"
    value_type: Final = Deployment

    def __init__(self, workloads: RestorableWorkloads) -> None:
        self._workloads = workloads
        self._exported = workloads.export()
        self._dumped: dict[str, Deployment] = {}

    def dump(self) -> Mapping[str, Deployment]:
        exported = self._workloads.export()
        if exported != self._exported:
            self._dumped = {
                spec.name: Deployment(
                    number, replicas, created, spec.namespace, tuple(spec.request.tolist()), dict(spec.labels),
                    spec.tolerations, spec.priority, spec.spec.images, spec.spec.limits, spec.startup_ns,
                )
                for number, (spec, replicas, created) in enumerate(zip(*exported, strict=True))
            }  # fmt: skip
            self._exported = exported
        return self._dumped

    def load(self, values: Mapping[str, Deployment]) -> None:
        ordered = sorted(values.items(), key=lambda item: item[1].number)
        specs = [
            WorkloadSpec(
                name, "Deployment", np.array(stored.request, dtype=np.int64), stored.replicas, stored.namespace,
                stored.labels, stored.tolerations, stored.priority, PodSpec(images=stored.images, limits=stored.limits),
                stored.startup_ns,
            )
            for name, stored in ordered
        ]  # fmt: skip
        self._workloads.restore(specs, [one.replicas for _, one in ordered], [one.created for _, one in ordered])


class History:
    """The recent items of an append-only sequence. Their names are their positions in the whole sequence.

    items   : returns the controller's bounded deque
    restore : called with the items, and the number of items so far
    """

    def __init__(
        self,
        kind: str,
        value_type: type,
        items: Callable[[], deque[Any]],
        restore: Callable[[list[Any], int], object],
        wrap: Callable[[Any], Any] = lambda item: item,
    ) -> None:
        self.kind, self.value_type = kind, value_type
        self._items, self._restore, self._wrap = items, restore, wrap
        self._dumped: Mapping[str, Any] = {}
        self._count = 0
        self._last: object = None

    def dump(self) -> Mapping[str, Any]:
        items = self._items()
        if not items or items[-1] is self._last:
            return self._dumped
        known = next((index + 1 for index, item in enumerate(items) if item is self._last), 0)
        new = {str(self._count + number): self._wrap(item) for number, item in enumerate(list(items)[known:], 1)}
        self._dumped = dict([*self._dumped.items(), *new.items()][-len(items) :])
        self._count, self._last = self._count + len(new), items[-1]
        return self._dumped

    def load(self, values: Mapping[str, Any]) -> None:
        self._dumped = {name: values[name] for name in sorted(values, key=int)}
        self._count = max(map(int, values), default=0)
        self._restore(list(self._dumped.values()), self._count)
        self._last = self._items()[-1] if values else None


def table_history(table: str, rows: Callable[[], deque[dict[str, Any]]], restore: Callable[..., object]) -> History:
    """Return the part for the recent rows of a controller table. `restore` takes the table and its rows."""
    floats = {column for column, kind in TABLES[table].items() if kind == "float"}

    def unwrap(row: TableRow) -> dict[str, Any]:
        # NaN is stored as text.
        return {column: float(value) if column in floats else value for column, value in row.columns.items()}

    def load(stored: list[TableRow], count: int) -> None:
        restore(table, list(map(unwrap, stored)))

    return History(f"TableRow/{table}", TableRow, rows, load, TableRow)


def threshold_autoscalers(autoscaler: AutoScaler) -> Part:
    """Return the part for the configurations of the threshold rule, by ID."""

    def dump() -> dict[str, AutoScalingConfig]:
        return {config.config_id: replace(config) for config in autoscaler.configs}

    return Part("AutoScalingConfig", AutoScalingConfig, dump, lambda values: autoscaler.restore(values.values()))


def disruption_budgets(budgets: DisruptionBudgets) -> Part:
    """Return the part for the disruption budgets, by name."""

    def dump() -> dict[str, Budget]:
        return {budget.name: budget for budget in budgets.budgets}

    return Part("DisruptionBudget", Budget, dump, lambda values: budgets.restore(values.values()))


def terminations(state: StateReadPort, evictor: Evictor) -> Part:
    """Return the part for the grace periods of terminating pods."""

    def export() -> dict[int, Termination]:
        return {row: Termination(at_ns) for row, at_ns in evictor.deadlines().items()}

    def restore(values: dict[int, Termination]) -> None:
        evictor.restore_deadlines({row: one.deadline_ns for row, one in values.items() if state.pod_leaving[row]})

    return pod_part("Termination", Termination, state, export, restore)


def drains(state: StateReadPort, evictor: Evictor) -> Part:
    """Return the part for the drains in progress, by node."""

    def dump_drain(drain: DrainProgress) -> Drain:
        names = {row: state.pod_name(row) for row in drain.remaining if state.pod_alive[row]}
        rejections = {names[row]: message for row, message in drain.rejections.items() if row in names}
        return Drain(drain.reason, drain.since_ns, drain.next_ns, tuple(names.values()), rejections)

    def load_drain(node_row: int, drain: Drain) -> DrainProgress:
        rows, rejections = _by_pod_row(state, dict.fromkeys(drain.remaining)), _by_pod_row(state, drain.rejections)
        return DrainProgress(node_row, drain.reason, drain.since_ns, drain.next_ns, list(rows), rejections)

    def dump() -> dict[str, Drain]:
        return {state.node_name(drain.node_row): dump_drain(drain) for drain in evictor.drains}

    def load(values: Mapping[str, Drain]) -> None:
        found = {row: drain for name, drain in values.items() if (row := state.node_row(name)) >= 0}
        evictor.restore_drains(load_drain(row, drain) for row, drain in found.items())

    return Part("Drain", Drain, dump, load)

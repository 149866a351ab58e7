"""The stored form of each controller, as `StoredPartPort`s."""

from collections import Counter, deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from k8slab.application.disruption.budgets import Budget, DisruptionBudgets
from k8slab.application.disruption.evictor import Cordon, DrainProgress, Evictor
from k8slab.application.runtime.controller_rows import ControllerRows
from k8slab.application.storage.values import AdmittedEvictions, Drain, TableRow, Termination
from k8slab.domain.metrics.run_tables import TABLES
from k8slab.domain.models import AutoScalingConfig, SelfHealingEvent
from k8slab.domain.ports import StateReadPort
lazy from k8slab.application.health.self_healer import SelfHealer
lazy from k8slab.application.pod_autoscaling.auto_scaler import AutoScaler


@dataclass(frozen=True)
class Part:
    """A `StoredPartPort` made of two functions."""

    kind: str
    value_type: type
    export: Callable[[], Mapping[str, Any]]
    restore: Callable[[Mapping[str, Any]], object]


def pod_part(
    kind: str,
    value_type: type,
    state: StateReadPort,
    export: Callable[[], Mapping[int, Any]],
    restore: Callable[[dict[int, Any]], object],
) -> Part:
    """Return a part with one object for each of some pods, for a controller that keeps them by row."""

    return Part(
        kind, value_type, lambda: _by_pod_name(state, export()), lambda values: restore(_by_pod_row(state, values))
    )


def _by_pod_name(state: StateReadPort, by_row: Mapping[int, Any]) -> dict[str, Any]:
    return {state.pod_name(row): value for row, value in by_row.items() if state.pod_alive[row]}


def _by_pod_row(state: StateReadPort, values: Mapping[str, Any]) -> dict[int, Any]:
    return {row: value for name, value in values.items() if (row := state.pod_row(name)) >= 0}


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

    def export(self) -> Mapping[str, Any]:
        items = self._items()
        if not items or items[-1] is self._last:
            return self._dumped
        known = next((index + 1 for index, item in enumerate(items) if item is self._last), 0)
        new = {str(self._count + number): self._wrap(item) for number, item in enumerate(list(items)[known:], 1)}
        self._dumped = dict([*self._dumped.items(), *new.items()][-len(items) :])
        self._count, self._last = self._count + len(new), items[-1]
        return self._dumped

    def restore(self, values: Mapping[str, Any]) -> None:
        self._dumped = {name: values[name] for name in sorted(values, key=int)}
        self._count = max(map(int, values), default=0)
        self._restore(list(self._dumped.values()), self._count)
        self._last = self._items()[-1] if values else None


def tables(rows: ControllerRows) -> list[History]:
    """Return the parts for the recent rows of each controller table."""

    def restore(table: str, stored: list[TableRow], count: int) -> None:
        # A database stores NaN as text.
        floats = {column for column, kind in TABLES[table].items() if kind == "float"}
        rows.restore(table, [{k: float(v) if k in floats else v for k, v in row.columns.items()} for row in stored])

    return [
        History(f"TableRow/{table}", TableRow, partial(rows.table, table), partial(restore, table), TableRow)
        for table in TABLES
    ]


def healing_events(healer: SelfHealer) -> History:
    """Return the part for the recent healing events."""
    return History("HealingEvent", SelfHealingEvent, lambda: healer.events, healer.restore_events)


def threshold_autoscalers(autoscaler: AutoScaler) -> Part:
    """Return the part for the configurations of the threshold rule, by ID."""

    def export() -> dict[str, AutoScalingConfig]:
        return {config.config_id: replace(config) for config in autoscaler.configs}

    return Part("AutoScalingConfig", AutoScalingConfig, export, lambda values: autoscaler.restore(values.values()))


def ordered_threshold_autoscalers(autoscaler: AutoScaler) -> Part:
    """Return `threshold_autoscalers` for a database, in which an update keeps the place of a row.

    The name of a row says which rule of a Deployment is the newest. That of the oldest is its ID, and the others begin
    with the number of older rules and a tab. Every release reads a rule's ID from its body.
    """

    def export() -> dict[str, AutoScalingConfig]:
        older = Counter[tuple[str, str]]()
        rules = {}
        for config in autoscaler.configs:
            target = config.namespace, config.deployment_name
            rules[f"{older[target]}\t{config.config_id}" if older[target] else config.config_id] = replace(config)
            older[target] += 1
        return rules

    def restore(values: Mapping[str, AutoScalingConfig]) -> None:
        positions = {name: 0 if name == rule.config_id else int(name.split("\t")[0]) for name, rule in values.items()}
        autoscaler.restore(values[name] for name in sorted(values, key=positions.__getitem__))

    return Part("AutoScalingConfig", AutoScalingConfig, export, restore)


def budgets(state: StateReadPort, owner: DisruptionBudgets) -> list[Part]:
    """Return the parts for the disruption budgets and the evictions that they have admitted, by budget."""

    def export() -> dict[str, Budget]:
        return {budget.name: budget for budget in owner.budgets}

    def export_admitted() -> dict[str, AdmittedEvictions]:
        by_budget = {name: _by_pod_name(state, times) for name, times in owner.admitted().items()}
        return {name: AdmittedEvictions(times) for name, times in by_budget.items() if times}

    def restore_admitted(values: Mapping[str, AdmittedEvictions]) -> None:
        owner.restore_admitted({name: _by_pod_row(state, one.at_ns) for name, one in values.items()})

    return [
        Part("DisruptionBudget", Budget, export, lambda values: owner.restore(values.values())),
        Part("AdmittedEvictions", AdmittedEvictions, export_admitted, restore_admitted),
    ]


def evictor(state: StateReadPort, owner: Evictor) -> list[Part]:
    """Return the parts for the cordons and drains, by node, and for the grace periods of terminating pods."""

    def stored(drain: DrainProgress) -> Drain:
        remaining = _by_pod_name(state, dict.fromkeys(drain.remaining))
        rejections = {name: text for name, text in _by_pod_name(state, drain.rejections).items() if name in remaining}
        return Drain(drain.reason, drain.since_ns, drain.next_ns, tuple(remaining), rejections)

    def progress(node_row: int, drain: Drain) -> DrainProgress:
        rows, rejections = _by_pod_row(state, dict.fromkeys(drain.remaining)), _by_pod_row(state, drain.rejections)
        return DrainProgress(node_row, drain.reason, drain.since_ns, drain.next_ns, list(rows), rejections)

    def export_drains() -> dict[str, Drain]:
        return {state.node_name(drain.node_row): stored(drain) for drain in owner.drains}

    def restore_drains(values: Mapping[str, Drain]) -> None:
        found = {row: drain for name, drain in values.items() if (row := state.node_row(name)) >= 0}
        owner.restore_drains(progress(row, drain) for row, drain in found.items())

    def export_cordons() -> dict[str, Cordon]:
        return {state.node_name(row): cordon for row, cordon in owner.cordons.items() if state.node_alive[row]}

    def restore_cordons(values: Mapping[str, Cordon]) -> None:
        owner.restore_cordons({row: cordon for name, cordon in values.items() if (row := state.node_row(name)) >= 0})

    def export_deadlines() -> dict[int, Termination]:
        return {row: Termination(first, tuple(later)) for row, (first, *later) in owner.deadlines().items()}

    def restore_deadlines(values: dict[int, Termination]) -> None:
        owner.restore_deadlines({row: (one.deadline_ns, *one.later_ns) for row, one in values.items()})

    return [
        Part("Cordon", Cordon, export_cordons, restore_cordons),
        Part("Drain", Drain, export_drains, restore_drains),
        pod_part("Termination", Termination, state, export_deadlines, restore_deadlines),
    ]

"""The health sections of a scenario: failure detectors, disruption budgets, drains and probes."""

from collections.abc import Mapping, Sequence
from dataclasses import fields
from typing import Any, Final

import numpy as np

from k8slab.domain.health.detectors import DETECTORS, FailureDetector
from k8slab.domain.health.probe_times import Probes
from k8slab.domain.health.probes import Probe, ProbeKind
from k8slab.errors import UnknownName
from k8slab.simulation.disruption.drains import Drain
from k8slab.simulation.health.fault_kinds import KINDS
from k8slab.simulation.health.fault_times import FaultTargets
from k8slab.simulation.health.specs import DisruptionBudget, Health
from k8slab.simulation.node_autoscaling.node_labels import launch_labels
from k8slab.simulation.workloads.specs import DaemonSet, Deployment, Job, StatefulSet
from k8slab.units import duration_ns
lazy from k8slab.datasets import Cluster
lazy from k8slab.experiments.runtime.scenario import _Reader
lazy from k8slab.simulation.health.fault_base import Fault

Table = Mapping[str, Any]
FAULTS: Final = {kind: f"{fault.__module__}:{fault.__name__}" for kind, fault in KINDS.items()}
# The scalar keys of [health]. Detectors, budgets, drains and probes have their own tables.
_SCALAR_KEYS: Final = tuple(
    one.name for one in fields(Health) if one.name not in ("detector", "compare", "budgets", "drains", "probes")
)
_TIME_SUFFIX: Final = "_ns"


def read_health(reader: _Reader, settings: Table, cluster: Cluster, parts: Sequence[Any]) -> Health | None:
    """Read [health] with its detector, compare and probes tables, and [[budget]] and [[drain]].

    Returns None if the scenario has none of them, in which case the Kubernetes defaults apply.
    """
    if not {"health", "budget", "drain"} & settings.keys():
        return None
    table = reader.table(settings.get("health", {}), "[health]")
    reader.check_keys(table, (*_SCALAR_KEYS, "detector", "compare", "probes"), "[health]")
    arguments: dict[str, Any] = {key: table[key] for key in _SCALAR_KEYS if key in table}
    if "detector" in table:
        arguments["detector"] = _detector(reader, table["detector"], "[health.detector]")
    compare = reader.table(table.get("compare", {}), "[health.compare]")
    probes = reader.table(table.get("probes", {}), "[health.probes]")
    names = [part.name for part in parts if isinstance(part, Deployment | StatefulSet | Job | DaemonSet)]
    arguments["compare"] = {name: _detector(reader, item, f"[health.compare.{name}]") for name, item in compare.items()}
    if "probes" in table:
        arguments["probes"] = {name: _probes(reader, item, f"[health.probes.{name}]") for name, item in probes.items()}
    for name in probes:
        _check_name(reader, f"[health.probes.{name}]", "workload", name, names)
    arguments["budgets"] = tuple(_budgets(reader, settings, names))
    arguments["drains"] = tuple(_drains(reader, settings, cluster))
    return reader.checked("[health]", Health, **arguments)


def check_faults(
    reader: _Reader, settings: Table, faults: Sequence[Fault], cluster: Cluster, autoscalers: Sequence[object] = ()
) -> None:
    """Raise InputError before the run if a fault names an unknown node, label or label value."""
    targets = FaultTargets(cluster.names, cluster.labels, launch_labels(autoscalers))
    for (_, where), fault in zip(reader.tables(settings, "fault"), faults, strict=True):
        reader.checked(where, fault.draw, targets, 1, np.random.default_rng(0))


def _budgets(reader: _Reader, settings: Table, names: Sequence[str]) -> list[DisruptionBudget]:
    results = []
    for table, where in reader.tables(settings, "budget"):
        budget = reader.build(DisruptionBudget, table, where)
        if budget.workload:
            _check_name(reader, f"{where}, workload", "workload", budget.workload, names)
        results.append(budget)
    return results


def _drains(reader: _Reader, settings: Table, cluster: Cluster) -> list[Drain]:
    results = []
    for table, where in reader.tables(settings, "drain"):
        drain = reader.build(Drain, table, where)
        _check_name(reader, f"{where}, node", "node", drain.node, list(cluster.names))
        results.append(drain)
    return results


def _check_name(reader: _Reader, where: str, kind: str, name: str, known: Sequence[str]) -> None:
    if name not in known:
        reader.fail(where, UnknownName(kind, name, known))


def _detector(reader: _Reader, value: Any, where: str) -> FailureDetector:
    """Read a detector such as {kind = "phi", threshold = 8}. Time fields omit `_ns` and take values like "50s"."""
    table = reader.table(value, where)
    kind = DETECTORS[reader.kind_name(table, where, DETECTORS)]
    known = {item.name.removesuffix(_TIME_SUFFIX): item.name for item in fields(kind)}
    reader.check_keys(table, ("kind", *known), where)
    arguments = {
        known[key]: reader.checked(where, duration_ns, raw, key) if known[key].endswith(_TIME_SUFFIX) else raw
        for key, raw in table.items()
        if key != "kind"
    }
    result: FailureDetector = reader.checked(where, kind, **arguments)
    return result


def _probes(reader: _Reader, value: Any, where: str) -> Probes:
    """Read the liveness, readiness and startup tables, and `timeout_seconds` and `latency_seconds`."""
    table = reader.table(value, where)
    reader.check_keys(table, tuple(item.name for item in fields(Probes)), where)
    keys = tuple(item.name for item in fields(Probe) if item.name != "kind")
    arguments: dict[str, Any] = {}
    for key, raw in table.items():
        if key in (kind.value for kind in ProbeKind):
            item = reader.table(raw, f"{where}, {key}")
            reader.check_keys(item, keys, f"{where}, {key}")
            arguments[key] = reader.checked(f"{where}, {key}", Probe, ProbeKind(key), **item)
        else:
            arguments[key] = raw
    return reader.checked(where, Probes, **arguments)

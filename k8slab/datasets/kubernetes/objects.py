"""Read the other objects that affect scheduling: namespaces, services, controllers, budgets and claims."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from k8slab.datasets.kubernetes.claims.objects import claim_objects
from k8slab.datasets.kubernetes.dump import API_VERSIONS, Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.domain.api_objects import ApiObjects, Controller, DisruptionBudget, Service
from k8slab.domain.api_parsing import describe, parse_match_labels, parse_selector
from k8slab.domain.disruption.budgets import BudgetSpec
from k8slab.domain.pod_spec import Owner, Selector
from k8slab.errors import InputError

_INT32: Final = 2**31 - 1


def api_objects(dump: Dump) -> ApiObjects:
    """Convert the objects of a dump. Raises InputError, naming object and field, for an invalid one."""
    return ApiObjects(
        namespaces={obj.name: obj.labels for obj in dump.of("Namespace")},
        services=tuple(Service(obj.namespace, obj.name, _equality_selector(obj)) for obj in dump.of("Service")),
        controllers=tuple(_controllers(dump)),
        budgets=tuple(_budget(obj) for obj in dump.of("PodDisruptionBudget")),
        claims=claim_objects(dump),
    )


def _controllers(dump: Dump) -> Iterator[Controller]:
    for kind, read in (
        ("ReplicationController", _equality_selector),
        ("ReplicaSet", _selector),
        ("StatefulSet", _selector),
    ):
        for obj in dump.of(kind):
            yield Controller(obj.namespace, Owner(API_VERSIONS[kind], kind, obj.name), read(obj))


def _budget(obj: ApiObject) -> DisruptionBudget:
    return DisruptionBudget(
        obj.namespace,
        obj.name,
        _selector(obj),
        allowed=obj.status.integer("disruptionsAllowed", 0, _INT32, 0),
        disrupted=tuple(sorted(obj.status.inside("disruptedPods").content)),
        spec=_budget_spec(obj),
    )


def _budget_spec(obj: ApiObject) -> BudgetSpec:
    settings = {key: obj.spec.get(key) for key in ("minAvailable", "maxUnavailable", "unhealthyPodEvictionPolicy")}
    for key, value in settings.items():
        if describe(value) != repr(value):
            obj.spec.fail(key, value, "a number, a percentage or a policy name")
    try:
        return BudgetSpec(*settings.values())
    except InputError as error:
        raise InputError(f"{obj}: {error}") from None


def _selector(obj: ApiObject) -> Selector | None:
    return parse_selector(obj.spec.get("selector"), obj.spec.where("selector"))


def _equality_selector(obj: ApiObject) -> Selector | None:
    """Parse an equality-based selector, as used by Services and ReplicationControllers."""
    selector = obj.spec.get("selector")
    return None if selector is None else parse_match_labels(selector, obj.spec.where("selector"))

"""Read the other objects that affect scheduling: namespaces, services, controllers and disruption budgets."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from k8slab.datasets.kubernetes.dump import API_VERSIONS, Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.domain.api_objects import ApiObjects, Controller, DisruptionBudget, Service
from k8slab.domain.api_parsing import describe, equality_of, selector_of
from k8slab.domain.disruption.budgets import BudgetSpec
from k8slab.domain.pod_spec import Owner, Selector
from k8slab.errors import InputError

_INT32: Final = 2**31 - 1


def api_objects(dump: Dump) -> ApiObjects:
    """Convert the objects of a dump. Raises InputError, naming object and field, for an invalid one."""
    return ApiObjects(
        namespaces={one.name: one.labels for one in dump.of("Namespace")},
        services=tuple(Service(one.namespace, one.name, _labels_alone(one)) for one in dump.of("Service")),
        controllers=tuple(_controllers(dump)),
        budgets=tuple(_budget(one) for one in dump.of("PodDisruptionBudget")),
    )


def _controllers(dump: Dump) -> Iterator[Controller]:
    for kind, read in (
        ("ReplicationController", _labels_alone),
        ("ReplicaSet", _selector),
        ("StatefulSet", _selector),
    ):
        for one in dump.of(kind):
            yield Controller(one.namespace, Owner(API_VERSIONS[kind], kind, one.name), read(one))


def _budget(one: ApiObject) -> DisruptionBudget:
    return DisruptionBudget(
        one.namespace,
        one.name,
        _selector(one),
        allowed=one.status.whole("disruptionsAllowed", 0, _INT32, 0),
        disrupted=tuple(sorted(one.status.inside("disruptedPods").content)),
        spec=_budget_spec(one),
    )


def _budget_spec(one: ApiObject) -> BudgetSpec:
    asked = {key: one.spec.get(key) for key in ("minAvailable", "maxUnavailable", "unhealthyPodEvictionPolicy")}
    for key, value in asked.items():
        if describe(value) != repr(value):
            one.spec.fail(key, value, "a number, a percentage or a policy name")
    try:
        return BudgetSpec(*asked.values())
    except InputError as error:
        raise InputError(f"{one}: {error}") from None


def _selector(one: ApiObject) -> Selector | None:
    return selector_of(one.spec.get("selector"), one.spec.where("selector"))


def _labels_alone(one: ApiObject) -> Selector | None:
    """Parse an equality-based selector, as used by Services and ReplicationControllers."""
    found = one.spec.get("selector")
    return None if found is None else equality_of(found, one.spec.where("selector"))

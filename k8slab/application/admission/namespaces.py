"""User-facing specifications of namespaces, quotas and limit ranges."""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final

from k8slab.application.admission.controller import NamespaceRules
from k8slab.domain.admission.limit_range import LIMIT_TYPES, LimitRangeItem
from k8slab.domain.admission.quota import ResourceQuota
from k8slab.domain.admission.resource_lists import Amount, format_amount
from k8slab.domain.admission.scopes import SYSTEM_CLASSES, ScopeSelector
from k8slab.domain.cluster.api_parsing import check_field_types, expect_list
from k8slab.domain.cluster.resources import is_known
from k8slab.errors import InputError, UnknownName
from k8slab.limits import MAX_INT32, MIN_INT32
from k8slab.units import Quantity, parse_quantity
from k8slab.validation import check_integer, check_unique, error_context

# Valid quota resource names: the fixed ones in _NAMES, and the patterns in _OTHERS.
_STANDARD: Final = ("cpu", "memory", "ephemeral-storage")
_NAMES: Final = (
    "pods", *_STANDARD, *(f"{part}.{name}" for part in ("requests", "limits") for name in _STANDARD),
    "requests.storage", "persistentvolumeclaims", "services", "services.loadbalancers", "services.nodeports",
    "configmaps", "secrets", "replicationcontrollers", "resourcequotas",
)  # fmt: skip
_OTHERS: Final = re.compile(r"count/.+|.*\.storageclass\..+|((requests|limits)\.)?hugepages-.+|requests\..+/.+")


@dataclass(frozen=True, kw_only=True)
class Quota:
    """A ResourceQuota, which limits the total resource usage of a namespace.

    All parameters are keyword-only.

    Parameters
    ----------
    name : str, default "quota"
        Name of the quota, unique within its namespace.
    hard : mapping of str to quantity
        Hard limit per resource, such as ``{"requests.cpu": "10", "pods": 50}``.
    scopes : sequence of str, default ()
        Count only pods that match all these scopes, such as ``("BestEffort",)``.
    priority_classes : sequence of str, default ()
        If not empty, count only pods of these priority classes.
    """

    name: str = "quota"
    hard: Mapping[str, Quantity]
    scopes: Sequence[str] = ()
    priority_classes: Sequence[str] = ()

    def __post_init__(self) -> None:
        check_field_types(self, f"quota {self.name!r}", hard={"requests.cpu": "10", "pods": 50})

    def rule(self) -> ResourceQuota:
        """Validate the quota and convert it to the form that admission uses.

        Returns
        -------
        ResourceQuota
            The quota with exact amounts and zero usage.

        Raises
        ------
        InputError
            If a quantity is invalid or negative, or a resource or scope is unknown.
        """
        where = f"quota {self.name!r}"
        hard = _amounts(self.hard, where)
        for name in hard:
            if name not in _NAMES and not _OTHERS.fullmatch(name):
                raise UnknownName("quota resource", name, _NAMES, f"In {where}.")
        scopes = [ScopeSelector(scope) for scope in expect_list(self.scopes, f"{where}: scopes", "scope names")]
        classes = expect_list(self.priority_classes, f"{where}: priority_classes", "class names", str)
        if classes:
            scopes.append(ScopeSelector("PriorityClass", "In", classes))
        used: dict[str, Amount] = dict.fromkeys(hard, 0)
        return ResourceQuota(self.name, hard, used, tuple(scopes))


@dataclass(frozen=True, kw_only=True)
class LimitRange:
    """One item of a LimitRange: bounds and defaults for the resources of containers or pods.

    All parameters are keyword-only. Amounts are mappings such as ``{"cpu": "100m"}``, and are empty by default.
    As in the Kubernetes API, a Container item derives missing defaults: `default` from `max`, and `default_request`
    from `default` and then from `min`.

    Parameters
    ----------
    type : {"Container", "Pod", "PersistentVolumeClaim"}, default "Container"
        The kind of object to which the item applies.
    min : mapping of str to quantity, optional
        Minimum request and limit.
    max : mapping of str to quantity, optional
        Maximum request and limit.
    max_limit_request_ratio : mapping of str to quantity, optional
        Maximum ratio of limit to request; at least 1.
    default : mapping of str to quantity, optional
        Limits for containers that specify none. Only for type "Container".
    default_request : mapping of str to quantity, optional
        Requests for containers that specify none. Only for type "Container".
    """

    type: str = "Container"
    min: Mapping[str, Quantity] = field(default_factory=dict)
    max: Mapping[str, Quantity] = field(default_factory=dict)
    max_limit_request_ratio: Mapping[str, Quantity] = field(default_factory=dict)
    default: Mapping[str, Quantity] = field(default_factory=dict)
    default_request: Mapping[str, Quantity] = field(default_factory=dict)

    def __post_init__(self) -> None:
        check_field_types(self, "limit range")

    def rule(self) -> LimitRangeItem:
        """Validate the item and convert it to the form that admission uses.

        Returns
        -------
        LimitRangeItem
            The item with exact amounts and derived defaults.

        Raises
        ------
        InputError
            If a quantity, resource or type is invalid, or the bounds and defaults contradict each other.
        """
        parts = {
            key: _amounts(getattr(self, key), f"limit range, {key}")
            for key in ("min", "max", "max_limit_request_ratio", "default", "default_request")
        }
        for name in (name for amounts in parts.values() for name in amounts):
            if not is_known(name) and name != "storage":
                raise UnknownName("resource", name, _STANDARD, "In a limit range.")
        _check_order(parts)
        if self.type == "Container":
            # Later mappings take precedence, so explicit defaults override the derived ones.
            parts["default"] = {**parts["max"], **parts["default"]}
            parts["default_request"] = {**parts["min"], **parts["default"], **parts["default_request"]}
        elif self.type in LIMIT_TYPES and (parts["default"] or parts["default_request"]):
            raise InputError(f"limit range: type {self.type!r} cannot have defaults; use type 'Container'")
        return LimitRangeItem(self.type, **parts)


@dataclass(frozen=True, kw_only=True)
class Namespace:
    """A namespace with its quotas and limit ranges.

    Pods in namespaces that are not declared are always admitted. All parameters are keyword-only.

    Parameters
    ----------
    name : str, default "default"
        Name of the namespace.
    quotas : sequence of Quota, default ()
        Its resource quotas, which must have unique names.
    limits : sequence of LimitRange, default ()
        Its limit range items.

    Raises
    ------
    InputError
        If a quota or limit range is invalid.
    """

    name: str = "default"
    quotas: Sequence[Quota] = ()
    limits: Sequence[LimitRange] = ()

    def __post_init__(self) -> None:
        check_field_types(self, "namespace")
        self.rules()

    def rules(self) -> NamespaceRules:
        """Validate the namespace and convert it to the form that admission uses.

        Returns
        -------
        NamespaceRules
            The converted quotas and limit ranges.

        Raises
        ------
        InputError
            If a quota or limit range is invalid. The message names the namespace.
        """
        with error_context(f"namespace {self.name!r}"):
            expect_list(self.quotas, "quotas", "Quotas", Quota)
            expect_list(self.limits, "limits", "LimitRanges", LimitRange)
            check_unique((quota.name for quota in self.quotas), "quotas")
            quotas = tuple(quota.rule() for quota in self.quotas)
            return NamespaceRules(self.name, quotas, tuple(item.rule() for item in self.limits))


def all_rules(namespaces: Iterable[Namespace], priority_classes: Mapping[str, int]) -> list[NamespaceRules]:
    """Return the rules of all namespaces.

    Raises InputError if two namespaces have the same name, or a priority class is unknown or outside int32.
    """
    namespaces = expect_list(namespaces, "namespaces", "Namespaces", Namespace)
    if not isinstance(priority_classes, Mapping):
        raise InputError(f"priority_classes: {priority_classes!r}; expected a mapping of names to values")
    check_unique((declared.name for declared in namespaces), "namespaces", "merge them into one")
    for name, value in priority_classes.items():
        check_integer(value, f"priority class {name!r}: value", MIN_INT32, MAX_INT32)
    known = {**SYSTEM_CLASSES, **priority_classes}
    for namespace in namespaces:
        for quota in namespace.quotas:
            for class_name in quota.priority_classes:
                if class_name not in known:
                    where = f"In namespace {namespace.name!r}, quota {quota.name!r}."
                    raise UnknownName("priority class", class_name, known, where)
    return [declared.rules() for declared in namespaces]


def _check_order(parts: Mapping[str, Mapping[str, Amount]]) -> None:
    """Raise InputError for bounds that no container could meet, which the Kubernetes API also rejects."""
    for name in dict.fromkeys(name for amounts in parts.values() for name in amounts):
        bounds = [(key, parts[key][name]) for key in ("min", "default_request", "default", "max") if name in parts[key]]
        for (low, low_value), (high, high_value) in pairwise(bounds):
            if low_value > high_value:
                raise InputError(
                    f"limit range: {low} {name} {format_amount(low_value)} is above {high} {format_amount(high_value)}"
                )
    for name, ratio in parts["max_limit_request_ratio"].items():
        if ratio < 1:
            raise InputError(
                f"limit range: max_limit_request_ratio of {name} is {format_amount(ratio)}; expected 1 or more"
            )


def _amounts(quantities: Mapping[str, Quantity], where: str) -> dict[str, Amount]:
    amounts: dict[str, Amount] = {}
    for name, quantity in quantities.items():
        value = parse_quantity(quantity, f"{where}, {name}")
        if value < 0:
            raise InputError(f"{where}, {name}: {quantity!r} is negative")
        amounts[name] = value
    return amounts

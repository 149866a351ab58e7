"""What namespaces ask of their pods, as data: quotas and limit ranges."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final

from k8slab.application.admission.controller import NamespaceRules
from k8slab.domain.admission.limit_range import LIMIT_TYPES, LimitRangeItem
from k8slab.domain.admission.quota import ResourceQuota
from k8slab.domain.admission.resource_lists import Amount, written
from k8slab.domain.admission.scopes import SYSTEM_CLASSES, ScopeSelector
from k8slab.domain.api_parsing import check_kinds, listed
from k8slab.domain.resources import is_known
from k8slab.errors import InputError, UnknownName
from k8slab.units import Quantity, parse_quantity
from k8slab.validation import check_integer

# What a quota may name: of pods, these; those that pods may request beside them; and what isn't theirs.
_STANDARD: Final = ("cpu", "memory", "ephemeral-storage")
_NAMES: Final = (
    "pods", *_STANDARD, *(f"{part}.{name}" for part in ("requests", "limits") for name in _STANDARD),
    "requests.storage", "persistentvolumeclaims", "services", "services.loadbalancers", "services.nodeports",
    "configmaps", "secrets", "replicationcontrollers", "resourcequotas",
)  # fmt: skip
_OTHERS: Final = re.compile(r"count/.+|.*\.storageclass\..+|((requests|limits)\.)?hugepages-.+|requests\..+/.+")


@dataclass(frozen=True, kw_only=True)
class Quota:
    """A ResourceQuota. hard : {"requests.cpu": "10", "pods": 50}; scopes : such as ("BestEffort",)"""

    name: str = "quota"
    hard: Mapping[str, Quantity]
    scopes: Sequence[str] = ()
    priority_classes: Sequence[str] = ()

    def __post_init__(self) -> None:
        check_kinds(self, f"quota {self.name!r}", hard={"requests.cpu": "10", "pods": 50})

    def rule(self) -> ResourceQuota:
        """As the rules want it. Raises InputError."""
        where = f"quota {self.name!r}"
        hard = _amounts(self.hard, where)
        for name in hard:
            if name not in _NAMES and not _OTHERS.fullmatch(name):
                raise UnknownName("resource of a quota", name, _NAMES, f"In {where}.")
        scopes = [ScopeSelector(scope) for scope in listed(self.scopes, f"{where}: scopes", "their names")]
        classes = listed(self.priority_classes, f"{where}: priority_classes", "their names", str)
        if classes:
            scopes.append(ScopeSelector("PriorityClass", "In", classes))
        used: dict[str, Amount] = dict.fromkeys(hard, 0)
        return ResourceQuota(self.name, hard, used, tuple(scopes))


@dataclass(frozen=True, kw_only=True)
class LimitRange:
    """One item of a LimitRange: bounds and defaults of containers or pods; amounts such as {"cpu": "100m"}.

    As the API does when a LimitRange is made, one of containers takes what it doesn't say from what it does:
    `default` limits from `max`, and `default_request` from `default`, then from `min`.
    """

    type: str = "Container"
    min: Mapping[str, Quantity] = field(default_factory=dict)
    max: Mapping[str, Quantity] = field(default_factory=dict)
    max_limit_request_ratio: Mapping[str, Quantity] = field(default_factory=dict)
    default: Mapping[str, Quantity] = field(default_factory=dict)
    default_request: Mapping[str, Quantity] = field(default_factory=dict)

    def __post_init__(self) -> None:
        check_kinds(self, "limit range")

    def rule(self) -> LimitRangeItem:
        """As the rules want it. Raises InputError."""
        parts = {
            key: _amounts(getattr(self, key), f"limit range, {key}")
            for key in ("min", "max", "max_limit_request_ratio", "default", "default_request")
        }
        for name in (name for amounts in parts.values() for name in amounts):
            if not is_known(name) and name != "storage":
                raise UnknownName("resource", name, _STANDARD, "In a limit range.")
        _check_order(parts)
        if self.type == "Container":
            parts["default"] = {**parts["max"], **parts["default"]}
            parts["default_request"] = {**parts["min"], **parts["default"], **parts["default_request"]}
        elif self.type in LIMIT_TYPES and (parts["default"] or parts["default_request"]):
            raise InputError(f"limit range: defaults of type {self.type!r}; only containers have some")
        return LimitRangeItem(self.type, **parts)


@dataclass(frozen=True, kw_only=True)
class Namespace:
    """A namespace with its quotas and limit ranges; pods of namespaces that nobody names enter unasked."""

    name: str = "default"
    quotas: Sequence[Quota] = ()
    limits: Sequence[LimitRange] = ()

    def __post_init__(self) -> None:
        check_kinds(self, "namespace")
        self.rules()

    def rules(self) -> NamespaceRules:
        """As admission wants them. Raises InputError that names the namespace."""
        try:
            listed(self.quotas, "quotas", "Quotas", Quota)
            listed(self.limits, "limits", "LimitRanges", LimitRange)
            names = [quota.name for quota in self.quotas]
            for name in names:
                if names.count(name) > 1:
                    raise InputError(f"two quotas are named {name!r}; wanted a name of its own for each")
            quotas = tuple(quota.rule() for quota in self.quotas)
            return NamespaceRules(self.name, quotas, tuple(one.rule() for one in self.limits))
        except InputError as error:
            raise InputError(f"namespace {self.name!r}: {error}") from error


def all_rules(namespaces: Iterable[Namespace], priority_classes: Mapping[str, int]) -> list[NamespaceRules]:
    """The rules of all of them. Raises InputError for two of a name, and for a priority class that is no int32
    or that isn't there."""
    namespaces = listed(namespaces, "namespaces", "Namespaces", Namespace)
    if not isinstance(priority_classes, Mapping):
        raise InputError(f"priority_classes: {priority_classes!r}; wanted names and their values")
    names = [one.name for one in namespaces]
    for name in names:
        if names.count(name) > 1:
            raise InputError(f"two namespaces are named {name!r}; wanted one, with all its quotas")
    for name, value in priority_classes.items():
        check_integer(value, f"priority class {name!r}: value", -(2**31), 2**31 - 1)
    known = {**SYSTEM_CLASSES, **priority_classes}
    for namespace in namespaces:
        for quota in namespace.quotas:
            for wanted in quota.priority_classes:
                if wanted not in known:
                    where = f"In namespace {namespace.name!r}, quota {quota.name!r}."
                    raise UnknownName("priority class", wanted, known, where)
    return [one.rules() for one in namespaces]


def _check_order(parts: Mapping[str, Mapping[str, Amount]]) -> None:
    """Raises InputError for bounds that the API refuses, as no container could meet them."""
    for name in dict.fromkeys(name for amounts in parts.values() for name in amounts):
        bounds = [(key, parts[key][name]) for key in ("min", "default_request", "default", "max") if name in parts[key]]
        for (low, least), (high, most) in pairwise(bounds):
            if least > most:
                raise InputError(f"limit range: {low} {name} {written(least)} is above {high} {written(most)}")
    for name, ratio in parts["max_limit_request_ratio"].items():
        if ratio < 1:
            raise InputError(f"limit range: max_limit_request_ratio of {name} is {written(ratio)}; wanted 1 or more")


def _amounts(given: Mapping[str, Quantity], where: str) -> dict[str, Amount]:
    found: dict[str, Amount] = {}
    for name, quantity in given.items():
        value = parse_quantity(quantity, f"{where}, {name}")
        if value < 0:
            raise InputError(f"{where}, {name}: {quantity!r} is negative")
        found[name] = value
    return found

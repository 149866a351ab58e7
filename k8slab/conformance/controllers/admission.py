"""Adapters for quota_cases: ResourceQuota and LimitRange.

Each adapter turns a recorded case into a call of the domain code, and returns the result in the recorded form. `KINDS`
has the adapter for each kind of case.
"""

from collections.abc import Callable, Mapping
from fractions import Fraction
from typing import Any

from k8slab.conformance.controllers.times import ns
from k8slab.domain.admission import resource_lists
from k8slab.domain.admission.limit_range import (
    LimitRangeItem,
    admit_pod,
    limit_range_defaults,
    min_violations,
    violations,
)
from k8slab.domain.admission.pods import AdmittedPod, AffinityTerm, ContainerResources
from k8slab.domain.admission.quota import (
    AdmissionRequest,
    LimitedResource,
    ResourceQuota,
    admit,
    handles,
)
from k8slab.domain.admission.resource_lists import Amount, ResourceList, format_amount
from k8slab.domain.admission.scopes import ScopeSelector, matching_scopes
from k8slab.domain.admission.usage import (
    PersistentVolumeClaim,
    QuotaObject,
    Service,
    missing_resources,
    pod_usage,
    total_usage,
)
from k8slab.units import parse_quantity

Json = dict[str, Any]


# -- Parsing and formatting ----------------------------------------------------------


def _amounts(record: Mapping[str, str] | None) -> dict[str, Amount]:
    return {name: parse_quantity(text) for name, text in (record or {}).items()}


def _texts(amounts: ResourceList) -> dict[str, str]:
    return {name: _text(name, Fraction(amount)) for name, amount in amounts.items()}


def _text(name: str, amount: Fraction) -> str:
    """Format an amount in the largest unit that gives an integer, preferring binary units for bytes."""
    if amount.denominator != 1:
        scale = next(power for power in _FRACTIONAL if (amount * 10**power).denominator == 1)
        return f"{amount * 10**scale}{_FRACTIONAL[scale]}"
    integer = int(amount)
    is_bytes = any(part in name for part in ("memory", "storage", "hugepages"))
    units = [*_BINARY, *_DECIMAL] if is_bytes else _DECIMAL
    for suffix, size in units:
        if integer and integer % size == 0:
            return f"{integer // size}{suffix}"
    return str(integer)


# The suffix of each unit below 1, by its negative power of ten.
_FRACTIONAL = {3: "m", 6: "u", 9: "n"}
# The suffix and the size of each unit, from the largest unit to the smallest.
_BINARY = [(f"{letter}i", 1024**power) for power, letter in zip(range(6, 0, -1), "EPTGMK", strict=True)]
_DECIMAL = [(letter, 1000**power) for power, letter in zip(range(6, 0, -1), "EPTGMk", strict=True)]


def _container(record: Json) -> ContainerResources:
    status = record.get("status_requests")
    return ContainerResources(
        record.get("name", ""),
        _amounts(record.get("requests")),
        _amounts(record.get("limits")),
        bool(record.get("restart_always")),
        None if status is None else _amounts(status),
    )


def _pod(record: Json) -> AdmittedPod:
    pod_level = record.get("pod_resources")
    deleted_s_ago = record.get("deletion_timestamp_s_ago")
    return AdmittedPod(
        tuple(_container(container) for container in record.get("containers") or ()),
        tuple(_container(container) for container in record.get("init_containers") or ()),
        _amounts(pod_level.get("requests")) if pod_level else None,
        _amounts(pod_level.get("limits")) if pod_level else None,
        _amounts(record.get("overhead")),
        record.get("phase") or "",
        record.get("active_deadline_s"),
        record.get("priority_class") or "",
        None if deleted_s_ago is None else -ns(deleted_s_ago),  # The current time of a case is 0.
        record.get("deletion_grace_s"),
        tuple(_term(term) for term in record.get("pod_affinity_terms") or ()),
    )


def _term(record: Json) -> AffinityTerm:
    return AffinityTerm(tuple(record.get("namespaces") or ()), record.get("namespace_selector"))


def _selectors(record: list[Any] | None) -> tuple[ScopeSelector, ...]:
    """Parse a list of scopes. Each scope is a name, or a selector with an operator and values."""
    return tuple(
        ScopeSelector(item)
        if isinstance(item, str)
        else ScopeSelector(item["scope"], item.get("operator") or "Exists", tuple(item.get("values") or ()))
        for item in record or ()
    )


def _scopes(record: Json) -> tuple[ScopeSelector, ...]:
    return (*_selectors(record.get("scopes")), *_selectors(record.get("scope_selector")))


def _object(record: Json) -> QuotaObject:
    kind = record.get("type", "Pod")
    if kind == "Service":
        return Service(record["service_type"], record["ports"], record.get("node_ports"))
    if kind == "PersistentVolumeClaim":
        return PersistentVolumeClaim(parse_quantity(record["storage"]), record.get("storage_class") or "")
    return _pod(record)


# -- Case kinds ----------------------------------------------------------------------


def _constraints(case: Json) -> Json:
    return {"missing": missing_resources(_pod(case["pod"]), case["required"])}


def _usage(case: Json) -> Json:
    enabled = case.get("in_place_resize_enabled", True)
    return {"usage": _texts(pod_usage(_pod(case["pod"]), 0, in_place_resize=enabled))}


def _usage_stats(case: Json) -> Json:
    return {"usage": _texts(total_usage([_pod(record) for record in case["pods"]], _scopes(case), 0))}


def _matching_scopes(case: Json) -> Json:
    found = matching_scopes(_pod(case["pod"]), _selectors(case["selectors"]))
    return {"matching": [selector.scope for selector in found]}


def _handles(case: Json) -> Json:
    deadline_toggled = (case.get("old_active_deadline_s") is None) != (case.get("new_active_deadline_s") is None)
    enabled = case.get("in_place_resize_enabled", True)
    return {"handled": handles(case["operation"], case["subresource"], deadline_toggled, resize=enabled)}


def less_or_equal(a: ResourceList, b: ResourceList) -> bool:
    """Return whether `a` <= `b` for every resource in both lists."""
    return not resource_lists.exceeded(a, b)


def is_zero(a: ResourceList) -> bool:
    """Return whether all amounts are 0."""
    return all(amount == 0 for amount in a.values())


def claim_violations(storage: Amount, item: LimitRangeItem) -> list[str]:
    """Return a message for each bound that a claim's storage request violates."""
    requests = {"storage": storage}
    messages = [*min_violations(requests, {}, item)]
    for name, upper in item.max.items():
        if name not in requests:
            messages.append(f"no request of {name}; the maximum is {format_amount(upper)}")
        elif requests[name] > upper:
            messages.append(
                f"a request of {format_amount(requests[name])} {name}; the maximum is {format_amount(upper)}"
            )
    return messages


_LISTS: dict[str, Callable[..., Any]] = {
    "equals": resource_lists.equals,
    "less_or_equal": less_or_equal,
    "max": resource_lists.maximum,
    "add": resource_lists.add,
    "subtract": resource_lists.subtract,
    "subtract_floor_zero": resource_lists.subtract_floor_zero,
    "is_zero": is_zero,
    "remove_zeros": resource_lists.remove_zeros,
    "is_negative": resource_lists.negative,
    "negatives": resource_lists.negative,
}
_UNARY = ("is_zero", "remove_zeros", "is_negative", "negatives")


def _lists(case: Json) -> Json:
    operation = _LISTS[case["op"]]
    sides = ("a",) if case["op"] in _UNARY else ("a", "b")
    result = operation(*(_amounts(case.get(side)) for side in sides))
    return {"result": _texts(result) if isinstance(result, dict) else result}


def _admission(case: Json) -> Json:
    old = case.get("old_object")
    request = AdmissionRequest(
        case["operation"],
        _object(case["object"]),
        None if old is None else _object(old),
        case["subresource"],
        case["dry_run"],
        bool(case.get("old_object_exists")),
    )
    quotas = tuple(
        ResourceQuota(record["name"], _amounts(record["hard"]), _amounts(record["used"]), _scopes(record))
        for record in case["quotas"]
    )
    result = admit(request, quotas, [_limited(record) for record in case["limited_resources"]])
    return {
        "admitted": result.admitted,
        "used_after": {quota.name: _texts(quota.used) for quota in result.quotas},
    }


def _limited(record: Json) -> LimitedResource:
    return LimitedResource(
        record["resource"], tuple(record.get("match_contains") or ()), _selectors(record.get("match_scopes"))
    )


def _item(record: Json) -> LimitRangeItem:
    return LimitRangeItem(
        record["type"],
        _amounts(record.get("min")),
        _amounts(record.get("max")),
        _amounts(record.get("max_limit_request_ratio")),
        _amounts(record.get("default")),
        _amounts(record.get("default_request")),
    )


def _limit_validate(case: Json) -> Json:
    return {"admitted": not violations(_pod(case["pod"]), _item(case["limit"]))}


def _limit_defaults(case: Json) -> Json:
    filled = limit_range_defaults(_container(case["container"]), _item({"type": "Container", **case}))
    return {"requests": _texts(filled.requests), "limits": _texts(filled.limits)}


def _limit_pvc(case: Json) -> Json:
    bounds = {
        side: {"storage": parse_quantity(case[side])} if case[side] is not None else {} for side in ("min", "max")
    }
    item = LimitRangeItem("PersistentVolumeClaim", **bounds)
    return {"admitted": not claim_violations(parse_quantity(case["storage"]), item)}


def _limit_admission(case: Json) -> Json:
    # The case holds the pod as the plugin receives it, with API defaults already applied.
    pod = _pod({**case["pod"], "deletion_timestamp_s_ago": 0 if case["terminating"] else None})
    items = [_item(limit) for limit in case["limits"]]
    # The second item of the result is the list of violations.
    return {"admitted": not admit_pod(pod, items, case["operation"], case["subresource"])[1]}


KINDS = {
    "constraints": _constraints,
    "usage": _usage,
    "usage_stats": _usage_stats,
    "matching_scopes": _matching_scopes,
    "handles": _handles,
    "lists": _lists,
    "admission": _admission,
    "limit_validate": _limit_validate,
    "limit_defaults": _limit_defaults,
    "limit_pvc": _limit_pvc,
    "limit_admission": _limit_admission,
}

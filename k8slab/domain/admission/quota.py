"""Quota admission: check an object against a namespace's quotas and update their usage.

Based on CheckRequest in the API server's resourcequota admission plugin.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from k8slab.domain.admission.pods import AdmittedPod
from k8slab.domain.admission.resource_lists import (
    Amount,
    ResourceList,
    add,
    exceeded,
    format_amount,
    mask,
    negative,
    remove_zeros,
    subtract_floor_zero,
)
from k8slab.domain.admission.scopes import ScopeSelector, matching_scopes
from k8slab.domain.admission.usage import (
    PersistentVolumeClaim,
    QuotaObject,
    Service,
    matching_resources,
    missing_resources,
    usage_of,
)


@dataclass(frozen=True)
class ResourceQuota:
    """A quota's hard limits and current usage. It applies to objects that match all its scopes."""

    name: str
    hard: ResourceList
    used: ResourceList
    scopes: tuple[ScopeSelector, ...] = ()


@dataclass(frozen=True)
class LimitedResource:
    """Admission configuration for resources that cannot be used without a covering quota.

    kind           : "pods", "services" or "persistentvolumeclaims"
    match_contains : a resource is limited if its name contains one of these strings
    match_scopes   : the limited scopes
    """

    kind: str
    match_contains: tuple[str, ...] = ()
    match_scopes: tuple[ScopeSelector, ...] = ()


@dataclass(frozen=True)
class AdmissionRequest:
    """A request to the API server.

    operation  : Create, Update, Delete or Connect
    old_object : the object that an update replaces; if None, the update is charged as a create
    was_stored : False if the old object was never stored (create on update), which is also charged as a create
    """

    operation: str
    object: QuotaObject
    old_object: QuotaObject | None = None
    subresource: str = ""
    dry_run: bool = False
    was_stored: bool = True


@dataclass(frozen=True)
class ExceededQuota:
    """The name of a quota, and the resources of which a request needs more than the quota has left."""

    name: str
    resources: tuple[str, ...]


@dataclass(frozen=True)
class QuotaResult:
    """The outcome of quota admission.

    quotas   : the quotas after the request
    message  : the reason for a rejection
    detail   : the requested, used and hard amounts of each exceeded resource
    exceeded : the quota that the request would exceed, if that is the reason for the rejection
    """

    admitted: bool
    quotas: tuple[ResourceQuota, ...]
    message: str = ""
    detail: str = ""
    exceeded: ExceededQuota | None = None


class PodCharge(NamedTuple):
    """A number of equal pods, and the quota usage of each."""

    pod: AdmittedPod
    usage: ResourceList
    pods: int


def with_pods(quota: ResourceQuota, charges: Sequence[PodCharge]) -> ResourceQuota:
    """Return a quota with the usage of the pods that match its scopes added, without checking its limits."""
    used = dict(quota.used)
    for charge in charges:
        if all(scope.matches(charge.pod) for scope in quota.scopes):
            for name, amount in mask(charge.usage, quota.hard).items():
                used[name] = used.get(name, 0) + charge.pods * amount
    return replace(quota, used=used)


def handles(operation: str, subresource: str = "", deadline_toggled: bool = False, *, resize: bool = True) -> bool:
    """Return whether quota admission checks a pod request: a create, or an update that changes usage.

    deadline_toggled : activeDeadlineSeconds is added or removed, which moves the pod to another scope
    resize           : in-place resize is enabled
    """
    if operation == "Create":
        return not subresource
    if operation != "Update":
        return False
    if not subresource:
        return deadline_toggled
    return subresource == "resize" and resize


def admit(
    request: AdmissionRequest, quotas: tuple[ResourceQuota, ...], limited: Sequence[LimitedResource], now_ns: int = 0
) -> QuotaResult:
    """Check the object against every matching quota, and charge those quotas.

    Only increases are charged, and only to resources that a quota lists. An exceeded quota therefore does not block
    a request that adds nothing to it. Usage that an update frees is left to the resync.
    """
    if not _is_handled(request):
        return QuotaResult(True, quotas)
    matching = [quota for quota in quotas if _matches(quota, request.object)]
    error = next(filter(None, (_constraint_error(quota, request.object) for quota in matching)), "")
    if error:
        return QuotaResult(False, quotas, error)
    usage = usage_of(request.object, now_ns)
    negative_names = negative(usage)
    if negative_names:
        return QuotaResult(False, quotas, f"quota usage is negative for {', '.join(negative_names)}")
    delta = remove_zeros(_delta(request, usage, now_ns))
    error = _coverage_error(request.object, usage, quotas, matching, limited) if delta else ""
    if error:
        return QuotaResult(False, quotas, error)
    return _charge(request, quotas, matching, delta)


def _charge(
    request: AdmissionRequest,
    quotas: tuple[ResourceQuota, ...],
    matching: Sequence[ResourceQuota],
    delta: ResourceList,
) -> QuotaResult:
    """Add `delta` to the usage of each matching quota, or reject the request at the first quota that it exceeds."""
    charged: dict[str, ResourceQuota] = {}
    for quota in matching:
        requested = mask(delta, quota.hard.keys())
        used = add(quota.used, requested)
        over = exceeded(mask(used, requested.keys()), quota.hard)
        if over:
            return QuotaResult(
                False,
                quotas,
                f"exceeded quota {quota.name!r}: {', '.join(over)}",
                "; ".join(_describe_excess(name, requested[name], quota) for name in over),
                ExceededQuota(quota.name, tuple(over)),
            )
        charged[quota.name] = replace(quota, used=used)
    if request.dry_run:
        return QuotaResult(True, quotas)
    return QuotaResult(True, tuple(charged.get(quota.name, quota) for quota in quotas))


def _describe_excess(name: str, requested: Amount, quota: ResourceQuota) -> str:
    used = format_amount(quota.used.get(name, 0))
    hard = format_amount(quota.hard[name])
    return f"{name}: requested {format_amount(requested)}, used {used} of {hard}"


def _is_handled(request: AdmissionRequest) -> bool:
    new = request.object
    old = request.old_object
    if not isinstance(new, AdmittedPod):
        return request.operation in ("Create", "Update") and not request.subresource
    had_deadline = isinstance(old, AdmittedPod) and old.active_deadline_seconds is not None
    has_deadline = new.active_deadline_seconds is not None
    return handles(request.operation, request.subresource, had_deadline != has_deadline)


def _matches(quota: ResourceQuota, item: QuotaObject) -> bool:
    if not matching_resources(item, quota.hard):
        return False
    # Scopes apply only to pods, so other objects match none.
    return all(isinstance(item, AdmittedPod) and scope.matches(item) for scope in quota.scopes)


def _constraint_error(quota: ResourceQuota, item: QuotaObject) -> str:
    """Return an error if the object omits a required resource or the quota's usage is unknown, or else ""."""
    restricted = matching_resources(item, quota.hard)
    missing: Mapping[str, Sequence[str]] = missing_resources(item, restricted) if isinstance(item, AdmittedPod) else {}
    if missing:
        details = "; ".join(f"{name} for {', '.join(containers)}" for name, containers in missing.items())
        return f"failed quota {quota.name!r}: must specify {details}"
    unknown = sorted(restricted - quota.used.keys())
    return f"status unknown for quota {quota.name!r}: {', '.join(unknown)}" if unknown else ""


def _delta(request: AdmissionRequest, usage: ResourceList, now_ns: int) -> Mapping[str, Amount]:
    if request.operation != "Update" or request.old_object is None or not request.was_stored:
        return usage
    return subtract_floor_zero(usage, usage_of(request.old_object, now_ns))


def _coverage_error(
    item: QuotaObject,
    usage: ResourceList,
    quotas: Sequence[ResourceQuota],
    matching: Sequence[ResourceQuota],
    limited: Sequence[LimitedResource],
) -> str:
    """Return an error if the object uses a limited resource or scope that no quota covers, or else ""."""
    rules = [rule for rule in limited if rule.kind == _kind(item)]
    # Check the total usage, not the increase: upstream does this before it subtracts the old object.
    used = [name for name, amount in usage.items() if amount > 0]
    names = {name for name in used for rule in rules if any(part in name for part in rule.match_contains)}
    covered = {name for quota in matching for name in matching_resources(item, quota.hard)}
    if names - covered:
        return f"insufficient quota to consume: {', '.join(sorted(names - covered))}"
    if not isinstance(item, AdmittedPod):
        return ""
    # As upstream does, apply a rule's scopes to pods whatever the rule's kind.
    limited_scopes = [scope for rule in limited for scope in matching_scopes(item, rule.match_scopes)]
    covered_scopes = {scope.scope for quota in quotas for scope in matching_scopes(item, quota.scopes)}
    uncovered = sorted({scope.scope for scope in limited_scopes} - covered_scopes)
    return f"insufficient quota to match these scopes: {', '.join(uncovered)}" if uncovered else ""


def _kind(item: QuotaObject) -> str:
    if isinstance(item, Service):
        return "services"
    return "persistentvolumeclaims" if isinstance(item, PersistentVolumeClaim) else "pods"

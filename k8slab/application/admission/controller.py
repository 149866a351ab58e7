"""Admission controller, which applies quotas, limit ranges and priority classes to new and resized pods.

To charge a pod is to add its usage to the quotas of its namespace. Callers ask `check_create` or `check_update` before
they change a pod, and call `charge_pods` or `recharge_pod` afterwards. The controller finds finished and removed pods
in the state's journal of changes, and releases their charges. R is the number of resources.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.application.disruption.evictor import GRACE_NS, own_grace_ns
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.admission.limit_range import LimitRangeItem, admit_pod, request_bounds
from k8slab.domain.admission.pods import AdmittedPod, ContainerResources, pod_requests
from k8slab.domain.admission.quota import (
    AdmissionRequest,
    ExceededQuota,
    PodCharge,
    QuotaResult,
    ResourceQuota,
    admit,
    with_pods,
)
from k8slab.domain.admission.resource_lists import Amount, add, subtract_floor_zero
from k8slab.domain.admission.scopes import SYSTEM_CLASSES
from k8slab.domain.admission.usage import pod_usage
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER, PodColumns
from k8slab.domain.cluster.pod_spec import PLAIN, PodSpec
from k8slab.domain.cluster.resources import CPU, MEMORY, PODS, unit_of
from k8slab.domain.cluster.row_map import RowMap
from k8slab.domain.cluster.state_codes import FAILED, SUCCEEDED
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.metrics.run_tables import emit_event
from k8slab.domain.models import POD_PHASES, PodPhase
from k8slab.domain.ports import Change, ClusterStatePort, CommandPort, EventSinkPort
from k8slab.errors import UnknownName

Limits = tuple[tuple[str, int], ...]
# The request, the priority and the limits of a pod.
PodValues = tuple[Ints, int, Limits]
_COUNT: Final = "count/pods"
_MILLI: Final = 1000
# The quota controller's resync period (--resource-quota-sync-period). A pod that ends triggers an earlier resync.
RESYNC_NS: Final = 300 * SECOND_NS
# The code of each final pod phase -> the name of the phase in the Kubernetes API.
_ENDED: Final = {POD_PHASES.index(phase): phase.value.capitalize() for phase in (PodPhase.SUCCEEDED, PodPhase.FAILED)}


@dataclass(frozen=True)
class NamespaceRules:
    """The quotas and limit ranges of a namespace."""

    namespace: str
    quotas: tuple[ResourceQuota, ...] = ()
    limits: tuple[LimitRangeItem, ...] = ()


@dataclass(frozen=True, eq=False)
class AdmissionResult:
    """The result of admitting a batch of identical pods.

    admitted : number of pods admitted, counted from the first
    request  : int64[R], the request with defaults applied
    message  : the reason for a rejection
    detail   : the usage of the quota that would be exceeded
    exceeded : the quota that would be exceeded
    """

    admitted: int
    request: Ints
    message: str = ""
    detail: str = ""
    exceeded: ExceededQuota | None = None


class AdmissionController:
    """Charges quotas when pods are created and releases them when pods finish.

    The quota count/pods is released only when a pod is removed.

    A pod that is stuck terminating on an unreachable node is treated as finished once a resync finds it past its
    grace period.

    rules            : per namespace; pods in other namespaces are always admitted
    priority_classes : name -> value, in addition to the system classes; a pod's class is found from its priority
    released         : called when quota has been freed
    limits_of        : existing pod row -> its limits; by default they are read from the pod's spec
    grace_ns         : termination grace period of the pods that have none of their own
    restarts_failed  : whether failed pods run again, and so stay charged

    Limits are (resource, amount) pairs, as in `PodSpec`. A pod is modeled as one container with the requests of its
    row, where 0 means unspecified. Admission precedes creation, so a rejected pod never exists.
    """

    name = "admission"
    # After pods finish, and before pods arrive or workloads create them.
    rank: int = Rank.PODS + 5
    _restarts_failed = False

    def __init__(
        self,
        state: ClusterStatePort,
        sink: EventSinkPort,
        rules: Sequence[NamespaceRules],
        priority_classes: Mapping[str, int] | None = None,
        released: Callable[[], None] | None = None,
        limits_of: Callable[[int], Limits] | None = None,
        grace_ns: int = GRACE_NS,
        *,
        restarts_failed: bool = False,
    ) -> None:
        self._restarts_failed = restarts_failed
        self._state = state
        self._sink = sink
        # By row, the pods that `screen` has rejected because a quota had no room.
        self.exceeded_quotas: dict[int, ExceededQuota] = {}
        self._limits_of = limits_of if limits_of is not None else self._limits_from_spec
        self._rules = {entry.namespace: entry for entry in rules}
        # Namespace -> its quotas with their current usage.
        self._quotas = {entry.namespace: entry.quotas for entry in rules}
        self._class_of = {value: name for name, value in {**SYSTEM_CLASSES, **(priority_classes or {})}.items()}
        self._released = released
        # Pod row -> the namespace and the pod that were charged. The same values must be used to release the charge.
        self._charged: dict[int, tuple[str, AdmittedPod]] = {}
        # The results of `_pod`.
        self._pod_cache: dict[tuple[str, int, bytes, Limits], tuple[AdmittedPod, str]] = {}
        self._grace_seconds = -(-grace_ns // SECOND_NS)  # rounded up
        # Terminating pod row -> the time until which it counts: one grace period after its deletion timestamp.
        self._terminating: dict[int, int] = {}
        # The state version up to which `_catch_up` has read the journal.
        self._seen = state.version
        # Whether quota has been freed since `released` was last called.
        self._quota_freed = False
        # The state's version at its last compaction, and the deletion times of the pods terminating then.
        self._checkpoint: tuple[int, dict[int, int]] = 0, {}

    def quotas(self, namespace: str) -> tuple[ResourceQuota, ...]:
        """Return a namespace's quotas with their current usage. Raises UnknownName if it has no rules."""
        self._catch_up()
        if namespace not in self._quotas:
            raise UnknownName("namespace", namespace, self._quotas)
        return self._quotas[namespace]

    # -- Admission requests ------------------------------------------------------------

    def check_create(
        self, namespace: str, request: Ints, priority: int, count: int, limits: Limits = (), rerun_row: int = -1
    ) -> AdmissionResult:
        """Check how many of `count` identical pods are admitted. Call `charge_pods` right after creating them.

        rerun_row : a finished pod that the new pod replaces
        """
        if namespace not in self._rules:
            return AdmissionResult(count, request)
        self._catch_up()
        pod, violation = self._pod(namespace, request, priority, limits)
        if violation:
            return AdmissionResult(0, request, violation)
        quotas = self._quotas[namespace]
        if rerun_row in self._charged and self._charged[rerun_row][0] == namespace:
            _, old = self._charged[rerun_row]
            quotas = tuple(with_pods(quota, [PodCharge(old, pod_usage(old, NEVER), -1)]) for quota in quotas)
        for number in range(count):
            result = admit(AdmissionRequest("Create", pod), quotas, ())
            if not result.admitted:
                return AdmissionResult(number, self._request(pod), result.message, result.detail, result.exceeded)
            quotas = result.quotas
        return AdmissionResult(count, self._request(pod))

    def check_update(
        self, pod_row: int, namespace: str, request: Ints, priority: int, limits: Limits = ()
    ) -> AdmissionResult:
        """Check whether a pod may be updated to these values.

        pod_row : -1 for a pod that does not exist yet
        limits  : () keeps the current limits

        Limit ranges apply only to new pods. Quotas are checked against the increase.
        """
        self._catch_up()
        if pod_row >= 0 and self._has_ended(self._state.pod_phase[pod_row]):
            return AdmissionResult(1, request)  # finished pods are not charged
        charge = self._charged.get(pod_row)
        # A pod that is not charged to this namespace counts as a new pod.
        if namespace not in self._rules or charge is None:
            return self.check_create(namespace, request, priority, 1, limits)
        old_namespace, old_pod = charge
        if old_namespace != namespace:
            return self.check_create(namespace, request, priority, 1, limits)
        pod = self._resized(old_pod, request, priority, limits)
        result = admit(AdmissionRequest("Update", pod, old_pod, "resize"), self._quotas[namespace], ())
        return AdmissionResult(int(result.admitted), request, result.message, result.detail, result.exceeded)

    def check_create_after(
        self, namespace: str, resizes: Mapping[int, PodValues], ended: Ints, new: PodValues, count: int
    ) -> int:
        """Return how many new pods would be admitted after some pods resize and end, or -1 if a resize is rejected."""
        self._catch_up()
        saved = self._quotas.copy()
        try:
            for row, update in resizes.items():
                if not self.check_update(row, namespace, *update).admitted:
                    return -1
                if row in self._charged:
                    self._charge(*self._charged[row], release=True)
                    self._charge(namespace, self._resized(self._charged[row][1], *update))
            for row in self._charged.keys() & ended.tolist():
                self._charge(*self._charged[row], release=True)
            request, priority, limits = new
            return self.check_create(namespace, request, priority, count, limits).admitted
        finally:
            self._quotas = saved

    def limit_range_violation(self, namespace: str, request: Ints, limits: Limits) -> str:
        """Return why the limit ranges of a namespace forbid a pod of this size, or ""."""
        return self._pod(namespace, request, 0, limits)[1] if namespace in self._rules else ""

    def check_replacements(self, namespace: str, pod: AdmittedPod, priority: int, rows: Sequence[int]) -> QuotaResult:
        """Check whether the quotas admit this pod in place of each pod in `rows`, or once if there are none."""
        self._catch_up()
        old = [self._charged[row][1] for row in rows if row in self._charged]
        released = [PodCharge(item, pod_usage(item, NEVER), -1) for item in old]
        request = AdmissionRequest("Create", replace(pod, priority_class=self._class_of.get(priority, "")))
        result = QuotaResult(True, tuple(with_pods(quota, released) for quota in self._quotas.get(namespace, ())))
        for _ in range(max(len(rows), 1)):
            result = admit(request, result.quotas, ())  # A rejection charges nothing, so it repeats until the end.
        return result

    def with_limits(self, namespace: str, spec: PodSpec) -> PodSpec:
        """Return a spec with the namespace's default limits of CPU and memory in place of those that it lacks."""
        if namespace not in self._rules or not self._rules[namespace].limits:
            return spec
        defaults = self._pod(namespace, self._state.schema.vector({}), 0)[0].containers[0].limits
        limits = dict(spec.limits)
        for name, unit in ((CPU, _MILLI), (MEMORY, 1)):
            if name in defaults and not limits.get(name):
                limits[name] = math.ceil(defaults[name] * unit)
        return replace(spec, limits=tuple(limits.items()))

    def request_range(self, namespace: str, request: Ints, priority: int) -> tuple[Ints, Ints]:
        """Return the minimum and maximum, each int64[R], to which limit ranges let this request change."""
        lower = np.zeros_like(request)
        upper = np.full_like(request, 2**62)  # no maximum
        if namespace in self._rules:
            pod, _ = self._pod(namespace, request, priority)
            low, high = request_bounds(pod.containers[0], self._rules[namespace].limits)
            for resource, name in enumerate(self._state.schema.names):
                unit = _MILLI if unit_of(name) == "milli" else 1
                # The bounds can be fractions. Round the minimum up and the maximum down.
                lower[resource] = math.ceil(low.get(name, 0) * unit)
                if name in high:
                    upper[resource] = math.floor(high[name] * unit)
        return lower, upper

    def charge_pods(self, pod_rows: Ints) -> None:
        """Charge the quotas for pods that were admitted and have been created."""
        pods = self._state.pod_columns(pod_rows)
        phases = self._state.pod_phase[pod_rows].tolist()
        rows = pod_rows.tolist()
        # Limits from a caller's function can differ between pods of one spec, so such pods cannot be grouped.
        has_own_limits = self._limits_of != self._limits_from_spec
        # Equal pods share one cached object. Count the pods of each namespace by its id, and charge them together.
        distinct: dict[int, AdmittedPod] = {}
        counts: defaultdict[str, Counter[int]] = defaultdict(Counter)
        for indices in _equal_pods(pods, phases, is_each_distinct=has_own_limits):
            first = indices[0]
            namespace = pods.namespaces[first] or ""
            new = [rows[index] for index in indices if rows[index] not in self._charged]
            if namespace not in self._rules or not new:
                continue
            limits = self._limits_of(new[0]) if has_own_limits else (pods.specs[first] or PLAIN).limits
            pod, _ = self._pod(namespace, pods.requests[first], int(pods.priority[first]), limits)
            if self._has_ended(phases[first]):
                for row in new:
                    self._hold(row, namespace, replace(pod, phase=_ENDED[phases[first]]))
            else:
                self._charged.update(dict.fromkeys(new, (namespace, pod)))
                distinct[id(pod)] = pod
                counts[namespace][id(pod)] += len(new)

        usages = {key: pod_usage(pod, NEVER) for key, pod in distinct.items()}
        for namespace, counted in counts.items():
            charges = [PodCharge(distinct[key], usages[key], count) for key, count in counted.items()]
            self._quotas[namespace] = tuple(with_pods(quota, charges) for quota in self._quotas[namespace])

    def recharge_pod(self, pod_row: int, deferred: tuple[Ints, Limits] | None = None) -> None:
        """Replace a pod's charge after an admitted update. `deferred` has the requests and limits that it awaits."""
        self._catch_up()
        charge = self._charged.pop(pod_row, None)
        rows = np.array([pod_row], dtype=np.int64)
        if charge is None:
            self.charge_pods(rows)
            return
        namespace, old_pod = charge
        before = self._quotas[namespace]
        self._charge(namespace, old_pod, release=True)
        pods = self._state.pod_columns(rows)
        request = pods.requests[0]
        limits = self._limits_of(pod_row)
        if deferred is not None:
            # The larger of the present and the desired amount counts.
            request = np.maximum(request, deferred[0])
            limits = tuple((Counter(dict(limits)) | Counter(dict(deferred[1]))).items())
        # A pod that has moved to another namespace, or that had finished, is charged as a new pod.
        if pods.namespaces[0] != namespace or old_pod.phase:
            self._terminating.pop(pod_row, None)
            self.charge_pods(rows)
        else:
            self._hold(pod_row, namespace, self._resized(old_pod, request, int(pods.priority[0]), limits))
        for old, new in zip(before, self._quotas[namespace], strict=True):
            self._quota_freed |= any(new.used[name] < amount for name, amount in old.used.items())

    def _has_ended(self, phase: int) -> bool:
        return phase == SUCCEEDED or (phase == FAILED and not self._restarts_failed)

    def adopt(self) -> None:
        """Recompute all charges from the existing pods, at startup or when taking over from another member."""
        state = self._state
        self._charged.clear()
        self._quotas = {entry.namespace: entry.quotas for entry in self._rules.values()}
        self._seen = state.version
        self.charge_pods(np.flatnonzero(state.pod_alive))
        self._terminating = {}
        for row, at_ns in self._deletion_times().items():
            self._begin_termination(row, at_ns)

    def _deletion_times(self) -> dict[int, int]:
        """Return when each pod began to terminate, earliest first."""
        version, times_at_compaction = self._checkpoint
        times = dict(times_at_compaction)
        for change in self._state.changes(version):
            if change.event_type != "LEAVING":
                continue
            for row in change.pod_rows.tolist():
                # The value of a LEAVING change is the cause of the termination, or 0 if the pod no longer terminates.
                times.pop(row, None)
                if change.value:
                    times[row] = change.time_ns
        return times

    def prepare_compaction(self, rows: RowMap) -> None:
        """Read the rest of the journal and renumber the charged pods."""
        self._catch_up()
        self._checkpoint = self._state.version, rows.rekey(self._deletion_times())
        self._charged = rows.rekey(self._charged)
        self._terminating = rows.rekey(self._terminating)
        self._pod_cache.clear()

    def join(self, commands: CommandPort) -> None:
        """Include in Raft snapshots what a compacted journal no longer records."""
        commands.keep("DeletionTimes", self._export, self._restore)

    def _export(self) -> dict[str, Any]:
        version, deleted_ns = self._checkpoint
        return {"version": version, "deleted_ns": dict(deleted_ns)}

    def _restore(self, stored: Mapping[str, Any]) -> None:
        checkpoint = stored["version"], stored["deleted_ns"]
        if checkpoint != self._checkpoint:
            # This member missed a compaction, so its row numbers are out of date.
            self._checkpoint = checkpoint
            self.adopt()

    def screen(self, pod_rows: Ints, now_ns: int) -> npt.NDArray[np.bool_]:
        """Admit and charge, in order, pods that have rows but have not arrived. Return bool[n]: admitted.

        Each rejection emits a FailedCreate event. Call `apply_defaults` afterward to write the defaults.
        """
        pods = self._state.pod_columns(pod_rows)
        admitted = np.ones(len(pod_rows), dtype=np.bool_)
        for index, row in enumerate(pod_rows.tolist()):
            namespace = pods.namespaces[index] or ""
            if namespace not in self._rules:
                continue
            limits = self._limits_from_spec(row)
            result = self.check_create(namespace, pods.requests[index], int(pods.priority[index]), 1, limits)
            admitted[index] = result.admitted == 1
            if result.admitted:
                self.charge_pods(pod_rows[index : index + 1])
            else:
                self.emit_rejection(result.message, now_ns, row)
                if result.exceeded is not None:
                    self.exceeded_quotas[row] = result.exceeded
        return admitted

    def apply_defaults(self, pod_rows: Ints) -> None:
        """Write the limit range defaults into pods that have just arrived."""
        for row in pod_rows.tolist():
            charge = self._charged.get(row)
            if charge is not None:
                _, pod = charge
                request = self._request(pod)
                if (request != self._state.pod_request[row]).any():
                    self._state.update_pod(row, request=request)

    def emit_rejection(self, message: str, now_ns: int, pod_row: int = -1, subject: str = "") -> None:
        """Emit a FailedCreate event for a rejected pod."""
        detail = f"{subject}: {message}" if subject else message
        emit_event(self._sink, now_ns, self.name, "FailedCreate", detail, pod=pod_row)

    # -- Control loop: releasing quota -----------------------------------------------------

    def next_ns(self, now_ns: int) -> int | None:
        if self._state.version != self._seen or self._quota_freed:
            return now_ns
        return self._resync_ns() if self._terminating else None

    def run_once(self, now_ns: int) -> None:
        self._catch_up()
        if self._terminating and (self._quota_freed or self._resync_ns() <= now_ns):
            self._release_expired(now_ns)
        if self._quota_freed and self._released is not None:
            self._released()
        self._quota_freed = False

    def _resync_ns(self) -> int:
        """Return the time of the first resync that will find a pod past its grace period."""
        return (min(self._terminating.values()) // RESYNC_NS + 1) * RESYNC_NS

    def _track_terminating(self, change: Change) -> None:
        """Apply a LEAVING change, whose value is 0 if its pods no longer terminate."""
        for row in change.pod_rows.tolist():
            self._terminating.pop(row, None)
            if change.value:
                self._begin_termination(row, change.time_ns)
            elif row in self._charged:
                # The pod runs again, so it counts in full even if `_release_expired` has released it.
                namespace, pod = self._charged[row]
                self._charge(namespace, pod, release=True)
                self._hold(row, namespace, replace(pod, deleted_ns=None))

    def _begin_termination(self, row: int, at_ns: int) -> None:
        if row in self._charged:
            # The deletion timestamp is one grace period ahead, and upstream adds the period to it once more.
            self._terminating[row] = at_ns + 2 * self._grace_seconds_of(row) * SECOND_NS

    def _grace_seconds_of(self, row: int) -> int:
        """Return a pod's grace period. `own_grace_ns` is negative for a pod that uses the default."""
        own_ns = int(own_grace_ns(self._state, np.array([row], dtype=np.int64))[0])
        return self._grace_seconds if own_ns < 0 else own_ns // SECOND_NS

    def _release_expired(self, now_ns: int) -> None:
        """Release everything except count/pods for pods that are past their grace period."""
        for row in [row for row, until_ns in self._terminating.items() if until_ns < now_ns]:
            namespace, pod = self._charged[row]
            seconds = self._grace_seconds_of(row)
            # Go back one grace period, from the end of the charge to the deletion timestamp.
            deleted_ns = self._terminating.pop(row) - seconds * SECOND_NS
            self._quota_freed = True
            self._charge(namespace, pod, release=True)
            self._hold(row, namespace, replace(pod, deleted_ns=deleted_ns, deletion_grace_seconds=seconds))

    def _catch_up(self) -> None:
        """Read the journal, and release the quota of finished and removed pods."""
        for change in self._state.changes(self._seen):
            if change.event_type == "LEAVING":
                self._track_terminating(change)
            if change.event_type not in ("FINISHED", "POD_REMOVED"):
                continue
            for row in change.pod_rows.tolist():
                self._terminating.pop(row, None)
                charge = self._charged.pop(row, None)
                if charge is not None:
                    self._quota_freed = True
                    namespace, pod = charge
                    self._charge(namespace, pod, release=True)
                    # A finished pod still exists, so it is charged again with its final phase, for count/pods.
                    if change.event_type == "FINISHED":
                        self._hold(row, namespace, replace(pod, phase=_ENDED[change.value]))
        self._seen = self._state.version

    def _hold(self, row: int, namespace: str, pod: AdmittedPod) -> None:
        """Charge a pod and record the charge. Only a finished pod has a `phase`, and it matters only to count/pods."""
        if not pod.phase or any(_COUNT in quota.hard for quota in self._quotas[namespace]):
            self._charged[row] = (namespace, pod)
            self._charge(namespace, pod)

    def _charge(self, namespace: str, pod: AdmittedPod, *, release: bool = False) -> None:
        """Add a pod's usage to the matching quotas without checking their limits, or release it."""
        # `deleted_ns` is set only after the grace period has ended, so any late time will do.
        usage = pod_usage(pod, NEVER)
        kept = []
        for quota in self._quotas[namespace]:
            if all(scope.matches(pod) for scope in quota.scopes):
                tracked = {name: amount for name, amount in usage.items() if name in quota.hard}
                changed = _subtract_usage(quota.used, tracked) if release else add(quota.used, tracked)
                quota = replace(quota, used={**quota.used, **changed})
            kept.append(quota)
        self._quotas[namespace] = tuple(kept)

    # -- Conversion between rows and admission objects ---------------------------------------

    def _limits_from_spec(self, row: int) -> Limits:
        spec = self._state.pod_columns(np.array([row], dtype=np.int64)).specs[0]
        return () if spec is None else spec.limits

    def _pod(self, namespace: str, request: Ints, priority: int, limits: Limits = ()) -> tuple[AdmittedPod, str]:
        """Return the pod with defaults applied, and its limit range violations as one message."""
        # The namespaces without limit ranges share their entries.
        key = (namespace if self._rules[namespace].limits else "", priority, np.asarray(request).tobytes(), limits)
        if key not in self._pod_cache:
            defaulted, violation = admit_pod(
                self._specified_pod(request, priority, limits), self._rules[namespace].limits, "Create"
            )
            self._pod_cache[key] = defaulted, "; ".join(violation)
        return self._pod_cache[key]

    def _specified_pod(self, request: Ints, priority: int, limits: Limits = ()) -> AdmittedPod:
        """Return the pod as specified, without defaults."""
        pairs = zip(self._state.schema.names, np.asarray(request).tolist(), strict=True)
        requests = _amounts((name, value) for name, value in pairs if value and name != PODS)
        container = ContainerResources("main", requests, _amounts(limits))
        return AdmittedPod((container,), priority_class=self._class_of.get(priority, ""))

    def _resized(self, pod: AdmittedPod, request: Ints, priority: int, limits: Limits = ()) -> AdmittedPod:
        """Return the pod with a new request. Existing limits are kept unless `limits` overrides them."""
        new = self._specified_pod(request, priority, limits)
        kept = {**pod.containers[0].limits, **new.containers[0].limits}
        container = replace(new.containers[0], limits=kept)
        return replace(pod, containers=(container,), priority_class=new.priority_class)

    def _request(self, pod: AdmittedPod) -> Ints:
        """Return the pod's requests as int64[R], rounded up."""
        amounts = pod_requests(pod)
        values = [
            1 if name == PODS else amounts.get(name, 0) * (_MILLI if unit_of(name) == "milli" else 1)
            for name in self._state.schema.names
        ]
        return np.array([math.ceil(value) for value in values], dtype=np.int64)


def _equal_pods(pods: PodColumns, phases: list[int], *, is_each_distinct: bool) -> Iterable[list[int]]:
    """Return the indices of the pods that have the same namespace, spec, priority, phase and request."""
    if is_each_distinct or len(phases) == 1:
        return [[index] for index in range(len(phases))]
    columns = (pods.namespaces.codes, pods.specs.codes, pods.priority, *pods.requests.T)
    groups = defaultdict(list)
    for index, key in enumerate(zip(phases, *(column.tolist() for column in columns), strict=True)):
        groups[key].append(index)
    return groups.values()


def _amounts(pairs: Iterable[tuple[str, int]]) -> dict[str, Amount]:
    return {name: Fraction(value, _MILLI) if unit_of(name) == "milli" else value for name, value in pairs}


def _subtract_usage(used: Mapping[str, Amount], freed: Mapping[str, Amount]) -> dict[str, Amount]:
    return {name: amount for name, amount in subtract_floor_zero(used, freed).items() if name in freed}

"""Quotas, limit ranges and priority classes before the door: every pod that enters is asked for."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction
from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab.application.disruption.evictor import GRACE_NS
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.admission.limit_range import LimitRangeItem, admit_pod, request_bounds
from k8slab.domain.admission.pods import AdmittedPod, ContainerResources, pod_requests
from k8slab.domain.admission.quota import AdmissionRequest, ResourceQuota, admit
from k8slab.domain.admission.resource_lists import Amount, add, subtract_floor_zero
from k8slab.domain.admission.scopes import SYSTEM_CLASSES
from k8slab.domain.admission.usage import counts, pod_usage
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.models import POD_PHASES, PodPhase
from k8slab.domain.ports import Change, ClusterStatePort, EventSinkPort, IntentPort
from k8slab.domain.resources import PODS, unit_of
from k8slab.domain.row_map import RowMap
from k8slab.errors import UnknownName

Limits = tuple[tuple[str, int], ...]
_COUNT: Final = "count/pods"
_MILLI: Final = 1000
# The quota controller counts everything anew so often, if nothing ends before (--resource-quota-sync-period).
RESYNC_NS: Final = 300 * SECOND_NS
_ENDED: Final = {POD_PHASES.index(phase): phase.value.capitalize() for phase in (PodPhase.SUCCEEDED, PodPhase.FAILED)}


@dataclass(frozen=True)
class NamespaceRules:
    """What a namespace asks of its pods."""

    namespace: str
    quotas: tuple[ResourceQuota, ...] = ()
    limits: tuple[LimitRangeItem, ...] = ()


@dataclass(frozen=True, eq=False)
class Verdict:
    """What came of pods that ask to enter. admitted : how many, the first ones; request : int64[R], with defaults;
    detail : what is used of a quota that they would exceed"""

    admitted: int
    request: Ints
    message: str = ""
    detail: str = ""


class Admission:
    """Charges quotas when pods enter, and takes the charge back when they end; count/pods when they are removed.

    Those that are told to go and don't end, as their node is lost, are charged as if they had ended once the quota
    controller finds them past their grace.

    rules            : by namespace; pods of others enter unasked
    priority_classes : name -> value, beside those of the system; a pod is of the class whose value it has
    released         : called when room has come back in some quota
    limits_of        : of a pod row that is there, what it may use; None where a pod's spec says it
    grace_ns         : how long pods take to end once they are told to

    Limits are (resource, amount) as in PodSpec. A pod is one container that requests what its row says; what it
    requests 0 of it doesn't state. It is looked at when it is made, before it is there: one that is refused never
    exists.
    """

    name = "admission"
    # Before pods arrive and workloads make theirs, after those that end have ended.
    rank: int = Rank.PODS + 5

    def __init__(
        self,
        state: ClusterStatePort,
        sink: EventSinkPort,
        rules: Sequence[NamespaceRules],
        priority_classes: Mapping[str, int] | None = None,
        released: Callable[[], None] | None = None,
        limits_of: Callable[[int], Limits] | None = None,
        grace_ns: int = GRACE_NS,
    ) -> None:
        self._state = state
        self._sink = sink
        self._limits_of = limits_of if limits_of is not None else self._limits_said
        self._rules = {one.namespace: one for one in rules}
        self._quotas = {one.namespace: one.quotas for one in rules}
        self._class_of = {value: name for name, value in {**SYSTEM_CLASSES, **(priority_classes or {})}.items()}
        self._released = released
        self._charged: dict[int, tuple[str, AdmittedPod]] = {}
        self._known: dict[tuple[str, int, bytes, Limits], tuple[AdmittedPod, str]] = {}
        self._grace_seconds = -(-grace_ns // SECOND_NS)
        # When pods that are leaving were to be gone, those told first first.
        self._leaving: dict[int, int] = {}
        self._seen = state.version
        # Whether room has come back that nobody was told of.
        self._back = False
        # The state's version at its last compaction, and the deletion times of the pods terminating then.
        self._checkpoint: tuple[int, dict[int, int]] = 0, {}

    def quotas(self, namespace: str) -> tuple[ResourceQuota, ...]:
        """The quotas of a namespace with what is used of them now; UnknownName for one without rules."""
        self._catch_up()
        if namespace not in self._quotas:
            raise UnknownName("namespace", namespace, self._quotas)
        return self._quotas[namespace]

    # -- who asks ----------------------------------------------------------------------

    def ask(self, namespace: str, request: Ints, priority: int, count: int, limits: Limits = ()) -> Verdict:
        """How many of so many equal pods may enter. They are charged when they are `entered`, at once after this."""
        if namespace not in self._rules:
            return Verdict(count, request)
        self._catch_up()
        pod, wrong = self._pod(namespace, request, priority, limits)
        if wrong:
            return Verdict(0, request, wrong)
        quotas = self._quotas[namespace]
        for number in range(count):
            answer = admit(AdmissionRequest("Create", pod), quotas, ())
            if not answer.admitted:
                return Verdict(number, self._request(pod), answer.message, answer.detail)
            quotas = answer.quotas
        return Verdict(count, self._request(pod))

    def ask_again(
        self, pod_row: int, namespace: str, request: Ints, priority: int, limits: Limits = ()
    ) -> Verdict:
        """Whether a pod may be what it says from now on. pod_row : -1 for one that isn't there yet; limits : () for
        those that it has

        Limits are for those that come; quotas charge what a pod grows by.
        """
        self._catch_up()
        if pod_row >= 0 and self._state.pod_phase[pod_row] in _ENDED:
            return Verdict(1, request)  # nobody is charged for what has ended
        held = self._charged.get(pod_row)
        if namespace not in self._rules or held is None or held[0] != namespace:
            return self.ask(namespace, request, priority, 1, limits)
        pod = self._resized(held[1], request, priority, limits)
        answer = admit(AdmissionRequest("Update", pod, held[1], "resize"), self._quotas[namespace], ())
        return Verdict(int(answer.admitted), request, answer.message, answer.detail)

    def bounds(self, namespace: str, request: Ints, priority: int) -> tuple[Ints, Ints]:
        """int64[R] twice: the least and the most that limit ranges let pods that say this request instead."""
        least, most = np.zeros_like(request), np.full_like(request, 2**62)
        if namespace in self._rules:
            pod, _ = self._pod(namespace, request, priority)
            low, high = request_bounds(pod.containers[0], self._rules[namespace].limits)
            for r, name in enumerate(self._state.schema.names):
                unit = _MILLI if unit_of(name) == "milli" else 1
                least[r] = -(-low.get(name, 0) * unit // 1)
                most[r] = high[name] * unit // 1 if name in high else most[r]
        return least, most

    def entered(self, pod_rows: Ints) -> None:
        """These pods were made after they were admitted: their quotas are charged."""
        pods, phases = self._state.pod_columns(pod_rows), self._state.pod_phase[pod_rows].tolist()
        for place, row in enumerate(pod_rows.tolist()):
            namespace = pods.namespaces[place] or ""
            if namespace in self._rules and row not in self._charged:
                pod, _ = self._pod(namespace, pods.requests[place], int(pods.priority[place]), self._limits_of(row))
                self._hold(row, namespace, replace(pod, phase=_ENDED.get(phases[place], "")))

    def changed(self, pod_row: int) -> None:
        """This pod, that was admitted again, is another now: it is charged for what it is."""
        held = self._charged.pop(pod_row, None)
        one = np.array([pod_row], dtype=np.int64)
        if held is None:
            self.entered(one)
            return
        self._charge(*held, back=True)
        pods, limits = self._state.pod_columns(one), self._limits_of(pod_row)
        if pods.namespaces[0] != held[0]:
            self._leaving.pop(pod_row, None)
            self.entered(one)
            return
        self._hold(pod_row, held[0], self._resized(held[1], pods.requests[0], int(pods.priority[0]), limits))

    def adopt(self) -> None:
        """Charge anew what is there, and nothing else: whoever did so before is gone, or there was nobody."""
        state = self._state
        self._charged.clear()
        self._quotas = {one.namespace: one.quotas for one in self._rules.values()}
        self._seen = state.version
        self.entered(np.flatnonzero(state.pod_alive))
        grace_ns = self._grace_seconds * SECOND_NS
        self._leaving = {row: at_ns + grace_ns for row, at_ns in self._deletion_times().items() if row in self._charged}

    def _deletion_times(self) -> dict[int, int]:
        """Return when each pod began to terminate, earliest first."""
        version, times = self._checkpoint[0], dict(self._checkpoint[1])
        for change in self._state.changes(version):
            for row in change.pod_rows.tolist() if change.verb == "LEAVING" else ():
                times.pop(row, None)
                if change.value:
                    times[row] = change.time_ns
        return times

    def prepare_compaction(self, rows: RowMap) -> None:
        """Read the rest of the journal and renumber the charged pods."""
        self._catch_up()
        self._checkpoint = self._state.version, rows.rekey(self._deletion_times())
        self._charged, self._leaving = rows.rekey(self._charged), rows.rekey(self._leaving)
        self._known.clear()

    def join(self, intents: IntentPort) -> None:
        """Include in Raft snapshots what a compacted journal no longer records."""
        intents.keep("admission", lambda: self._checkpoint, self._restore)

    def _restore(self, checkpoint: tuple[int, dict[int, int]]) -> None:
        if checkpoint != self._checkpoint:
            # This member missed a compaction, so its row numbers are out of date.
            self._checkpoint = checkpoint
            self.adopt()

    def screen(self, pod_rows: Ints, now_ns: int) -> npt.NDArray[np.bool_]:
        """bool[n]: which of these pods, that have rows and aren't there yet, may enter; they are charged, one after
        another. Those that may not are told of as the event FailedCreate. Defaults are for `fill` to write."""
        pods = self._state.pod_columns(pod_rows)
        entered = np.ones(len(pod_rows), dtype=np.bool_)
        for place, row in enumerate(pod_rows.tolist()):
            namespace = pods.namespaces[place] or ""
            if namespace not in self._rules:
                continue
            verdict = self.ask(namespace, pods.requests[place], int(pods.priority[place]), 1)
            entered[place] = verdict.admitted == 1
            if verdict.admitted:
                self.entered(pod_rows[place : place + 1])
            else:
                self.refused(verdict.message, now_ns, row)
        return entered

    def fill(self, pod_rows: Ints) -> None:
        """Write the defaults of limit ranges into pods that have just come."""
        for row in pod_rows.tolist():
            found = self._charged.get(row)
            if found is not None:
                request = self._request(found[1])
                if (request != self._state.pod_request[row]).any():
                    self._state.update_pod(row, request=request)

    def refused(self, message: str, now_ns: int, pod_row: int = -1, who: str = "") -> None:
        """Tell of a pod that may not enter."""
        self._sink.emit(
            "events", time_ns=now_ns, controller=self.name, event="FailedCreate", pod_row=pod_row, node_row=-1,
            detail=f"{who}: {message}" if who else message,
        )  # fmt: skip

    # -- the loop: room that comes back ----------------------------------------------------

    def next_ns(self, now_ns: int) -> int | None:
        if self._state.version != self._seen or self._back:
            return now_ns
        return self._resync_ns() if self._leaving else None

    def run_once(self, now_ns: int) -> None:
        self._catch_up()
        if self._leaving and (self._back or self._resync_ns() <= now_ns):
            self._give_up(now_ns)
        if self._back and self._released is not None:
            self._released()
        self._back = False

    def _resync_ns(self) -> int:
        """When the quota controller comes by next and finds a pod past its grace."""
        counts_until_ns = next(iter(self._leaving.values())) + self._grace_seconds * SECOND_NS
        return (counts_until_ns // RESYNC_NS + 1) * RESYNC_NS

    def _note_leaving(self, change: Change) -> None:
        for row in change.pod_rows.tolist():
            self._leaving.pop(row, None)
            if change.value and row in self._charged:
                self._leaving[row] = change.time_ns + self._grace_seconds * SECOND_NS

    def _give_up(self, now_ns: int) -> None:
        """Charge only the number of pods that are past their grace."""
        for row, deleted_ns in list(self._leaving.items()):
            namespace, pod = self._charged[row]
            late = replace(pod, deleted_ns=deleted_ns, deletion_grace_seconds=self._grace_seconds)
            if counts(late, now_ns):
                break
            self._back = True
            del self._leaving[row]
            self._charge(namespace, pod, back=True)
            self._hold(row, namespace, late)

    def _catch_up(self) -> None:
        """Take back what pods used that ended or are gone."""
        for change in self._state.changes(self._seen):
            if change.verb == "LEAVING":
                self._note_leaving(change)
            if change.verb not in ("FINISHED", "POD_REMOVED"):
                continue
            for row in change.pod_rows.tolist():
                self._leaving.pop(row, None)
                found = self._charged.pop(row, None)
                if found is not None:
                    self._back = True
                    self._charge(*found, back=True)
                    if change.verb == "FINISHED":
                        self._hold(row, found[0], replace(found[1], phase=_ENDED[change.value]))
        self._seen = self._state.version

    def _hold(self, row: int, namespace: str, pod: AdmittedPod) -> None:
        """Charge a pod, and remember for what; of one that has ended some quotas count that it is there."""
        if not pod.phase or any(_COUNT in quota.hard for quota in self._quotas[namespace]):
            self._charged[row] = (namespace, pod)
            self._charge(namespace, pod)

    def _charge(self, namespace: str, pod: AdmittedPod, *, back: bool = False) -> None:
        """Charge the quotas that match a pod, whatever their limits, or take that back."""
        # It is said to be deleted only once its grace is over.
        usage = pod_usage(pod, NEVER)
        kept = []
        for quota in self._quotas[namespace]:
            if all(scope.matches(pod) for scope in quota.scopes):
                mine = {name: amount for name, amount in usage.items() if name in quota.hard}
                changed = _less(quota.used, mine) if back else add(quota.used, mine)
                quota = replace(quota, used={**quota.used, **changed})
            kept.append(quota)
        self._quotas[namespace] = tuple(kept)

    # -- a row as admission sees it ----------------------------------------------------------

    def _limits_said(self, row: int) -> Limits:
        spec = self._state.pod_columns(np.array([row], dtype=np.int64)).specs[0]
        return () if spec is None else spec.limits

    def _pod(self, namespace: str, request: Ints, priority: int, limits: Limits = ()) -> tuple[AdmittedPod, str]:
        """The pod with its defaults, and what is wrong with it."""
        key = (namespace, priority, np.asarray(request).tobytes(), limits)
        if key not in self._known:
            filled, wrong = admit_pod(self._stated(request, priority, limits), self._rules[namespace].limits, "Create")
            self._known[key] = filled, "; ".join(wrong)
        return self._known[key]

    def _stated(self, request: Ints, priority: int, limits: Limits = ()) -> AdmittedPod:
        """The pod as its row says, without anybody's defaults."""
        asked = zip(self._state.schema.names, np.asarray(request).tolist(), strict=True)
        requests = _amounts((name, value) for name, value in asked if value and name != PODS)
        container = ContainerResources("main", requests, _amounts(limits))
        return AdmittedPod((container,), priority_class=self._class_of.get(priority, ""))

    def _resized(self, pod: AdmittedPod, request: Ints, priority: int, limits: Limits = ()) -> AdmittedPod:
        """The pod with another request; limits that it was given stay unless it says others."""
        new = self._stated(request, priority, limits)
        kept = {**pod.containers[0].limits, **new.containers[0].limits}
        container = replace(new.containers[0], limits=kept)
        return replace(pod, containers=(container,), priority_class=new.priority_class)

    def _request(self, pod: AdmittedPod) -> Ints:
        """int64[R]"""
        amounts = pod_requests(pod)
        values = [
            1 if name == PODS else amounts.get(name, 0) * (_MILLI if unit_of(name) == "milli" else 1)
            for name in self._state.schema.names
        ]
        return np.array([-(-value // 1) for value in values], dtype=np.int64)


def _amounts(said: Iterable[tuple[str, int]]) -> dict[str, Amount]:
    return {name: Fraction(value, _MILLI) if unit_of(name) == "milli" else value for name, value in said}


def _less(used: Mapping[str, Amount], back: Mapping[str, Amount]) -> dict[str, Amount]:
    return {name: amount for name, amount in subtract_floor_zero(used, back).items() if name in back}

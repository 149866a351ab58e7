"""Changes to workloads at given times of a run, which start rollouts."""

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, fields, replace
from functools import cached_property
from typing import Any, Final

import numpy as np

from k8slab.application.runtime.calendar import Rank
from k8slab.application.workloads.controller import WorkloadController
from k8slab.application.workloads.rollouts import HASH_LABELS, Rollout, RolloutStatus, check_update, is_draft
from k8slab.application.workloads.spec import Strategy, WorkloadSpec
from k8slab.datasets.kubernetes.pods import template_spec
from k8slab.domain.cluster.api_parsing import describe
from k8slab.domain.cluster.pod_spec import Owner, PodSpec
from k8slab.domain.cluster.running_requests import RUNNING_LABELS
from k8slab.domain.cluster.taints import parse_toleration
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.metrics.run_tables import emit_rescale
from k8slab.domain.ports import EventSinkPort
from k8slab.errors import InputError, StateConflict, UnknownName
from k8slab.limits import REPLICAS
from k8slab.simulation.distributions import Duration
from k8slab.simulation.workloads.imported import Imported
from k8slab.simulation.workloads.specs import GRACE_KEY, Deployment, Part, grace_label, normalize_tolerations
from k8slab.units import Quantity, amount, duration_ns, format_duration
from k8slab.validation import check_integer, error_context

# When an applied manifest replaces the earlier template, whose pods run by then.
_APPLIED_NS: Final = 60 * SECOND_NS
_TEMPLATE_KEYS: Final = ("requests", "labels", "tolerations", "priority", "startup", "spec")
# The fields of a PodSpec that each key of a manifest's pod spec sets.
_SPEC_FIELDS: Final = {
    "nodeSelector": ("node_selector",),
    "affinity": ("node_required", "node_preferred", "affinity", "anti_affinity", "near_preferred", "far_preferred"),
    "topologySpreadConstraints": ("spread",),
    "preemptionPolicy": ("may_preempt",),
}
# The arguments that only some kinds of workload have.
_KINDS: Final = {
    "replicas": ("Deployment", "StatefulSet"),
    "spec": ("Deployment", "StatefulSet"),
    "max_surge": ("Deployment", "DaemonSet"),
    "partition": ("StatefulSet",),
    "paused": ("Deployment",),
}


@dataclass(frozen=True, repr=False)
class WorkloadUpdate:
    """A change to a Deployment, StatefulSet or DaemonSet at a given time. A changed pod template starts a rollout.

    Arguments that are not given keep their current values, which earlier updates may have set.

    Parameters
    ----------
    workload : str
        The name of the workload.
    at : str or float
        The time of the change, as a duration or in seconds.
    restart : bool, default False
        Replace all pods even if the template stays the same, as after a new image or `kubectl rollout restart`.
    undo : bool, default False
        Return to the previous template, as `kubectl rollout undo` does.
    requests, labels, spec : mapping, optional
        Entries to add to the pod template, or to replace in it. See `Deployment`.
    tolerations : sequence of str or dict, optional
        The tolerations of the pod template, as for a `Deployment`: dicts as in a manifest, with any
        ``tolerationSeconds``, or strings such as ``"key:NoExecute@60"``.
    priority : int, optional
        The priority of the pod template.
    startup : str or float, optional
        The time from container start to readiness. A value beyond the end of the run models a broken release.
    replicas : int, optional
        The number of pods.
    strategy : {"RollingUpdate", "Recreate", "OnDelete"}, optional
        Recreate is for Deployments, and OnDelete for the other kinds. Initially RollingUpdate.
    max_surge, max_unavailable : int or str, optional
        A number of pods, or a percentage. Initially "25%" for a Deployment, and 0 and 1 for a DaemonSet. A StatefulSet
        takes only `max_unavailable`, and is then updated as in Kubernetes 1.37.
    partition : int, optional
        The pods of a StatefulSet with lower ordinals keep their template. Initially 0.
    paused : bool, optional
        Whether the rollout of a Deployment is paused.
    min_ready : str or float, optional
        How long a new pod must be ready before the rollout continues. Initially 0.
    progress_deadline : str or float, optional
        The time without progress after which the rollout counts as stuck. Initially "10m".

    Raises
    ------
    InputError
        If an argument is invalid, or nothing is changed.

    Examples
    --------
    >>> import k8slab
    >>> web = Deployment("web", {"cpu": "500m"}, replicas=4, startup="20s")
    >>> update = WorkloadUpdate("web", at="5m", requests={"cpu": "1"}, max_surge=0, max_unavailable=1)
    >>> run = k8slab.Simulation(k8slab.Cluster.synthetic(nodes=3), web, updates=[update]).run("1h")
    >>> run.frames.rollouts[["workload", "state", "start_s", "end_s", "min_ready"]].to_numpy().tolist()
    [['web', 'complete', 300.0, 380.0, 3]]
    """

    workload: str
    at: Duration
    restart: bool = False
    undo: bool = False
    requests: Mapping[str, Quantity] | None = None
    labels: Mapping[str, str] | None = None
    spec: Mapping[str, Any] | None = None
    tolerations: tuple[str, ...] | None = None
    priority: int | None = None
    startup: Duration | None = None
    replicas: int | None = None
    strategy: str | None = None
    max_surge: int | str | None = None
    max_unavailable: int | str | None = None
    partition: int | None = None
    paused: bool | None = None
    min_ready: Duration | None = None
    progress_deadline: Duration | None = None

    def __post_init__(self) -> None:
        if not isinstance(self.workload, str) or not self.workload:
            raise InputError(f"WorkloadUpdate: workload={describe(self.workload)}; expected the name of a workload")
        where = f"update of {self.workload!r}"
        normalize_tolerations(self, where)
        given = self._given()
        for key in given.keys() & {"at", "min_ready", "progress_deadline"}:
            duration_ns(given[key], f"{where}: {key}")
        for key in given.keys() & {"restart", "undo", "paused"}:
            if not isinstance(given[key], bool):
                raise InputError(f"{where}: {key}={describe(given[key])}; expected true or false")
        for key in given.keys() & {"replicas", "partition"}:
            REPLICAS.check(check_integer(given[key], f"{where}: {key}", 0), where)
        template = {key: given[key] for key in _TEMPLATE_KEYS if key in given}
        _UpdatedTemplate(self.workload, **{"requests": {}, **template})
        if "schedulerName" in (self.spec or {}):
            raise InputError(f"{where}: spec.schedulerName cannot be changed during a run")
        if self.undo and (self.restart or template):
            raise InputError(f"{where}: undo sets the whole template; make the other changes in a second update")
        if given.keys() == {"workload", "at"}:
            raise InputError(f"{where}: nothing is changed. To replace all pods, set restart to true")

    def _given(self) -> dict[str, Any]:
        values = ((field, getattr(self, field.name)) for field in fields(self))
        return {field.name: value for field, value in values if value is not field.default}

    def __repr__(self) -> str:
        return f"WorkloadUpdate({', '.join(f'{key}={value!r}' for key, value in self._given().items())})"

    def __str__(self) -> str:
        return f"update of {self.workload!r} at {format_duration(duration_ns(self.at))}"


class _UpdatedTemplate(Deployment):
    """Checks the template fields of an update by the rules of all templates, and names the update in its errors."""

    def _kind_in_errors(self) -> str:
        return "update of"


def _updated(spec: WorkloadSpec, update: WorkloadUpdate, workloads: WorkloadController) -> WorkloadSpec:
    """Return a workload's spec after an update. Raises InputError if the update does not suit the workload."""
    for key, kinds in _KINDS.items():
        if getattr(update, key) is not None and spec.kind not in kinds:
            raise InputError(f"{key} applies to a {' or a '.join(kinds)}, not to a {spec.kind}")
    schema = workloads.state.schema
    labels = {**spec.labels, **(update.labels or {}), **grace_label(update.spec or {})}
    request = spec.request.copy()
    for name, quantity in (update.requests or {}).items():
        if name not in schema.names:
            raise UnknownName("resource", name, schema.names, "No node or workload has it.")
        request[schema.index(name)] = amount(name, quantity)
        labels.pop(RUNNING_LABELS.get(name, ""), None)  # An update sets the request of the pod as a whole.
    tolerations = spec.tolerations if update.tolerations is None else tuple(map(parse_toleration, update.tolerations))
    new = replace(
        spec,
        request=request,
        resized_by=np.where(np.isin(schema.names, [*(update.requests or ())]), 0, spec.resized_by),
        labels=labels,
        tolerations=tolerations,
        spec=_pod_spec(spec, update, labels),
        priority=spec.priority if update.priority is None else update.priority,
        startup_ns=spec.startup_ns if update.startup is None else duration_ns(update.startup),
        strategy=_strategy(spec.strategy, update),
    )
    check_update(spec, new)
    return new


def _pod_spec(spec: WorkloadSpec, update: WorkloadUpdate, labels: Mapping[str, str]) -> PodSpec:
    given = {key: value for key, value in (update.spec or {}).items() if key != GRACE_KEY}
    parsed = template_spec(spec.kind, {"name": spec.name, "namespace": spec.namespace, "labels": labels}, given, ())
    changes = {name: getattr(parsed, name) for key in given for name in _SPEC_FIELDS[key]}
    if spec.kind == "Deployment" and spec.spec.owner is None:  # Default topology spreading needs a ReplicaSet.
        changes["owner"] = Owner("apps/v1", "ReplicaSet", spec.name)
    return replace(spec.spec.naming(update.requests or ()), **changes)


def _strategy(strategy: Strategy, update: WorkloadUpdate) -> Strategy:
    values: dict[str, Any] = {
        "type": update.strategy,
        "max_surge": update.max_surge,
        "max_unavailable": update.max_unavailable,
        "partition": update.partition,
        "paused": update.paused,
        "min_ready_ns": None if update.min_ready is None else duration_ns(update.min_ready),
        "deadline_ns": None if update.progress_deadline is None else duration_ns(update.progress_deadline),
    }
    return replace(strategy, **{key: value for key, value in values.items() if value is not None})


def with_hash_labels(parts: Sequence[Part], updates: Sequence[WorkloadUpdate]) -> list[Part]:
    """Give the Deployments that will be updated the label pod-template-hash, which matchLabelKeys may name."""
    names = {update.workload for update in updates}
    template_hash_label = HASH_LABELS[0]
    labeled: list[Part] = []
    for part in parts:
        if isinstance(part, Deployment) and not isinstance(part, Imported) and part.name in names:
            labeled.append(replace(part, labels={template_hash_label: "1", **part.labels}))
        else:
            labeled.append(part)
    return labeled


class Updater:
    """Applies each update at its time.

    applied  : the specs of workloads that start with an earlier template. They take effect at `_APPLIED_NS`
    last_ns  : the time of the last update
    replaced : the workload, the state and the last status of each rollout that a later rollout has superseded
    """

    name = "updates"
    rank: int = Rank.WORKLOADS - 1
    watches_pods = False
    watches_nodes = False
    # Returns whether updates must wait for a later round of the time step, so that they find the initial replicas.
    is_held: Callable[[int], bool] | None = None

    def __init__(
        self,
        workloads: WorkloadController,
        sink: EventSinkPort,
        updates: Sequence[WorkloadUpdate],
        applied: Sequence[WorkloadSpec] = (),
    ) -> None:
        self._workloads = workloads
        self._sink = sink
        self._applied = applied
        self._due = deque(sorted(updates, key=lambda update: duration_ns(update.at)))
        self.last_ns = self._due_ns[-1] if self._due else 0
        self.replaced: list[tuple[str, Rollout, RolloutStatus]] = []
        specs: dict[str, WorkloadSpec] = {}
        # Apply all updates to copies of the specs now, so that a mistake is reported before the run.
        for update in self._due:
            with error_context(update):
                spec = specs.get(update.workload) or workloads.spec(workloads.owner(update.workload))
                specs[update.workload] = _updated(spec, update, workloads)

    @cached_property
    def _due_ns(self) -> deque[int]:
        """The time of each update in `_due`."""
        return deque(duration_ns(update.at) for update in self._due)

    def next_ns(self, now_ns: int) -> int | None:
        if self.is_held is not None and self.is_held(now_ns):
            return None
        times = [self._due_ns[0]] if self._due else []
        if self._applied:
            times.append(_APPLIED_NS)
        return min(times, default=None)

    def run_once(self, now_ns: int) -> None:
        if self._applied and now_ns >= _APPLIED_NS:
            for spec in self._applied:
                owner = self._workloads.owner(spec.name)
                self._workloads.update(owner, spec, now_ns, restart=True)
                self._workloads.scale(owner, spec.replicas)
            self._applied = ()
        while self._due and self._due_ns[0] <= now_ns:
            self._due_ns.popleft()
            update = self._due.popleft()
            try:
                self._apply(update, now_ns)
            except StateConflict as error:
                raise InputError(f"{update}: {error}") from None

    def _apply(self, update: WorkloadUpdate, now_ns: int) -> None:
        workloads = self._workloads
        owner = workloads.owner(update.workload)
        spec = workloads.spec(owner)
        previous = workloads.rollout(owner)
        status = workloads.status(owner, now_ns)
        new = _updated(spec, update, workloads)
        started = workloads.update(owner, new, now_ns, restart=update.restart)
        if update.undo:
            workloads.rollback(owner, now_ns)
        # Keep the last status of a rollout that this update supersedes. A draft never started, so it has no status.
        if previous is not None and (started or update.undo) and not is_draft(previous, spec):
            self.replaced.append((update.workload, previous, status))
        if update.replicas is not None and update.replicas != workloads.replicas(owner):
            before = workloads.replicas(owner)
            emit_rescale(self._sink, now_ns, self.name, update.workload, before=before, after=update.replicas)
            workloads.scale(owner, update.replicas)

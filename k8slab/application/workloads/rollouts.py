"""The state of a rollout, and the rules that all kinds of workload share. Pure functions."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from k8slab.application.runtime.labels import TEMPLATE_DIGEST
from k8slab.application.workloads.spec import Strategy, WorkloadSpec
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.pod_spec import PodTerm, Selector
from k8slab.domain.cluster.running_requests import RUNNING_LABELS
from k8slab.errors import InputError

# The values of `RolloutStatus.state`, which frames show as text.
PROGRESSING: Final = "progressing"
COMPLETE: Final = "complete"
HELD: Final = "held"
STUCK: Final = "stuck"
# The labels in which Kubernetes names a pod's revision. matchLabelKeys copies their values into selectors.
HASH_LABELS: Final = ("pod-template-hash", "controller-revision-hash")
# The number of earlier templates without pods that a workload keeps (revisionHistoryLimit).
_HISTORY_LIMIT: Final = 10


@dataclass(frozen=True, eq=False)
class Rollout:
    """The replacement of a workload's pods by those of its current template.

    old          : the earlier templates, oldest first
    sizes        : for a Deployment, the replicas of the ReplicaSet of each old template and then of the current one
    replicas     : the Deployment's replica count when the sizes were last set
    max_replicas : that count plus maxSurge
    stable       : the revision of the last finished rollout, which a StatefulSet keeps below its partition
    number       : the number of revisions that the workload has had; see `is_draft`
    progress_ns  : the time of the last progress
    finished_ns  : the time at which all pods were updated and available, or NEVER
    counts       : the numbers of updated, running old (negated), ready and available pods; progress is a rise in one
    min_ready    : the lowest number of ready pods so far
    """

    old: tuple[WorkloadSpec, ...]
    sizes: tuple[int, ...] = ()
    replicas: int = 0
    max_replicas: int = 0
    stable: str = ""
    number: int = 2
    started_ns: int = 0
    progress_ns: int = 0
    finished_ns: int = NEVER
    deadline_exceeded: bool = False
    counts: tuple[int, ...] = ()
    min_ready: int | None = None

    def stable_template(self) -> WorkloadSpec | None:
        """Return the template of the stable revision, or None if that is the current one."""
        return next((spec for spec in self.old if spec.revision == self.stable), None)


class RolloutStatus(NamedTuple):
    """How far a workload's pods are from its current template.

    state       : "complete" if all pods are updated and available; "held" if old pods stay because the rollout is
                  paused, has a partition or is OnDelete; "stuck" after the progress deadline; otherwise "progressing"
    revision    : the name of the current template; "" for the first
    updated     : active pods with the current template
    old         : pods with an earlier template, including terminating ones
    running_old : those of them that have a node and are not terminating
    ready, available : active pods that are ready, and that have been so for minReadySeconds
    min_ready   : the lowest number of ready pods during the latest rollout
    """

    state: str
    revision: str
    updated: int
    old: int
    running_old: int
    ready: int
    available: int
    min_ready: int


def check_update(current: WorkloadSpec, new: WorkloadSpec) -> None:
    """Raise InputError if a workload cannot be changed in this way."""
    where = f"{current.kind} {current.name!r}"
    if current.kind == "Job":
        raise InputError(f"{where}: the pod template of a Job cannot be changed; create another Job")
    for key in ("name", "kind", "namespace", "parallel"):
        if getattr(current, key) != getattr(new, key):
            raise InputError(f"{where}: {key} cannot be changed to {getattr(new, key)!r}; create another workload")
    new.strategy.check(new.kind, where)


def start(previous: Rollout | None, replaced: WorkloadSpec, new: WorkloadSpec, replicas: int, now_ns: int) -> Rollout:
    """Return the rollout that begins when the template `new` takes the place of `replaced`."""
    templates = templates_so_far(previous, replaced)
    base = previous
    if base is None or base.finished_ns != NEVER:
        base = _completed(templates, replicas)
    sizes: dict[str, int] = {}
    if new.kind == "Deployment":
        sizes = {spec.revision: size for spec, size in zip(templates, base.sizes, strict=False)}
    others = [spec for spec in templates if spec.revision != new.revision]
    recent = others[-_HISTORY_LIMIT:]
    # The history limit spares templates that still have pods, or that a StatefulSet keeps below its partition.
    old = tuple(spec for spec in others if spec in recent or sizes.get(spec.revision) or spec.revision == base.stable)
    return Rollout(
        old=old,
        sizes=tuple(sizes.get(spec.revision, 0) for spec in (*old, new)),
        replicas=base.replicas,
        max_replicas=base.max_replicas,
        stable=base.stable,
        number=next_number(previous),
        started_ns=now_ns,
        progress_ns=now_ns,
    )


def templates_so_far(rollout: Rollout | None, current: WorkloadSpec) -> tuple[WorkloadSpec, ...]:
    """Return a workload's templates, oldest first and the current one last."""
    return (current,) if rollout is None else (*rollout.old, current)


def next_number(rollout: Rollout | None) -> int:
    """Return the number of the revision that follows a workload's latest rollout."""
    return 2 if rollout is None else rollout.number + 1


def is_draft(rollout: Rollout, current: WorkloadSpec) -> bool:
    """Return whether the current template was set during a pause, and so has no ReplicaSet yet.

    Such a template has the name of the next revision, but `rollout.number` does not count it.
    """
    return current.revision == str(next_number(rollout))


def _completed(templates: Sequence[WorkloadSpec], replicas: int) -> Rollout:
    """Return the state of a workload whose pods all have the last of these templates."""
    current = templates[-1]
    surge, _ = current.strategy.limits(current.kind, replicas)
    old_sizes = [0] * (len(templates) - 1)
    return Rollout(
        old=(),
        sizes=(*old_sizes, replicas),
        replicas=replicas,
        max_replicas=replicas + surge,
        stable=current.revision,
    )


def with_progress(rollout: Rollout, status: RolloutStatus, desired: int, strategy: Strategy, now_ns: int) -> Rollout:
    """Return the rollout after a reconciliation that ended with this status, or the same object if nothing changed."""
    # A plain tuple, because it is stored. Fewer old pods are progress, so their count is negated.
    counts = (status.updated, -status.running_old, status.ready, status.available)
    is_held = status.state == HELD or strategy.paused
    if is_held or not rollout.counts:
        progressed = True  # The deadline does not run while a rollout waits on purpose.
    else:
        progressed = any(new > old for new, old in zip(counts, rollout.counts, strict=True))
    exceeded = not progressed and now_ns - rollout.progress_ns >= strategy.deadline_ns
    has_old_pods = status.old > 0 or any(rollout.sizes[:-1])
    finished = not has_old_pods and not strategy.paused and status.available >= desired
    if counts == rollout.counts and exceeded == rollout.deadline_exceeded and not finished:
        return rollout
    return replace(
        rollout,
        counts=counts,
        progress_ns=now_ns if progressed else rollout.progress_ns,
        deadline_exceeded=exceeded and not finished,
        finished_ns=now_ns if finished else NEVER,
        min_ready=min(status.ready, status.min_ready),
    )


def as_revision(spec: WorkloadSpec, revision: str) -> WorkloadSpec:
    """Return a template under a new name, in its labels, its ReplicaSet, and the selectors from matchLabelKeys."""
    hashes = {key: (spec.labels[key],) for key in HASH_LABELS if key in spec.labels}

    def renamed(selector: Selector | None) -> Selector | None:
        return selector and tuple(
            replace(rule, values=(revision,)) if hashes.get(rule.key) == rule.values else rule for rule in selector
        )

    def term(item: PodTerm) -> PodTerm:
        return replace(item, selector=renamed(item.selector))

    pod = spec.spec
    owner = pod.owner
    if owner is not None and spec.kind == "Deployment":
        owner = replace(owner, kind="ReplicaSet", name=f"{spec.name.rpartition('/')[2]}-{revision}")
    pod = replace(
        pod,
        affinity=tuple(map(term, pod.affinity)),
        anti_affinity=tuple(map(term, pod.anti_affinity)),
        near_preferred=tuple((weight, term(item)) for weight, item in pod.near_preferred),
        far_preferred=tuple((weight, term(item)) for weight, item in pod.far_preferred),
        spread=tuple(replace(item, selector=renamed(item.selector)) for item in pod.spread),
        owner=owner,
    )
    return replace(spec, revision=revision, labels={**spec.labels, **dict.fromkeys(hashes, revision)}, spec=pod)


def same_template(first: WorkloadSpec, second: WorkloadSpec) -> bool:
    """Return whether two specs create the same pods, apart from the name of their revision and their startup time."""
    first = as_revision(first, "")
    second = as_revision(second, "")
    # A digest covers the running requests, whose labels a template that was stored up to release 0.11.0 lacks.
    ignored = dict.fromkeys(RUNNING_LABELS.values() if TEMPLATE_DIGEST in first.labels else (), "")
    return (
        first.request.tolist() == second.request.tolist()
        and {**first.labels, **ignored} == {**second.labels, **ignored}
        and first.tolerations == second.tolerations
        and first.priority == second.priority
        and replace(first.spec, owner=None) == replace(second.spec, owner=None)
    )

"""Group the pods of a controller by the template that they were created from, and read its update strategy.

A revision is one version of a controller's pod template, with the pods of that version. Outside a rollout, a controller
has one revision in use. The "current" revision is the one whose template the controller has now.
"""

from collections import defaultdict
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Final, NamedTuple

from k8slab.application.workloads.spec import Kind, Strategy
from k8slab.datasets.kubernetes import templates
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject, once_per_object
from k8slab.datasets.kubernetes.kinds.template_form import digest
from k8slab.datasets.kubernetes.ownership import REVISION_HASH, TEMPLATE_HASH, deployments_by_replica_set, is_applied
from k8slab.datasets.kubernetes.pruning import DAEMON_GENERATION
from k8slab.datasets.kubernetes.replicas import strategy_fields
from k8slab.limits import MAX_INT32
from k8slab.simulation.adoption.pod_templates import created_at, newest

# The kinds that have rollouts. The values repeat the keys, typed as `Kind`.
ROLLING_KINDS: Final[dict[str, Kind]] = {kind: kind for kind in ("Deployment", "StatefulSet", "DaemonSet")}
# The status fields that count all pods of a controller, and its updated pods, for kinds with their own field names.
_STATUS_COUNTS: Final = {"DaemonSet": ("currentNumberScheduled", "updatedNumberScheduled")}
# The name of the revision that has the pods without a hash label.
_NO_HASH: Final = ""
# From this minor version on, the feature gate MaxUnavailableStatefulSet is on.
_MAX_UNAVAILABLE_SINCE: Final = 37


@dataclass(eq=False)
class Revision:
    """The pods of one template.

    name        : the hash in the labels of the pods
    pods        : the existing pods
    replica_set : the ReplicaSet, if the input has it
    """

    name: str
    pods: list[ApiObject] = field(default_factory=list)
    replica_set: ApiObject | None = None

    @cached_property
    def template(self) -> ApiObject | None:
        """A pod of the template, or None if the input lacks it. It is lazy, because old templates are rarely read."""
        return None if self.replica_set is None else templates.template_pod(self.replica_set)

    @property
    def size(self) -> int:
        """The desired number of pods."""
        active = sum(not pod.metadata.get("deletionTimestamp") for pod in self.pods)
        return active if self.replica_set is None else self.replica_set.spec.integer("replicas", 0, MAX_INT32, active)

    @property
    def created_at(self) -> str:
        """The creation time of the ReplicaSet or of the oldest pod."""
        return min(map(created_at, [self.replica_set] if self.replica_set else self.pods), default="")

    def matches(self, template: ApiObject) -> bool:
        """Return whether the revision may be of this template, as far as its newest pod shows."""
        pod = newest(self.pods)
        return pod is not None and templates.matches_template(pod, template)


class _History(NamedTuple):
    """The revisions of a controller, oldest first, and the current one among them, or None if none is current."""

    revisions: list[Revision]
    current: Revision | None


class RevisionFinder:
    """Finds the revisions of the controllers in a dump."""

    def __init__(self, dump: Dump) -> None:
        # The ReplicaSets of each Deployment, except those whose template is missing from the dump.
        self.replica_sets: defaultdict[ApiObject, list[ApiObject]] = defaultdict(list)
        for replica_set, owner in deployments_by_replica_set(dump).items():
            if _has_template(replica_set):
                self.replica_sets[owner].append(replica_set)

    def find(self, controller: ApiObject, pods: list[ApiObject]) -> tuple[list[Revision], Revision]:
        """Return the earlier revisions that are in use, oldest first, and the current one, which may be new.

        A revision is in use if it has pods or wants some. A live controller is one that exists in the cluster, as
        opposed to a manifest. If a manifest is applied over a live controller, `controller.previous` is the live one.
        """
        template = templates.template_pod(controller)
        revisions, current = _before_manifest(controller, template, self._revisions(controller, pods), pods)
        if controller.previous is not None and controller.kind != "Job":  # A Job has no rollouts.
            current = _after_manifest(controller.previous, template, revisions, current)
        if current is None:  # No revision has the template, so a new revision starts without pods.
            current = Revision(digest([controller.full_name, *(revision.name for revision in revisions)]))
        current.template = template
        earlier_in_use = [
            revision for revision in revisions if revision is not current and (revision.pods or revision.size)
        ]
        return earlier_in_use, current

    def _revisions(self, controller: ApiObject, pods: list[ApiObject]) -> list[Revision]:
        """Group the pods by the hash in their labels, add the ReplicaSets, and return the revisions, oldest first."""
        found: dict[str, Revision] = {}
        for pod in pods:
            name = pod.labels.get(TEMPLATE_HASH if controller.kind == "Deployment" else REVISION_HASH, _NO_HASH)
            found.setdefault(name, Revision(name)).pods.append(pod)
        for item in self.replica_sets[controller]:
            if name := _template_hash(item):
                found.setdefault(name, Revision(name)).replica_set = item
        return sorted(found.values(), key=lambda item: item.created_at)


def _template_hash(replica_set: ApiObject) -> str:
    name = replica_set.spec.inside("template", "metadata", "labels").get(TEMPLATE_HASH)
    if not isinstance(name, str):  # YAML may have read it as a number.
        name = templates.template_pod(replica_set).labels.get(TEMPLATE_HASH)
    return name or replica_set.labels.get(TEMPLATE_HASH, "")


@once_per_object
def _has_template(replica_set: ApiObject) -> bool:
    return bool(replica_set.spec.inside("template", "spec").content)


def _before_manifest(
    controller: ApiObject, template: ApiObject, revisions: list[Revision], pods: list[ApiObject]
) -> _History:
    """Find the revision that is current before any manifest replaces the template of the live controller."""
    if controller.previous is None and is_applied(controller, pods):
        # Only a manifest is known, so the newest revision whose pods match its template is current.
        matching = (revision for revision in reversed(revisions) if revision.matches(template))
        return _History(revisions, next(matching, None))
    live = controller.previous or controller
    if controller.kind in ROLLING_KINDS and live.is_live:
        return _History(revisions, _current_of_live(live, revisions))
    if not revisions:
        return _History([], None)
    # Without rollouts or a live status, all pods count as one revision.
    only = Revision(revisions[-1].name, pods)
    return _History([only], only)


def _after_manifest(
    live: ApiObject, template: ApiObject, revisions: list[Revision], live_revision: Revision | None
) -> Revision | None:
    """Return the current revision after `template` is applied over a live controller, or None if it is a new one."""
    live_template = templates.template_pod(live)
    if templates.same_template(template, live_template):
        return live_revision
    if live_revision is not None:
        # The replaced revision keeps the live template, even if the input lacks its ReplicaSet.
        live_revision.template = live_revision.template or live_template
    return _rolled_back(template, live_template, revisions)


def _current_of_live(live: ApiObject, revisions: list[Revision]) -> Revision | None:
    """Return the revision that has the template of a live controller, or None if it has no pods yet."""
    template = templates.template_pod(live)
    used = [revision for revision in revisions if revision.pods or revision.size]

    # The status of a StatefulSet names its current revision. Pods without a hash label are assumed to belong to it.
    if updated := live.status.text("updateRevision"):
        return next((revision for revision in used if revision.name in (updated, _NO_HASH)), None)

    generation = str(live.metadata.inside("annotations").get(DAEMON_GENERATION) or "")
    if (proven := _proven_current(template, generation, used, revisions)) is not None:
        return proven

    # A single revision in use is current even if its pods differ from the template, because webhooks change pods.
    may_have_updated_pods = _may_have_updated_pods(live)
    if len(used) == 1 and may_have_updated_pods:
        return used[0]

    # As a last resort, compare the pods with the template. A revision with a known generation or template is ruled out,
    # because `_proven_current` would have found it.
    if generation:
        return None
    matching = [revision for revision in used if revision.template is None and revision.matches(template)]
    return matching[-1] if matching else None


def _proven_current(
    template: ApiObject, generation: str, used: list[Revision], revisions: list[Revision]
) -> Revision | None:
    """Return the revision whose ReplicaSet has the template, or whose pods have the generation of their DaemonSet.

    The revisions in use, `used`, are tried first. `generation` is "" if the controller has none.
    """
    for revision in (*used, *revisions):
        if revision.template is not None and templates.same_template(revision.template, template):
            has_unlabeled_pods = any(other.name == _NO_HASH for other in used)
            if has_unlabeled_pods and not revision.pods:
                # The ReplicaSet may only seem empty, since pods without a hash label cannot be matched to it. The
                # oldest revision in use is taken to have its pods.
                return used[0]
            return revision
        if generation and any(pod.labels.get("pod-template-generation") == generation for pod in revision.pods):
            return revision
    return None


def _may_have_updated_pods(live: ApiObject) -> bool:
    """Return False if a controller is paused, or if its status counts some pods but no updated ones."""
    if live.spec.flag("paused"):
        return False
    total_field, updated_field = _STATUS_COUNTS.get(live.kind, ("replicas", "updatedReplicas"))
    return not live.status.get(total_field) or bool(live.status.get(updated_field))


def _rolled_back(template: ApiObject, replaced: ApiObject, revisions: list[Revision]) -> Revision | None:
    """Return the earlier revision that an applied template returns to, if there is one."""
    for revision in revisions:
        if revision.template is not None and templates.same_template(revision.template, template):
            return revision
        if revision.template is None and revision.matches(template) and not revision.matches(replaced):
            return revision
    return None


def read_strategy(controller: ApiObject, minor: int) -> Strategy:
    """Return the update strategy of a controller. Raises InputError if the API server would reject it.

    `minor` is the cluster's minor version, or 0 if that is unknown. A StatefulSet then has the maxUnavailable that it
    states, if any.
    """
    if controller.kind not in ROLLING_KINDS:
        return Strategy()
    strategy = Strategy(**strategy_fields(controller))
    if _lacks_max_unavailable(controller, minor):
        strategy = replace(strategy, max_unavailable=None)
    elif controller.kind == "StatefulSet" and minor and strategy.max_unavailable is None:
        strategy = replace(strategy, max_unavailable=1)
    strategy.check(ROLLING_KINDS[controller.kind], str(controller))
    return strategy


def ignores_max_unavailable(controller: ApiObject, minor: int) -> bool:
    """Return whether a controller states a maxUnavailable other than the default, which `read_strategy` drops."""
    return _lacks_max_unavailable(controller, minor) and strategy_fields(controller)["max_unavailable"] not in (None, 1)


def _lacks_max_unavailable(controller: ApiObject, minor: int) -> bool:
    return controller.kind == "StatefulSet" and 0 < minor < _MAX_UNAVAILABLE_SINCE

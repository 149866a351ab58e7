"""Rebuild the state of Kueue's queues from the Workloads of a dump."""

from collections.abc import Sequence
from dataclasses import replace

from k8slab.datasets.kubernetes.admission import Admission
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.pods import PodReader, priority
from k8slab.datasets.kubernetes.requests import integer_amount
from k8slab.datasets.kueue.topology import Requested, workload_request
from k8slab.domain.cluster.resources import PODS
from k8slab.domain.kueue.config import KueueConfig
from k8slab.domain.kueue.flavors import may_ever_fit
from k8slab.domain.kueue.nodes import PodNeeds
from k8slab.domain.kueue.quota import PodSet, Workload
from k8slab.domain.kueue.scheduler import KueueScheduler
from k8slab.domain.kueue.topology import why_invalid
from k8slab.limits import MAX_INT32
from k8slab.operations.kueue.dump_nodes import held_nodes, read_nodes
from k8slab.operations.kueue.workloads import (
    holds_quota,
    is_active,
    job_title,
    local_queue_of,
    pod_counts,
)


class DumpQueues:
    """A scheduler whose workloads come from the objects of a dump.

    titles  : by workload number, the title of its job
    objects : by workload number, its Workload, or the first of its applied controllers
    now_ns  : the latest time in the dump and in the Workloads added so far
    """

    def __init__(self, dump: Dump, config: KueueConfig) -> None:
        self.scheduler = KueueScheduler(config, nodes=read_nodes(dump, config) if config.topologies else None)
        self.titles: list[str] = []
        self.objects: list[ApiObject] = []
        self.now_ns = dump.taken_ns or 0
        # The API server's admission of pods, which applies defaults. It is unrelated to Kueue's admission of Workloads.
        self._admission = Admission(dump.copy())
        self._report = dump.report
        # Whether a flavor names a topology although the dump has none. `pod_set` then ignores topology requests. The
        # reader of the configuration has already reported the missing topology.
        is_named = any(flavor.spec.get("topologyName") for flavor in dump.kueue_objects("ResourceFlavor"))
        self._lacks_topology = is_named and not config.topologies

    def add_workload(self, obj: ApiObject) -> Workload | None:
        """Add a Workload with the quota that it holds. Return None if it holds none and `why_blocked` has a reason."""
        admission = obj.status.inside("admission")
        is_admitted = holds_quota(obj)
        if is_admitted:
            queue = admission.text("clusterQueue") or self.cluster_queue_of(obj)
        else:
            queue = "" if self.why_blocked(obj) else self.cluster_queue_of(obj)
        if queue not in self.scheduler.queues:
            return None
        pod_sets = self._pod_sets_of(obj)
        if reason := why_invalid(pod_sets):
            if not is_admitted:
                self._report.add("kueue-gated", f"{job_title(obj)} ({reason})")
                return None
            # An admitted Workload holds its quota all the same, so only its topology requests are dropped.
            pod_sets = [pod_set._replace(topology=None, group="") for pod_set in pod_sets]
        created_ns = obj.metadata.timestamp_ns("creationTimestamp") or self.now_ns
        level = obj.spec.integer("priority", -MAX_INT32 - 1, MAX_INT32, 0)
        workload = self.submit(obj, job_title(obj), queue, level, created_ns, pod_sets)
        reserved = obj.status.true_condition("QuotaReserved")
        admitted_ns = (reserved and reserved.timestamp_ns("lastTransitionTime")) or created_ns
        self.now_ns = max(self.now_ns, created_ns, admitted_ns)
        if is_admitted:
            nodes = workload.queue.nodes
            placement = held_nodes(obj, workload, self.scheduler.config, nodes) if nodes else None
            self.scheduler.admit(workload, _held_usage(workload, admission), {}, admitted_ns, placement)
        return workload

    def _pod_sets_of(self, obj: ApiObject) -> list[PodSet]:
        """Return the pod sets of a Workload. Each pod template is read as a pod with the Workload's metadata."""
        counts = pod_counts(obj)
        pod_sets = []
        for fields in obj.spec.items("podSets"):
            name = fields.text("name") or "main"
            content = {"metadata": obj.metadata.content, "spec": fields.inside("template", "spec").content}
            pod = replace(obj, kind="Pod", content=content)
            pod_sets.append(self.pod_set(name, counts[name], pod, workload_request(fields)))
        return pod_sets

    def submit(
        self, obj: ApiObject, title: str, queue: str, level: int, created_ns: int, pod_sets: Sequence[PodSet]
    ) -> Workload:
        """Add a pending workload with the priority `level` to a ClusterQueue."""
        workload = Workload(len(self.titles), self.scheduler.queues[queue], level, created_ns, tuple(pod_sets))
        self.titles.append(title)
        self.objects.append(obj)
        self.scheduler.submit(workload, created_ns)
        return workload

    def cluster_queue_of(self, obj: ApiObject) -> str:
        """Return the ClusterQueue to which the LocalQueue of a Workload points, or "" if the LocalQueue is missing."""
        local_queue = self.scheduler.config.local_queues.get(local_queue_of(obj))
        return local_queue.cluster_queue if local_queue else ""

    def why_blocked(self, obj: ApiObject) -> str:
        """Return why Kueue does not consider a Workload for admission, or ""."""
        if not is_active(obj):
            return f"{obj.title} is deactivated"
        local_queue = self.scheduler.config.local_queues.get(local_queue_of(obj))
        return local_queue.blocked if local_queue else f"LocalQueue {local_queue_of(obj)} does not exist"

    def can_be_admitted(self, obj: ApiObject) -> bool:
        """Add a pending Workload, and return whether it could be admitted once other workloads have finished."""
        workload = self.add_workload(obj)
        return workload is not None and may_ever_fit(workload.queue, workload.pod_sets)

    def pod_set(self, name: str, count: int, pod: ApiObject, requested: Requested) -> PodSet:
        """Return the pod set of equal pods, with the defaults of their namespace."""
        config = self.scheduler.config
        parsed = PodReader().read(self._admitted(pod))
        totals = []
        for resource, amount in sorted(parsed.request.items()):
            if amount and resource != PODS and not resource.startswith(config.excluded_prefixes):
                totals.append((resource, amount * count))
        pod_set = PodSet(name, count, tuple(totals), config.unsuitable_flavors(parsed.tolerations, parsed.spec))
        if self._lacks_topology:
            return pod_set
        if config.topologies:
            amounts = tuple(sorted(parsed.request.items()))
            needs = PodNeeds(amounts, parsed.tolerations, parsed.spec.node_selector, parsed.spec.node_required)
            pod_set = pod_set._replace(needs=needs)
        return pod_set._replace(topology=requested.topology, group=requested.group)

    def pod_priority(self, pod: ApiObject) -> int:
        """Return the priority that the API server gives to a pod."""
        return priority(self._admitted(pod))

    def _admitted(self, pod: ApiObject) -> ApiObject:
        return next(self._admission.admit([pod]), pod)


def _held_usage(workload: Workload, admission: Fields) -> dict[int, int]:
    """Return the quota that an admitted Workload holds, without the quota of its reclaimable pods.

    The keys are slots: the numbers by which the ClusterQueue identifies each pair of flavor and resource.
    """
    usage: dict[int, int] = {}
    for assigned, pod_set in zip(admission.items("podSetAssignments"), workload.pod_sets, strict=False):
        admitted_pods = assigned.integer("count", 0, MAX_INT32, pod_set.size)
        remaining_pods = min(admitted_pods, pod_set.size)
        # Start from the requests. The usage that the admission records overrides them, scaled to the remaining pods.
        amounts = {**dict(pod_set.requests), PODS: pod_set.size}
        for resource, value in assigned.quantities("resourceUsage").items():
            total = integer_amount(admission.owner, resource, value)
            amounts[resource] = total * remaining_pods // max(admitted_pods, 1)
        for resource, flavor in (assigned.pairs("flavors") or {}).items():
            slot = workload.queue.slots.get((flavor, resource))
            if slot is not None:
                usage[slot] = usage.get(slot, 0) + amounts.get(resource, 0)
    return usage

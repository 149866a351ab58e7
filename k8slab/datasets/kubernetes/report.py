"""Count what the input pipeline skips, changes or does not model, and word it as notices."""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import Final

from k8slab.domain.notices import Notice
from k8slab.units import counted

# Notice code -> (what is counted, message). {0} is the count with its noun, {1} the details.
_MESSAGES: Final = {
    "forbidden-kind": ("kind", "The snapshot lacks {0} that RBAC did not allow it to list: {1}."),
    "insights-archive": (
        "node", "An OpenShift Insights archive has only selected pods, such as those of degraded operators, and no "
        "Deployments. Its {0} may run many more pods, so a result can be too optimistic. For all pods, use "
        "`k8slab snapshot`."
    ),
    "forbidden-config-map": (
        "ConfigMap", "RBAC did not allow the snapshot to get {0} of cluster-autoscaler or the descheduler: {1}."
    ),
    "placed-again": ("running pod", "No pods are pending, so placing {0} again."),
    "immovable": ("running pod", "Kept {0} in place: {1}."),
    "unknown-field": ("unknown field", "Ignored {0}: {1}."),
    "unknown-kind": ("object", "Skipped {0} whose kind is not modeled and creates no pods here: {1}."),
    "idle-cron-job": ("CronJob", "Schedules are not modeled, so no run starts for {0}: {1}."),
    "kueue-object": ("Kueue object", "The {0} in the input affect only Kueue's decisions on applied changes: {1}."),
    "kueue-incomplete": (
        "", "Kueue's admission cannot be evaluated, because the dump lacks {1}. `k8slab snapshot` saves these objects."
    ),
    "kueue-no-topology": (
        "flavor", "Did not simulate topology-aware scheduling, because the input lacks the Topology of {0}: {1}."
    ),
    "kueue-cycle": ("", "Kueue would preempt and admit workloads of the ClusterQueues {1} in an endless cycle."),
    "kueue-gated": ("workload", "Kueue could hold back the pods of {0}, which is not simulated: {1}."),
    "kueue-change": ("change", "Did not simulate the effect of {0} to Kueue's objects: {1}."),
    "kueue-victim": (
        "workload", "Kueue evicts {0} whose pods cannot all be found in the dump, so those keep their nodes here: {1}."
    ),
    "kueue-refused": ("object", "Kueue would refuse {0}: {1}."),
    "kueue-inactive": ("queue", "Kueue admits nothing from {0}: {1}."),
    "kueue-limited": ("", "Kueue keeps the admitted workloads running, but new ones wait in {1}."),
    "kueue-other": ("object", "Ignored {0} that Kueue's quotas and queues do not include: {1}."),
    "kueue-defaults": (
        "", "The input has no Kueue Configuration, so its defaults apply. Judging by the status of the ClusterQueues, "
        "fair sharing is {1}."
    ),
    "unused-weight": (
        "fair sharing weight", "Ignored {0}, because no Kueue Configuration in the input turns fair sharing on: {1}."
    ),
    "assumed-selected": (
        "LocalQueue", "Assumed that the namespaceSelector selects the namespace of {0}, which is not in the input: {1}."
    ),
    "unmodeled-field": ("field", "Ignored {0} whose effect is not modeled: {1}."),
    "unexpanded": ("custom workload", "Created no pods for {0}: {1}."),
    "expanded": (
        "custom workload", "Created all pods of {0} at once, without gang scheduling or an operator's init containers: "
        "{1}."
    ),
    "argo-update": ("Argo Rollout", "Updated {0} like a Deployment, with every step promoted at once: {1}."),
    "admission-kind": ("object", "Skipped {0} that can change or reject new pods: {1}."),
    "refused-manifest": ("manifest", "The API server would refuse {0}: {1}."),
    "critical-priority": (
        "workload", "GKE rejects the pods of {0}, because no ResourceQuota in their namespace has the scope of their "
        "priority class: {1}. Add one like kube-system/gcp-critical-pods."
    ),
    "unknown-quota": ("quota", "The dump does not show whether the change meets {0}: {1}."),
    "tiny-limit": ("limit", "No container can run within {0}: {1}. The unit m is milli; did you mean Mi?"),
    "tiny-request": (
        "request", "The scheduler reserves almost nothing for {0}: {1}. The unit m is milli; did you mean Mi?"
    ),
    "refused-pod": ("workload", "The API server would refuse the new pods of {0}: {1}."),
    "server-unchecked": ("object", "The API server's dry run did not decide on {0}: {1}."),
    "server-deferred": (
        "object", "The API server can fully validate {0} only after other parts of the change are applied: {1}."
    ),
    "server-validated": ("dry run", "The API server accepted {0}, and stored nothing: {1}."),
    "other-cluster": ("", "The dump is not of the cluster at {1}: its namespace kube-system has another uid."),
    "stale-template": (
        "workload", "The dump and the API server have different templates for {0}: {1}. Take a new snapshot."
    ),
    "stale-dump": (
        "workload", "The API server already has {0} as in the manifests, but the dump does not: {1}. Take a new "
        "snapshot."
    ),
    "unchanged-object": ("applied object", "Found no change in {0}: {1}."),
    "assumed-namespace": (
        "namespace", "Applied the manifests without a namespace to {1}, which has workloads of their names. Use "
        "--namespace to choose another."
    ),
    "reset-replicas": (
        "controller", "kubectl apply resets {0} to 1 replica, because the manifest no longer sets replicas: {1}."
    ),
    "removed-field": (
        "field", "Removed {0} that the manifests omit: {1}. The dump does not record the last applied manifests. If "
        "those lacked a field too, kubectl apply keeps it."
    ),
    "cron-job": ("CronJob", "Evaluated one run of {0}, all at the same time: {1}."),
    "absent-reference": ("workload", "Neither the dump nor the policy has the class or scheduler of {0}: {1}."),
    "new-namespace": ("workload", "Assumed that the namespace of {0} is created, without quotas or defaults: {1}."),
    "unsimulated-change": ("applied object", "The effect of {0} is not evaluated: {1}."),
    "component-settings": ("ConfigMap", "Skipped {0} with the settings of a component that acts on pods: {1}."),
    "other-queue": (
        "workload", "A queue or a scheduler that is not simulated decides whether and where the pods of {0} run: {1}."
    ),
    "webhook-setting": ("workload", "Admission changes the pods of {0} in a way that no running pod shows: {1}."),
    "other-replacement": ("workload", "The new pods of {0} may not run where their present pods would fit: {1}."),
    "preset-field": ("workload", "Admission rejects the pods of {0} for a field that only it may compute: {1}."),
    "terminating-namespace": ("workload", "A terminating namespace rejects the new pods of {0}: {1}."),
    "absent-group": ("workload", "The dump lacks the pod group of {0}, which can hold back their new pods: {1}."),
    "pod-security": (
        "workload", "Unless they are exempt, Pod Security admission rejects the new pods of {0}: {1}."
    ),
    "security-context": (
        "workload", "The dump lacks the security contexts of {0}, so Pod Security admission is assumed to accept the "
        "new pods: {1}. Take a new snapshot."
    ),
    "resized": (
        "workload", "Something changes the requests of the pods of {0}, so new pods differ from the template: {1}."
    ),
    "resized-replacement": ("workload", "The new pods of {0} get other requests than their template has: {1}."),
    "vertical-autoscaler": (
        "VerticalPodAutoscaler", "Only what-if questions and simulations give new pods the recommendations of {0}, "
        "unless the mode is Off, and no pod is evicted to resize it: {1}."
    ),
    "other-scheduler": ("pod", "Skipped {0} of other schedulers: {1}."),
    "rejected": ("pod", "Skipped {0} that the API server would reject: {1}."),
    "gated": ("pod", "Skipped {0} with scheduling gates: {1}."),
    "outside-workload": (
        "pending pod", "Skipped {0} of the cluster input: {1}. To include them, give that input as a workload too."
    ),
    "missing-node": ("pod", "Skipped {0} bound to nodes that are not in the cluster: {1}."),
    "workload-node": ("node", "Skipped {0} found only in the workload input: {1}. Nodes come from the cluster input."),
    "node-name": ("new pod", "Bound {0} by spec.nodeName, without scheduling: {1}."),
    "inactive": ("controller", "Created no pods for {0}: {1}."),
    "replaced": ("object", "Used the later definition, or the manifest, of {0} defined more than once: {1}."),
    "unchanged": ("existing pod", "Kept {0} that the manifests do not change: {1}."),
    "rolled-out": ("existing pod", "Removed {0} whose spec has changed, as after a completed rollout: {1}."),
    "not-rolled-out": ("existing pod", "Kept {0} despite a different template: {1}."),
    "scaled-down": ("existing pod", "Removed {0} beyond the new replica count: {1}."),
    "missing-replicas": ("pod", "Created {0} that live controllers lack in the input: {1}."),
    "autoscaled": ("controller", "Set the replicas of {0} to the nearest HorizontalPodAutoscaler bound: {1}."),
    "helm-hook": ("Helm hook", "Included {0}: {1}. Use `helm template --no-hooks` to leave hooks out."),
    "missing-class": ("pod", "Ignored a class that is not in the input for {0}: {1}."),
    "missing-pod-group": ("pod", "The PodGroup of {0} is not in the input, so they form no gang: {1}."),
    "pod-group-field": ("pod", "Ignored fields of the PodGroups of {0}: {1}."),
    "missing-label": ("pod", "No node has a label that the nodeSelector of {0} requires: {1}."),
    "gpu-name": ("pod", "The nodes and {0} use different resource names for GPUs: {1}. Rename the table column."),
    "volumes": (
        "pod", "The input lacks objects that the volumes of {0} need: {1}. If the cluster has them, add the output "
        "of `kubectl get pv,pvc,storageclasses,csidrivers,csinodes,csistoragecapacities,volumeattachments -A -o json`."
    ),
    "resource-claims": (
        "pod", "The input lacks objects that the resource claims of {0} need: {1}. If the cluster has them, add the "
        "output of `kubectl get deviceclasses,resourceslices,resourceclaims,resourceclaimtemplates -A -o json`."
    ),
    "device-eviction": (
        "running pod", "Kubernetes evicts {0} for a NoExecute taint on a device, which is not modeled: {1}."
    ),
    "partition-constraint": (
        "pod", "kube-scheduler can miss an allocation that k8slab finds for {0} with a constraint on partitionable "
        "devices: {1}."
    ),
    "attach-limits": ("pod", "The input has no CSINodes, so attach limits are ignored for {0} with volumes of {1}."),
    "numeric-toleration": ("pod", "Tolerations with the operators Lt and Gt are not modeled, which affects {0}: {1}."),
    "quota": ("new pod", "ResourceQuotas are not enforced for {0} in these namespaces: {1}."),
    "no-controller": (
        "pod", "The controllers of {0} are not in the input or not simulated: {1}. Such a pod is scheduled again "
        "after an eviction, but nothing scales it or adds it to the nodes that an autoscaler launches."
    ),
    "injected": (
        "workload", "Assumed that a webhook injects the same sidecars into the new pods of {0} as into the existing "
        "ones: {1}."
    ),
    "untainted-node": (
        "node", "Pods can be scheduled on {0} whose Ready condition is not True, because the taint for that is "
        "missing: {1}. Such pods may not start."
    ),
    "not-ready": ("pod", "Assumed that {0} will stay not ready: {1}."),
    "not-ready-yet": ("pod", "Assumed that {0} will be ready after starting, or when the node recovers: {1}."),
    "dump-time": (
        "timer", "The dump does not say when it was taken, so {0} for evictions, startups or terminations may be off "
        "by up to {1}. A dump from `k8slab snapshot` has the time."
    ),
    "no-target": ("HorizontalPodAutoscaler", "Skipped {0} whose target is not a simulated workload: {1}."),
    "steady-metric": ("autoscaler metric", "Assumed that {0} without a current value will start on target: {1}."),
    "container-metric": ("ContainerResource metric", "Applied {0} to the whole pod: {1}."),
    "node-pool-setting": ("NodePool setting", "Ignored {0} that no known instance type or resource models: {1}."),
    "estimated-price": (
        "catalog", "No catalog is given, so NodePools launch these types, at estimated prices: {1}. Each is also "
        "taken to be available as spot capacity, at about a third of the price."
    ),
    "assumed-node": ("catalog", "For the instance types of which the dump has no node, it is assumed that {1}."),
    "no-instance-type": (
        "NodePool", "Skipped {0} whose requirements no known instance type meets: {1}. Give a catalog with such types."
    ),
    "node-age": (
        "node", "The dump does not say when it was taken, so the ages of {0}, which expireAfter limits, count only "
        "until the creation of the newest. A dump from `k8slab snapshot` or with node conditions has the time."
    ),
    "descheduler": (
        "DeschedulerPolicy file", "Only simulations, and what-if questions that apply it, run the descheduler of {1}."
    ),
    "descheduler-setting": ("part", "Left out {0} of the descheduler's policy that cannot be simulated: {1}."),
    "descheduler-ignored": ("field", "The descheduler ignores {0} of its policy, and so does the simulation: {1}."),
    "descheduler-time": (
        "", "The dump does not say when it was taken, so the descheduler counts ages from its latest timestamp."
    ),
    "drifted-node": ("node", "Karpenter replaces {0} that drifted from their NodePool, as its budgets allow: {1}."),
    "no-node-claim": (
        "node", "The dump has no initialized NodeClaim for {0}, so consolidateAfter counts from the start of the "
        "simulation: {1}. `k8slab snapshot` saves NodeClaims."
    ),
    "booting-claim": ("NodeClaim", "Left out {0} whose node has not joined: {1}. Karpenter launches nodes anew."),
    "karpenter-version": (
        "", "Karpenter {1} follows the rules of 1.14 here. Up to 1.13, consolidation starts with the nodes that are "
        "least costly to disrupt, whatever their price, and moves pods to nodes whose consolidateAfter has not passed."
    ),
    "autoscaler-group": (
        "node group", "The dump's cluster-autoscaler runs with {0}: {1}. Its timers and backoffs start anew."
    ),
    "autoscaler-off": ("", "The dump's cluster-autoscaler does not run, because {1}."),
    "autoscaler-input": ("invalid input", "Ignored {0} of cluster-autoscaler: {1}."),
    "autoscaler-version": (
        "", "cluster-autoscaler {1} follows the rules of 1.36 here, with its own default expander and no time limit "
        "on kube-system pods that block their node."
    ),
    "second-autoscaler": ("further cluster-autoscaler", "Ignored {0}: {1}."),
    "default-flags": ("", "Assumed the default flags for cluster-autoscaler, because the dump has {1}."),
    "no-priorities": ("", "The priority expander prefers no group, because the dump lacks the ConfigMap {1}."),
    "assumed-sizes": (
        "node group", "Assumed that {0} may have 1 to 1,000 nodes, because neither a status ConfigMap nor --nodes "
        "lists any: {1}."
    ),
    "guessed-group": ("node group", "Matched {0} with nodes only by their number, since no label names them: {1}."),
    "group-without-nodes": (
        "node group", "Skipped {0} without a known node to copy: {1}. To use them, pass a ClusterAutoscaler with all "
        "groups."
    ),
    "group-size": ("node group", "Widened the size limits of {0} to the present number of nodes: {1}."),
    "mixed-group": ("node group", "Assumed the most common instance type and zone for all new nodes of {0}: {1}."),
    "group-price": (
        "node group", "Estimated the price, and assumed a boot time of 60 s, for {0} whose instance type is in no "
        "catalog: {1}."
    ),
    "booting-node": ("node", "Left out {0} that cluster-autoscaler has requested but that have not joined: {1}."),
    "static-node": ("worker node", "Found no group of cluster-autoscaler for {0}, which it never removes: {1}."),
    "unmanaged-node": (
        "node",
        "Karpenter does not manage {0} whose NodePool or instance type is unknown, and its costs leave them out: {1}. "
        "A spot node needs a spot price in the catalog.",
    ),
    "group-spot-price": (
        "node group", "Counted {0} at the on-demand price, because the catalog has none for the capacity type: {1}."
    ),
    "scheduler-alias": (
        "pod", "Treated {0} of {1} as the default scheduler's. Such a profile can prefer other nodes than the policy."
    ),
    "damaged-file": ("damaged file", "Skipped {0} in which no scheduling object was found: {1}."),
    "kustomization": ("kustomization", "Did not apply {0}: {1}. Use the output of `kubectl kustomize` instead."),
    "finished": ("finished or deleted pod", "Skipped {0}."),
    "unused-kind": ("object", "Skipped {0} that placement does not use: {1}."),
    "other-document": ("document", "Skipped {0} without a Kubernetes kind: {1}."),
    "other-file": ("file", "Skipped {0} other than JSON or YAML: {1}."),
}  # fmt: skip
CODES: Final = frozenset(_MESSAGES)
_MAX_DETAILS: Final = 5
# Users must see each of these names, so the lists are cut much later.
_MAX_DETAILS_BY_CODE: Final = dict.fromkeys(
    (
        "forbidden-kind",
        "autoscaler-input",
        "unknown-field",
        "unknown-kind",
        "unmodeled-field",
        "unexpanded",
        "refused-manifest",
        "refused-pod",
        "server-unchecked",
        "unsimulated-change",
        "other-queue",
        "other-scheduler",
        "immovable",
    ),
    40,
)


class Report:
    """Counts by notice code and detail."""

    def __init__(self) -> None:
        self._counts: defaultdict[str, Counter[str]] = defaultdict(Counter)

    def add(self, code: str, detail: str = "", count: int = 1) -> None:
        """Record `count` occurrences. `detail` names the object or the reason."""
        assert code in _MESSAGES, code
        if count:
            self._counts[code][detail] += count

    def since(self, earlier: Report) -> Report:
        """Return the occurrences that an earlier report lacks."""
        added = Report()
        for code, counts in self._counts.items():
            if new := counts - earlier._counts.get(code, Counter()):
                added._counts[code] = new
        return added

    def notices(self) -> tuple[Notice, ...]:
        """Return one notice per code, the most important first."""
        return tuple(_notice(code, self._counts[code]) for code in _MESSAGES if code in self._counts)


def _notice(code: str, counts: Counter[str]) -> Notice:
    noun, message = _MESSAGES[code]
    with_counts = 1 < len(counts) < counts.total()
    shown = counts.most_common(_MAX_DETAILS_BY_CODE.get(code, _MAX_DETAILS))
    details = ", ".join(f"{detail} ({count:,})" if with_counts else detail for detail, count in shown)
    if len(shown) < len(counts):
        details += f" and {len(counts) - len(shown):,} more"
    return Notice(code, message.format(counted(counts.total(), noun), details), counts.total())

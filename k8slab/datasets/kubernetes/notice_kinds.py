"""One row for each notice about Kubernetes objects: its message, and its effect on a what-if verdict."""

from enum import Enum, auto
from typing import Final, NamedTuple


class Effect(Enum):
    """What a notice means for the answer to a what-if question."""

    NOT_EVALUATED = auto()
    """If the change causes the notice, the answer is not ok."""
    REFUSAL = auto()
    """If the change causes the notice, the change is known to fail, and the answer is unsafe."""
    INCOMPLETE_DUMP = auto()
    """The answer repeats the notice as a caveat. If the change causes the notice, the answer is not ok."""
    CAVEAT = auto()
    """The answer can be ok, and repeats the notice."""
    ASSUMPTION = auto()
    """The answer can be ok, but the assumption could change the verdict."""
    ROUTINE = auto()
    """The notice says what was done with input that is fully understood, so it cannot change the verdict."""
    IN_ANSWER = auto()
    """The notice only repeats the question or the rows of the answer."""
    NOTE = auto()
    """The notice says what was done with the applied objects, and the answer repeats it after the findings."""


class NoticeKind(NamedTuple):
    """How notices of one code are worded and judged.

    noun        : what the notice counts
    message     : the text, in which {0} is the count with its noun, and {1} the list of details
    effect      : the meaning for a verdict. By default, a new notice rules out an ok answer
    max_details : the number of details after which the list is cut
    """

    noun: str
    message: str
    effect: Effect = Effect.NOT_EVALUATED
    max_details: int = 5


# Users must see each name in some notices, so these lists are cut much later.
_ALL_NAMES: Final = 40

# The most important notices come first.
NOTICE_KINDS: Final = {
    "forbidden-kind": NoticeKind(
        "kind", "The dump lacks {0} that RBAC did not allow `k8slab snapshot` to list: {1}.", max_details=_ALL_NAMES
    ),
    "insights-archive": NoticeKind(
        "node",
        "An OpenShift Insights archive has only selected pods, such as those of degraded operators, and no "
        "Deployments. The archive's {0} may run many more pods, so a result can be too optimistic. For all pods, use "
        "`k8slab snapshot`.",
        Effect.INCOMPLETE_DUMP,
    ),
    "forbidden-config-map": NoticeKind(
        "ConfigMap", "RBAC did not allow `k8slab snapshot` to get {0} of cluster-autoscaler or the descheduler: {1}."
    ),
    "placed-again": NoticeKind("running pod", "No pods are pending, so placing {0} again."),
    "immovable": NoticeKind("running pod", "Kept {0} in place: {1}.", max_details=_ALL_NAMES),
    "unknown-field": NoticeKind("unknown field", "Ignored {0}: {1}.", max_details=_ALL_NAMES),
    "unknown-kind": NoticeKind(
        "object", "Skipped {0} whose kind is not modeled and creates no pods here: {1}.", max_details=_ALL_NAMES
    ),
    "keda": NoticeKind(
        "workload",
        "KEDA may give {0} other replicas, because a part of its scaling is not modeled: {1}.",
        max_details=_ALL_NAMES,
    ),
    "idle-cron-job": NoticeKind("CronJob", "Schedules are not modeled, so no run starts for {0}: {1}.", Effect.ROUTINE),
    "kueue-object": NoticeKind(
        "Kueue object", "The {0} in the input affect only Kueue's decisions on applied changes: {1}.", Effect.IN_ANSWER
    ),
    "kueue-incomplete": NoticeKind(
        "", "Kueue's admission cannot be evaluated, because the dump lacks {1}. `k8slab snapshot` saves these objects."
    ),
    "kueue-no-topology": NoticeKind(
        "flavor", "Did not simulate topology-aware scheduling, because the input lacks the Topology of {0}: {1}."
    ),
    "kueue-cycle": NoticeKind(
        "", "Kueue would preempt and admit workloads of the ClusterQueues {1} in an endless cycle."
    ),
    "kueue-gated": NoticeKind("workload", "Kueue could hold back the pods of {0}, which is not simulated: {1}."),
    "kueue-change": NoticeKind("change", "Did not simulate the effect of {0} to Kueue's objects: {1}."),
    "kueue-victim": NoticeKind(
        "workload", "Kueue evicts {0} whose pods cannot all be found in the dump, so those keep their nodes here: {1}."
    ),
    "kueue-refused": NoticeKind("object", "Kueue would refuse {0}: {1}.", Effect.REFUSAL),
    "kueue-inactive": NoticeKind("queue", "Kueue admits nothing from {0}: {1}.", Effect.ASSUMPTION),
    "kueue-limited": NoticeKind(
        "", "Kueue keeps the admitted workloads running, but new ones wait in {1}.", Effect.ASSUMPTION
    ),
    # The reader of the dump reports each of these objects that matters for a change.
    "kueue-other": NoticeKind(
        "object", "Ignored {0} that Kueue's quotas and queues do not include: {1}.", Effect.ROUTINE
    ),
    "kueue-defaults": NoticeKind(
        "",
        "The input has no Kueue Configuration, so its defaults apply. Judging by the status of the ClusterQueues, "
        "fair sharing is {1}.",
        Effect.ASSUMPTION,
    ),
    "unused-weight": NoticeKind(
        "fair sharing weight",
        "Ignored {0}, because no Kueue Configuration in the input turns fair sharing on: {1}.",
        Effect.ASSUMPTION,
    ),
    "assumed-selected": NoticeKind(
        "LocalQueue", "Assumed that the namespaceSelector selects the namespace of {0}, which is not in the input: {1}."
    ),
    "unmodeled-field": NoticeKind("field", "Ignored {0} whose effect is not modeled: {1}.", max_details=_ALL_NAMES),
    "max-unavailable": NoticeKind(
        "StatefulSet",
        "Ignored the maxUnavailable of {0}: {1}. Before Kubernetes 1.37, it needs the feature gate "
        "MaxUnavailableStatefulSet.",
    ),
    "unexpanded": NoticeKind("custom workload", "Created no pods for {0}: {1}.", max_details=_ALL_NAMES),
    "expanded": NoticeKind(
        "custom workload",
        "Created all pods of {0} at once, without gang scheduling or an operator's init containers: {1}.",
        Effect.ASSUMPTION,
    ),
    "argo-update": NoticeKind(
        "Argo Rollout", "Updated {0} like a Deployment, with every step promoted at once: {1}.", Effect.ASSUMPTION
    ),
    "admission-kind": NoticeKind("object", "Skipped {0} that can change or reject new pods: {1}."),
    "refused-manifest": NoticeKind(
        "manifest", "The API server would refuse {0}: {1}.", Effect.REFUSAL, max_details=_ALL_NAMES
    ),
    "critical-priority": NoticeKind(
        "workload",
        "GKE rejects the pods of {0}, because no ResourceQuota in their namespace has the scope of their priority "
        "class: {1}. Add one like kube-system/gcp-critical-pods.",
        Effect.REFUSAL,
    ),
    "unknown-quota": NoticeKind("quota", "The dump does not show whether the change meets {0}: {1}."),
    "empty-node": NoticeKind("node", "Read the missing status.allocatable of {0} as 0: {1}.", Effect.CAVEAT),
    "tiny-limit": NoticeKind(
        "limit", "No container can run within {0}: {1}. The unit m is milli; did you mean Mi?", Effect.REFUSAL
    ),
    "tiny-request": NoticeKind(
        "request",
        "The scheduler reserves almost nothing for {0}: {1}. Did you mean the unit Mi or Gi?",
        Effect.ASSUMPTION,
    ),
    "refused-pod": NoticeKind(
        "workload", "The API server would refuse the new pods of {0}: {1}.", Effect.REFUSAL, max_details=_ALL_NAMES
    ),
    "server-unchecked": NoticeKind(
        "object", "The API server's dry run did not decide on {0}: {1}.", max_details=_ALL_NAMES
    ),
    "server-deferred": NoticeKind(
        "object",
        "The API server can fully validate {0} only after other parts of the change are applied: {1}.",
        Effect.CAVEAT,
    ),
    "server-validated": NoticeKind("dry run", "The API server accepted {0}, and stored nothing: {1}.", Effect.NOTE),
    "other-cluster": NoticeKind(
        "", "The dump is not of the cluster at {1}: its namespace kube-system has another uid."
    ),
    "stale-template": NoticeKind(
        "workload", "The dump and the API server have different templates for {0}: {1}. Take a new snapshot."
    ),
    "stale-dump": NoticeKind(
        "workload",
        "The API server already has {0} as in the manifests, but the dump does not: {1}. Take a new snapshot.",
        Effect.CAVEAT,
    ),
    "unchanged-object": NoticeKind("applied object", "Found no change in {0}: {1}.", Effect.NOTE),
    "assumed-namespace": NoticeKind(
        "namespace",
        "Applied the manifests without a namespace to {1}, which has workloads of their names. Use --namespace to "
        "choose another.",
        Effect.ASSUMPTION,
    ),
    "reset-replicas": NoticeKind(
        "controller",
        "kubectl apply resets {0} to 1 replica, because the manifest no longer sets replicas: {1}.",
        Effect.ASSUMPTION,
    ),
    "removed-field": NoticeKind(
        "field",
        "Removed {0} that the manifests omit: {1}. The dump does not record the last applied manifests. If those "
        "lacked a field too, kubectl apply keeps it.",
        Effect.ASSUMPTION,
    ),
    "cron-job": NoticeKind("CronJob", "Evaluated one run of {0}, all at the same time: {1}.", Effect.ROUTINE),
    "absent-reference": NoticeKind(
        "workload", "Neither the dump nor the policy has the class or scheduler of {0}: {1}."
    ),
    "new-namespace": NoticeKind(
        "workload", "Assumed that the namespace of {0} is created, without quotas or defaults: {1}.", Effect.ASSUMPTION
    ),
    "unsimulated-change": NoticeKind(
        "applied object", "The effect of {0} is not evaluated: {1}.", max_details=_ALL_NAMES
    ),
    "component-settings": NoticeKind(
        "ConfigMap", "Skipped {0} with the settings of a component that acts on pods: {1}."
    ),
    "other-queue": NoticeKind(
        "workload",
        "A queue or a scheduler that is not simulated decides whether and where the pods of {0} run: {1}.",
        max_details=_ALL_NAMES,
    ),
    "webhook-setting": NoticeKind(
        "workload", "Admission changes the pods of {0} in a way that no running pod shows: {1}."
    ),
    "other-replacement": NoticeKind(
        "workload", "The new pods of {0} may not run where their present pods would fit: {1}."
    ),
    "preset-field": NoticeKind(
        "workload", "Admission rejects the pods of {0} for a field that only it may compute: {1}.", Effect.REFUSAL
    ),
    "terminating-namespace": NoticeKind(
        "workload", "A terminating namespace rejects the new pods of {0}: {1}.", Effect.REFUSAL
    ),
    "absent-group": NoticeKind(
        "workload", "The dump lacks the pod group of {0}, which can hold back their new pods: {1}."
    ),
    "pod-security": NoticeKind(
        "workload", "Unless they are exempt, Pod Security admission rejects the new pods of {0}: {1}.", Effect.REFUSAL
    ),
    "security-context": NoticeKind(
        "workload",
        "The dump lacks the security contexts of {0}, so Pod Security admission is assumed to accept the new pods: "
        "{1}. Take a new snapshot.",
        Effect.CAVEAT,
    ),
    "resized": NoticeKind(
        "workload",
        "Something changes the requests of the pods of {0}, so new pods differ from the template: {1}.",
        Effect.ROUTINE,
    ),
    "resized-replacement": NoticeKind(
        "workload", "The new pods of {0} get other requests than their template has: {1}.", Effect.CAVEAT
    ),
    "vertical-autoscaler": NoticeKind(
        "VerticalPodAutoscaler",
        "Only what-if questions and simulations give new pods the recommendations of {0}, unless the mode is Off, and "
        "no pod is evicted to resize it: {1}.",
        Effect.ROUTINE,
    ),
    "other-scheduler": NoticeKind("pod", "Skipped {0} of other schedulers: {1}.", max_details=_ALL_NAMES),
    "rejected": NoticeKind("pod", "Skipped {0} that the API server would reject: {1}.", Effect.IN_ANSWER),
    "gated": NoticeKind("pod", "Skipped {0} with scheduling gates: {1}."),
    "outside-workload": NoticeKind(
        "pending pod", "Skipped {0} of the cluster input: {1}. To include them, give that input as a workload too."
    ),
    "missing-node": NoticeKind("pod", "Skipped {0} bound to nodes that are not in the cluster: {1}."),
    "workload-node": NoticeKind(
        "node", "Skipped {0} found only in the workload input: {1}. Nodes come from the cluster input."
    ),
    "node-name": NoticeKind("new pod", "Bound {0} by spec.nodeName, without scheduling: {1}."),
    "inactive": NoticeKind("controller", "Created no pods for {0}: {1}.", Effect.ROUTINE),
    "replaced": NoticeKind(
        "object", "Used the later definition, or the manifest, of {0} defined more than once: {1}.", Effect.IN_ANSWER
    ),
    "unchanged": NoticeKind("existing pod", "Kept {0} that the manifests do not change: {1}.", Effect.IN_ANSWER),
    "rolled-out": NoticeKind("existing pod", "Removed {0} whose spec has changed, as after a completed rollout: {1}."),
    "not-rolled-out": NoticeKind("existing pod", "Kept {0} despite a different template: {1}.", Effect.ASSUMPTION),
    "scaled-down": NoticeKind("existing pod", "Removed {0} beyond the new replica count: {1}.", Effect.IN_ANSWER),
    "missing-replicas": NoticeKind(
        "pod", "Created {0} that live controllers lack in the input: {1}.", Effect.ASSUMPTION
    ),
    "autoscaled": NoticeKind(
        "controller", "Set the replicas of {0} as their HorizontalPodAutoscaler would: {1}.", Effect.ROUTINE
    ),
    "helm-hook": NoticeKind(
        "Helm hook", "Included {0}: {1}. Use `helm template --no-hooks` to leave hooks out.", Effect.ROUTINE
    ),
    # `check_new_pods` decides whether a class that the dump lacks matters for a change.
    "missing-class": NoticeKind("pod", "Ignored a class that is not in the input for {0}: {1}.", Effect.ASSUMPTION),
    "missing-pod-group": NoticeKind("pod", "The PodGroup of {0} is not in the input, so they form no gang: {1}."),
    "pod-group-field": NoticeKind("pod", "Ignored fields of the PodGroups of {0}: {1}."),
    "missing-label": NoticeKind(
        "pod", "No node has a label that the nodeSelector of {0} requires: {1}.", Effect.ASSUMPTION
    ),
    "missing-affinity-label": NoticeKind("pod", "No node has a label that the node affinity of {0} requires: {1}."),
    "gpu-name": NoticeKind(
        "pod", "The nodes and {0} use different resource names for GPUs: {1}. Rename the table column."
    ),
    "volumes": NoticeKind(
        "pod",
        "The input lacks objects that the volumes of {0} need: {1}. If the cluster has them, add the output of "
        "`kubectl get pv,pvc,storageclasses,csidrivers,csinodes,csistoragecapacities,volumeattachments -A -o json`.",
    ),
    "resource-claims": NoticeKind(
        "pod",
        "The input lacks objects that the resource claims of {0} need: {1}. If the cluster has them, add the output "
        "of `kubectl get deviceclasses,resourceslices,resourceclaims,resourceclaimtemplates -A -o json`.",
    ),
    "device-eviction": NoticeKind(
        "running pod", "Kubernetes evicts {0} for a NoExecute taint on a device, which is not modeled: {1}."
    ),
    "partition-constraint": NoticeKind(
        "pod",
        "kube-scheduler can miss an allocation that k8slab finds for {0} with a constraint on partitionable devices: "
        "{1}.",
    ),
    "attach-limits": NoticeKind(
        "pod", "The input has no CSINodes, so attach limits are ignored for {0} with volumes of {1}.", Effect.ASSUMPTION
    ),
    "numeric-toleration": NoticeKind(
        "pod", "Tolerations with the operators Lt and Gt are not modeled, which affects {0}: {1}."
    ),
    "quota": NoticeKind(
        "new pod", "ResourceQuotas are not enforced for {0} in these namespaces: {1}.", Effect.ASSUMPTION
    ),
    "no-controller": NoticeKind(
        "pod",
        "The controllers of {0} are not in the input or not simulated: {1}. Such a pod is scheduled again after an "
        "eviction, but nothing scales it or adds it to the nodes that an autoscaler launches.",
        Effect.ASSUMPTION,
    ),
    "injected": NoticeKind(
        "workload",
        "Assumed that a webhook injects the same sidecars into the new pods of {0} as into the existing ones: {1}.",
        Effect.ASSUMPTION,
    ),
    "untainted-node": NoticeKind(
        "node",
        "Pods can be scheduled on {0} whose Ready condition is not True, because the taint for that is missing: {1}. "
        "Such pods may not start.",
    ),
    "not-ready": NoticeKind("pod", "Assumed that {0} will stay not ready: {1}.", Effect.ASSUMPTION),
    "not-ready-yet": NoticeKind(
        "pod", "Assumed that {0} will be ready after starting, or when the node recovers: {1}."
    ),
    "dump-time": NoticeKind(
        "timer",
        "The dump does not say when it was taken, so {0} for evictions, startups or terminations may be off by up to "
        "{1}. A dump from `k8slab snapshot` has the time.",
    ),
    "no-target": NoticeKind("HorizontalPodAutoscaler", "Skipped {0} whose target is not a simulated workload: {1}."),
    "steady-metric": NoticeKind(
        "autoscaler metric", "Assumed that {0} without a current value will start on target: {1}."
    ),
    "missing-request": NoticeKind(
        "autoscaler metric",
        "As in Kubernetes, {0} on utilization cannot be computed, because a container has no request: {1}.",
        Effect.CAVEAT,
    ),
    "container-metric": NoticeKind("ContainerResource metric", "Applied {0} to the whole pod: {1}."),
    "node-pool-setting": NoticeKind(
        "NodePool setting", "Ignored {0} that no known instance type or resource models: {1}.", Effect.ASSUMPTION
    ),
    "estimated-price": NoticeKind(
        "catalog",
        "No catalog is given, so NodePools launch these types, at estimated prices: {1}. Each is also taken to be "
        "available as spot capacity, at about a third of the price.",
        Effect.ASSUMPTION,
    ),
    "assumed-node": NoticeKind(
        "catalog", "For the instance types of which the dump has no node, it is assumed that {1}.", Effect.CAVEAT
    ),
    "no-instance-type": NoticeKind(
        "NodePool", "Skipped {0} whose requirements no known instance type meets: {1}. Give a catalog with such types."
    ),
    "node-age": NoticeKind(
        "node",
        "The dump does not say when it was taken, so the ages of {0}, which expireAfter limits, count only until the "
        "creation of the newest. A dump from `k8slab snapshot` or with node conditions has the time.",
        Effect.ROUTINE,
    ),
    "descheduler": NoticeKind(
        "DeschedulerPolicy file",
        "Only simulations, and what-if questions that apply it, run the descheduler of {1}.",
        Effect.IN_ANSWER,
    ),
    "descheduler-setting": NoticeKind(
        "part", "Left out {0} of the descheduler's policy that cannot be simulated: {1}."
    ),
    "descheduler-ignored": NoticeKind(
        "field", "The descheduler ignores {0} of its policy, and so does the simulation: {1}.", Effect.ASSUMPTION
    ),
    "descheduler-time": NoticeKind(
        "",
        "The dump does not say when it was taken, so the descheduler counts ages from its latest timestamp.",
        Effect.ASSUMPTION,
    ),
    "drifted-node": NoticeKind(
        "node", "Karpenter replaces {0} that drifted from their NodePool, as its budgets allow: {1}.", Effect.ROUTINE
    ),
    "no-node-claim": NoticeKind(
        "node",
        "The dump has no initialized NodeClaim for {0}, so consolidateAfter counts from the start of the simulation: "
        "{1}. `k8slab snapshot` saves NodeClaims.",
        Effect.ASSUMPTION,
    ),
    "booting-claim": NoticeKind(
        "NodeClaim", "Left out {0} whose node has not joined: {1}. Karpenter launches nodes anew.", Effect.ASSUMPTION
    ),
    "karpenter-version": NoticeKind(
        "",
        "Karpenter {1} follows the rules of 1.16 here, except that consolidation moves pods to nodes whose "
        "consolidateAfter has not passed.",
        Effect.ASSUMPTION,
    ),
    "newer-autoscaler": NoticeKind("", "{1} here, which is the latest modeled version.", Effect.ASSUMPTION),
    "autoscaler-group": NoticeKind(
        "node group",
        "The dump's cluster-autoscaler runs with {0}: {1}. Its timers and backoffs start anew.",
        Effect.ROUTINE,
    ),
    "autoscaler-off": NoticeKind("", "The dump's cluster-autoscaler does not run, because {1}.", Effect.ASSUMPTION),
    "autoscaler-input": NoticeKind("invalid input", "Ignored {0} of cluster-autoscaler: {1}.", max_details=_ALL_NAMES),
    "autoscaler-version": NoticeKind(
        "",
        "cluster-autoscaler {1} follows the rules of 1.36 here, with its own default expander and no time limit on "
        "kube-system pods that block their node.",
        Effect.ASSUMPTION,
    ),
    "second-autoscaler": NoticeKind("further cluster-autoscaler", "Ignored {0}: {1}."),
    "default-flags": NoticeKind(
        "", "Assumed the default flags for cluster-autoscaler, because the dump has {1}.", Effect.ASSUMPTION
    ),
    "no-priorities": NoticeKind(
        "", "The priority expander prefers no group, because the dump lacks the ConfigMap {1}.", Effect.ASSUMPTION
    ),
    "assumed-sizes": NoticeKind(
        "node group",
        "Assumed that {0} may have 1 to 1,000 nodes, because neither a status ConfigMap nor --nodes lists any: {1}.",
        Effect.ASSUMPTION,
    ),
    "guessed-group": NoticeKind(
        "node group", "Matched {0} with nodes only by their number, since no label names them: {1}.", Effect.ASSUMPTION
    ),
    "group-without-nodes": NoticeKind(
        "node group",
        "Skipped {0} without a known node to copy: {1}. To use them, pass a ClusterAutoscaler with all groups.",
        Effect.ASSUMPTION,
    ),
    "group-size": NoticeKind(
        "node group", "Widened the size limits of {0} to the present number of nodes: {1}.", Effect.ASSUMPTION
    ),
    "mixed-group": NoticeKind(
        "node group", "Assumed the most common instance type and zone for all new nodes of {0}: {1}.", Effect.ASSUMPTION
    ),
    "group-price": NoticeKind(
        "node group",
        "Estimated the price, and assumed a boot time of 60 s, for {0} whose instance type is in no catalog: {1}.",
        Effect.ASSUMPTION,
    ),
    "booting-node": NoticeKind(
        "node", "Left out {0} that cluster-autoscaler has requested but that have not joined: {1}.", Effect.ASSUMPTION
    ),
    "static-node": NoticeKind(
        "worker node", "Found no group of cluster-autoscaler for {0}, which it never removes: {1}.", Effect.ROUTINE
    ),
    "unmanaged-node": NoticeKind(
        "node",
        "Karpenter does not manage {0} whose NodePool or instance type is unknown, and its costs leave them out: {1}. "
        "A spot node needs a spot price in the catalog.",
        Effect.ASSUMPTION,
    ),
    "group-spot-price": NoticeKind(
        "node group",
        "Counted {0} at the on-demand price, because the catalog has none for the capacity type: {1}.",
        Effect.ASSUMPTION,
    ),
    "scheduler-alias": NoticeKind(
        "pod",
        "Treated {0} of {1} as the default scheduler's. Such a profile can prefer other nodes than the policy.",
        Effect.ASSUMPTION,
    ),
    "damaged-file": NoticeKind("damaged file", "Skipped {0} in which no scheduling object was found: {1}."),
    "kustomization": NoticeKind(
        "kustomization", "Did not apply {0}: {1}. Use the output of `kubectl kustomize` instead."
    ),
    "finished": NoticeKind("finished or deleted pod", "Skipped {0}.", Effect.ROUTINE),
    "unused-kind": NoticeKind("object", "Skipped {0} that placement does not use: {1}.", Effect.ROUTINE),
    "other-document": NoticeKind("document", "Skipped {0} without a Kubernetes kind: {1}."),
    "other-file": NoticeKind("file", "Skipped {0} other than JSON or YAML: {1}.", Effect.ROUTINE),
}

# A what-if question words these notices itself, and does not count them in a `Report`.
_CAVEATS_OF_QUESTIONS: Final = frozenset({
    "accepted", "accepts-nothing", "newer-kubernetes", "no-budgets", "no-validation", "node-autoscaler", "one-order",
    "outage-by-chance", "pod-autoscaler", "unready-nodes",
})  # fmt: skip


def effect_of(code: str) -> Effect:
    """Return what a notice means for a verdict. A code without a row rules out an ok answer."""
    if code in NOTICE_KINDS:
        return NOTICE_KINDS[code].effect
    if code in _CAVEATS_OF_QUESTIONS:
        return Effect.CAVEAT
    return Effect.NOT_EVALUATED

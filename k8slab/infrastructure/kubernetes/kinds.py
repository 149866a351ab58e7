"""The kinds of objects that the adapter can address, and their URLs."""

from typing import Final, NamedTuple
from urllib.parse import quote

from k8slab.domain.ports.object_store import ObjectKey, UnknownKind


class Resource(NamedTuple):
    """The API version and the plural name under which a kind is served."""

    api_version: str
    plural: str

    @property
    def group(self) -> str:
        """The API group, which is "" for the core group."""
        return self.api_version.rpartition("/")[0]

    @property
    def group_path(self) -> str:
        """The path of the API group's version."""
        return f"/apis/{self.api_version}" if self.group else "/api/v1"

    def collection_path(self, namespace: str = "") -> str:
        """Return the path of the objects in one namespace, or in all."""
        scope = f"/namespaces/{quote(namespace, safe='')}" if namespace else ""
        return f"{self.group_path}{scope}/{self.plural}"

    def object_path(self, key: ObjectKey) -> str:
        """Return the path of one object."""
        return f"{self.collection_path(key.namespace)}/{quote(key.name, safe='')}"


# Each version is the one to try first. As in kubectl, KIND.GROUP distinguishes kinds of the same name.
RESOURCES: Final = {
    "Namespace": Resource("v1", "namespaces"),
    "Node": Resource("v1", "nodes"),
    "Pod": Resource("v1", "pods"),
    "Service": Resource("v1", "services"),
    "ReplicationController": Resource("v1", "replicationcontrollers"),
    "LimitRange": Resource("v1", "limitranges"),
    "ResourceQuota": Resource("v1", "resourcequotas"),
    "PersistentVolume": Resource("v1", "persistentvolumes"),
    "PersistentVolumeClaim": Resource("v1", "persistentvolumeclaims"),
    "Deployment": Resource("apps/v1", "deployments"),
    "ReplicaSet": Resource("apps/v1", "replicasets"),
    "StatefulSet": Resource("apps/v1", "statefulsets"),
    "DaemonSet": Resource("apps/v1", "daemonsets"),
    "Job": Resource("batch/v1", "jobs"),
    "CronJob": Resource("batch/v1", "cronjobs"),
    "HorizontalPodAutoscaler": Resource("autoscaling/v2", "horizontalpodautoscalers"),
    "VerticalPodAutoscaler": Resource("autoscaling.k8s.io/v1", "verticalpodautoscalers"),
    "PodDisruptionBudget": Resource("policy/v1", "poddisruptionbudgets"),
    "PriorityClass": Resource("scheduling.k8s.io/v1", "priorityclasses"),
    "RuntimeClass": Resource("node.k8s.io/v1", "runtimeclasses"),
    "StorageClass": Resource("storage.k8s.io/v1", "storageclasses"),
    "CSINode": Resource("storage.k8s.io/v1", "csinodes"),
    "CSIDriver": Resource("storage.k8s.io/v1", "csidrivers"),
    "CSIStorageCapacity": Resource("storage.k8s.io/v1", "csistoragecapacities"),
    "VolumeAttachment": Resource("storage.k8s.io/v1", "volumeattachments"),
    "DeviceClass": Resource("resource.k8s.io/v1", "deviceclasses"),
    "ResourceClaim": Resource("resource.k8s.io/v1", "resourceclaims"),
    "ResourceClaimTemplate": Resource("resource.k8s.io/v1", "resourceclaimtemplates"),
    "ResourceSlice": Resource("resource.k8s.io/v1", "resourceslices"),
    "DeviceTaintRule": Resource("resource.k8s.io/v1", "devicetaintrules"),
    "ElasticQuota": Resource("scheduling.x-k8s.io/v1alpha1", "elasticquotas"),
    "NodePool": Resource("karpenter.sh/v1", "nodepools"),
    "NodeClaim": Resource("karpenter.sh/v1", "nodeclaims"),
    "Workload": Resource("scheduling.k8s.io/v1alpha1", "workloads"),
    "PodGroup": Resource("scheduling.k8s.io/v1beta1", "podgroups"),
    "PodGroup.scheduling.x-k8s.io": Resource("scheduling.x-k8s.io/v1alpha1", "podgroups"),
    "PodGroup.scheduling.volcano.sh": Resource("scheduling.volcano.sh/v1beta1", "podgroups"),
    "ResourceFlavor": Resource("kueue.x-k8s.io/v1beta2", "resourceflavors"),
    "Topology": Resource("kueue.x-k8s.io/v1beta2", "topologies"),
    "Cohort": Resource("kueue.x-k8s.io/v1beta2", "cohorts"),
    "ClusterQueue": Resource("kueue.x-k8s.io/v1beta2", "clusterqueues"),
    "LocalQueue": Resource("kueue.x-k8s.io/v1beta2", "localqueues"),
    "WorkloadPriorityClass": Resource("kueue.x-k8s.io/v1beta2", "workloadpriorityclasses"),
    "Workload.kueue.x-k8s.io": Resource("kueue.x-k8s.io/v1beta2", "workloads"),
    "ConfigMap": Resource("v1", "configmaps"),
    "Event": Resource("events.k8s.io/v1", "events"),
    "Lease": Resource("coordination.k8s.io/v1", "leases"),
}
SNAPSHOT_KINDS: Final = tuple(kind for kind in RESOURCES if kind not in ("ConfigMap", "Event", "Lease"))


def resource_of(kind: str) -> Resource:
    """Return where a kind is usually served, or raise UnknownKind."""
    if kind not in RESOURCES:
        raise UnknownKind(f"the Kubernetes adapter does not support the kind {kind!r}")
    return RESOURCES[kind]

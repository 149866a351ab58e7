"""Every spec field of the kinds that are read, classified as modeled, irrelevant or not modeled.

A field is irrelevant if it cannot change where pods run, or how many there are, given that containers start and stop
as intended. The names are those of Kubernetes 1.34, with a few of other versions. A test compares them with the API
server's OpenAPI schema.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from typing import Any, Final, NamedTuple, TypeAlias


class Use(Enum):
    """What k8slab does with a field."""

    MODELED = "modeled"
    IRRELEVANT = "irrelevant"
    NOT_MODELED = "not modeled"
    # Not modeled either, but the reader of the kind gives a notice that says more.
    REPORTED = "reported"


class Field(NamedTuple):
    """A field's use, the fields of its value or list items if they are classified, and a value that has no effect."""

    use: Use
    fields: Schema | None = None
    default: Any = None


Schema: TypeAlias = dict[str, Field]


def _fields(
    modeled: str = "",
    /,
    *,
    irrelevant: str = "",
    not_modeled: str | Mapping[str, Any] = "",
    reported: str = "",
    **nested: Schema | None,
) -> Schema:
    """Classify fields. `not_modeled` may map names to their defaults, and `nested` holds modeled objects."""
    defaults = dict.fromkeys(not_modeled.split()) if isinstance(not_modeled, str) else not_modeled
    groups = (Use.MODELED, modeled), (Use.IRRELEVANT, irrelevant), (Use.REPORTED, reported)
    return {
        **{name: Field(use) for use, names in groups for name in names.split()},
        **{name: Field(Use.NOT_MODELED, default=default) for name, default in defaults.items()},
        **{name: Field(Use.MODELED, fields) for name, fields in nested.items()},
    }


# For the tables of other modules.
classify: Final = _fields


def _object(spec: Schema, status: Schema | None = None) -> Schema:
    return _fields("apiVersion kind", metadata=_METADATA, spec=spec, status=status)


def _without_spec(fields: Schema) -> Schema:
    return _fields("apiVersion kind", metadata=_METADATA) | fields


def _controller(fields: Schema, selector: Schema | None) -> Schema:
    return _object(fields | _fields(selector=selector, template=_fields(metadata=_METADATA, spec=POD_SPEC)))


def _affinity(required: Schema, preferred: Schema) -> Schema:
    return _fields(
        requiredDuringSchedulingIgnoredDuringExecution=required,
        preferredDuringSchedulingIgnoredDuringExecution=preferred,
    )


def _strategy(rolling_update: Schema) -> Schema:
    return _fields("type", rollingUpdate=rolling_update)


_METADATA: Final = _fields(
    "name generateName namespace labels annotations uid resourceVersion creationTimestamp deletionTimestamp",
    irrelevant="generation selfLink deletionGracePeriodSeconds finalizers managedFields",
    ownerReferences=_fields("apiVersion kind name controller", irrelevant="uid blockOwnerDeletion"),
)
# Other resource names are valid too. These serve to correct misspellings.
AMOUNTS: Final = _fields("cpu memory pods storage ephemeral-storage nvidia.com/gpu")
_RULE: Final = _fields("key operator values")
_SELECTOR: Final = _fields("matchLabels", matchExpressions=_RULE)
_NODE_TERM: Final = _fields(matchExpressions=_RULE, matchFields=_RULE)
_NODE_SELECTOR: Final = _fields(nodeSelectorTerms=_NODE_TERM)
_TOLERATION: Final = _fields("key operator value effect tolerationSeconds")
_TAINT: Final = _fields("key value effect", irrelevant="timeAdded")

# -- Volumes -----------------------------------------------------------------------------------------------------------

_CLAIM_SPEC: Final = _fields(
    "accessModes storageClassName volumeMode volumeName volumeAttributesClassName",
    irrelevant="dataSource dataSourceRef",
    resources=_fields("requests", irrelevant="limits"),
    selector=_SELECTOR,
)
_SHARED_FILE_SYSTEMS: Final = "azureFile cephfs flexVolume flocker glusterfs nfs quobyte"
# In-tree disks, whose attach limits are not counted.
_OTHER_DISKS: Final = "fc photonPersistentDisk portworxVolume scaleIO storageos vsphereVolume"
_DISKS: Final = _fields(
    awsElasticBlockStore=_fields("volumeID readOnly", irrelevant="fsType partition"),
    gcePersistentDisk=_fields("pdName readOnly", irrelevant="fsType partition"),
)
_VOLUME: Final = _DISKS | _fields(
    "name",
    image=_fields("reference", irrelevant="pullPolicy"),
    irrelevant=f"configMap csi downwardAPI gitRepo projected secret {_SHARED_FILE_SYSTEMS}",
    not_modeled=f"azureDisk cinder {_OTHER_DISKS}",
    emptyDir=_fields("medium", irrelevant="sizeLimit"),
    hostPath=_fields(irrelevant="path type"),
    persistentVolumeClaim=_fields("claimName", irrelevant="readOnly"),
    ephemeral=_fields(volumeClaimTemplate=_fields(metadata=_METADATA, spec=_CLAIM_SPEC)),
    rbd=_fields("monitors pool image readOnly", irrelevant="fsType keyring secretRef user"),
    iscsi=_fields(
        "iqn readOnly",
        irrelevant="chapAuthDiscovery chapAuthSession fsType initiatorName iscsiInterface lun portals secretRef "
        "targetPortal",
    ),
)
_PERSISTENT_VOLUME: Final = _DISKS | _fields(
    "accessModes capacity storageClassName volumeMode volumeAttributesClassName",
    irrelevant=f"hostPath iscsi local mountOptions persistentVolumeReclaimPolicy rbd {_SHARED_FILE_SYSTEMS}",
    not_modeled=_OTHER_DISKS,
    azureDisk=_fields("diskURI", irrelevant="cachingMode diskName fsType kind readOnly"),
    cinder=_fields("volumeID", irrelevant="fsType readOnly secretRef"),
    claimRef=_fields("name namespace uid", irrelevant="apiVersion fieldPath kind resourceVersion"),
    nodeAffinity=_fields(required=_NODE_SELECTOR),
    csi=_fields(
        "driver volumeHandle",
        irrelevant="controllerExpandSecretRef controllerPublishSecretRef fsType nodeExpandSecretRef "
        "nodePublishSecretRef nodeStageSecretRef readOnly volumeAttributes",
    ),
)

# -- Pods --------------------------------------------------------------------------------------------------------------

RESOURCES: Final = _fields(irrelevant="claims", requests=AMOUNTS, limits=AMOUNTS)
_POD_TERM: Final = _fields(
    "topologyKey namespaces matchLabelKeys mismatchLabelKeys", labelSelector=_SELECTOR, namespaceSelector=_SELECTOR
)
_POD_AFFINITY: Final = _affinity(_POD_TERM, _fields("weight", podAffinityTerm=_POD_TERM))
_CLAIM_SOURCE: Final = _fields("resourceClaimName resourceClaimTemplateName")
CONTAINER: Final = _fields(
    "name image restartPolicy",
    restartPolicyRules=_fields("action", irrelevant="exitCodes"),
    irrelevant="command args workingDir envFrom env resizePolicy volumeMounts volumeDevices "
    "livenessProbe readinessProbe startupProbe lifecycle terminationMessagePath terminationMessagePolicy "
    "imagePullPolicy securityContext stdin stdinOnce tty",
    resources=RESOURCES,
    ports=_fields("hostPort containerPort protocol hostIP", irrelevant="name"),
)
POD_SPEC: Final = _fields(
    "nodeSelector nodeName hostNetwork schedulerName priorityClassName priority runtimeClassName preemptionPolicy "
    "hostUsers schedulingGroup workloadRef",
    irrelevant="ephemeralContainers restartPolicy terminationGracePeriodSeconds dnsPolicy serviceAccountName "
    "serviceAccount automountServiceAccountToken hostPID hostIPC shareProcessNamespace securityContext "
    "imagePullSecrets hostname subdomain hostAliases dnsConfig enableServiceLinks setHostnameAsFQDN "
    "hostnameOverride",
    not_modeled={"activeDeadlineSeconds": None, "readinessGates": None, "os": {"name": "linux"}},
    containers=CONTAINER,
    initContainers=CONTAINER,
    resources=RESOURCES,
    overhead=AMOUNTS,
    tolerations=_TOLERATION,
    volumes=_VOLUME,
    schedulingGates=_fields("name"),
    resourceClaims=_CLAIM_SOURCE | _fields("name", source=_CLAIM_SOURCE),
    affinity=_fields(
        nodeAffinity=_affinity(_NODE_SELECTOR, _fields("weight", preference=_NODE_TERM)),
        podAffinity=_POD_AFFINITY,
        podAntiAffinity=_POD_AFFINITY,
    ),
    topologySpreadConstraints=_fields(
        "maxSkew topologyKey whenUnsatisfiable minDomains nodeAffinityPolicy nodeTaintsPolicy matchLabelKeys",
        labelSelector=_SELECTOR,
    ),
)

# -- Devices -----------------------------------------------------------------------------------------------------------

_DEVICE_SELECTOR: Final = _fields(cel=_fields("expression"))
_DEVICE_REQUEST: Final = _fields(
    "name adminAccess allocationMode count deviceClassName",
    capacity=_fields("requests"),
    selectors=_DEVICE_SELECTOR,
    tolerations=_TOLERATION,
)
_DEVICE_CLAIM: Final = _fields(
    devices=_fields(
        irrelevant="config",
        constraints=_fields("matchAttribute distinctAttribute requests"),
        requests=_DEVICE_REQUEST | _fields(exactly=_DEVICE_REQUEST, firstAvailable=_DEVICE_REQUEST),
    )
)
_DEVICE: Final = _fields(
    "name allNodes nodeName allowMultipleAllocations attributes capacity",
    not_modeled="bindingConditions bindingFailureConditions bindsToNode",
    consumesCounters=_fields("counterSet counters"),
    nodeSelector=_NODE_SELECTOR,
    taints=_TAINT,
)

# -- CronJobs ----------------------------------------------------------------------------------------------------------

# What-if evaluates one run. The spec of that Job is checked like any other.
CRON_JOB_SPEC: Final = _fields(
    "suspend",
    irrelevant="schedule timeZone concurrencyPolicy startingDeadlineSeconds successfulJobsHistoryLimit "
    "failedJobsHistoryLimit",
    jobTemplate=_fields("spec", metadata=_METADATA),
)

# -- Autoscalers -------------------------------------------------------------------------------------------------------

_REFERENCE: Final = _fields("kind name", irrelevant="apiVersion")
_METRIC: Final = _fields(
    "name metricName metricSelector selector averageValue targetValue targetAverageValue targetAverageUtilization",
    reported="container",
    describedObject=_REFERENCE,
    metric=_fields("name", selector=_SELECTOR),
    target=_fields("type value averageValue averageUtilization") | _REFERENCE,
)
_SCALING_RULES: Final = _fields(
    "selectPolicy stabilizationWindowSeconds tolerance", policies=_fields("periodSeconds type value")
)
# What shapes the recommendation is irrelevant, because the recommendation is read from the status.
_VERTICAL_AUTOSCALER: Final = _fields(
    irrelevant="recommenders",
    not_modeled="startupBoost",
    targetRef=_REFERENCE,
    updatePolicy=_fields("updateMode", irrelevant="minReplicas evictionRequirements evictAfterOOMSeconds"),
    resourcePolicy=_fields(
        containerPolicies=_fields(
            "containerName mode controlledResources controlledValues minAllowed maxAllowed",
            irrelevant="oomBumpUpRatio oomMinBumpUp memoryAggregationIntervalSeconds memoryAggregationIntervalCount",
            not_modeled="startupBoost",
        )
    ),
)
_NODE_POOL: Final = _fields(
    "limits weight replicas",
    disruption=_fields(
        "consolidationPolicy consolidateAfter expireAfter", budgets=_fields("nodes reasons schedule duration")
    ),
    template=_fields(
        metadata=_METADATA,
        spec=_fields(
            "expireAfter terminationGracePeriod",
            irrelevant="nodeClassRef",
            not_modeled="kubelet",
            reported="startupTaints",
            taints=_TAINT,
            requirements=_RULE | _fields(reported="minValues"),
        ),
    ),
)

# -- Kueue -------------------------------------------------------------------------------------------------------------

_QUOTA: Final = _fields("name nominalQuota borrowingLimit lendingLimit")
_QUOTAS: Final = _fields(
    resourceGroups=_fields("coveredResources", flavors=_fields("name", resources=_QUOTA)), fairSharing=_fields("weight")
)
_CLUSTER_QUEUE: Final = _QUOTAS | _fields(
    "cohort cohortName queueingStrategy stopPolicy",
    not_modeled=dict.fromkeys(("admissionChecks", "admissionChecksStrategy", "concurrentAdmissionPolicy"))
    | {"admissionScope": {"admissionMode": "NoAdmissionFairSharing"}},
    namespaceSelector=_SELECTOR,
    flavorFungibility=_fields("whenCanBorrow whenCanPreempt preference"),
    preemption=_fields(
        "withinClusterQueue reclaimWithinCohort", borrowWithinCohort=_fields("policy maxPriorityThreshold")
    ),
)
_KUEUE_CONFIGURATION: Final = _fields(
    irrelevant="namespace internalCertManagement clientConnection integrations objectRetentionPolicies webhook tls "
    "visibilityServer queueVisibility leaderElection metrics health pprofBindAddress controller "
    "managedJobsNamespaceSelector",
    not_modeled="manageJobsWithoutQueueName waitForPodsReady multiKueue admissionFairSharing featureGates",
    fairSharing=_fields("enable preemptionStrategies"),
    resources=_fields("excludeResourcePrefixes", not_modeled="quotaCheckStrategy transformations deviceClassMappings"),
)

SCHEMAS: Final = {
    "ResourceFlavor": _object(
        _fields("nodeLabels", not_modeled="topologyName", nodeTaints=_TAINT, tolerations=_TOLERATION)
    ),
    "Cohort": _object(_QUOTAS | _fields("parent parentName")),
    "ClusterQueue": _object(_CLUSTER_QUEUE),
    "LocalQueue": _object(_fields("clusterQueue stopPolicy", not_modeled="fairSharing")),
    "WorkloadPriorityClass": _without_spec(_fields("value", irrelevant="description")),
    "Configuration": _without_spec(_KUEUE_CONFIGURATION),
    "Pod": _object(POD_SPEC),
    "Node": _object(
        _fields("unschedulable", irrelevant="podCIDR podCIDRs providerID configSource externalID", taints=_TAINT),
        _fields(
            "conditions images declaredFeatures",
            irrelevant="phase addresses daemonEndpoints nodeInfo volumesInUse volumesAttached config runtimeHandlers "
            "features",
            capacity=AMOUNTS,
            allocatable=AMOUNTS,
        ),
    ),
    "Namespace": _object(_fields(irrelevant="finalizers")),
    "Service": _object(
        _fields(
            "selector",
            irrelevant="allocateLoadBalancerNodePorts clusterIP clusterIPs externalIPs externalName "
            "externalTrafficPolicy healthCheckNodePort internalTrafficPolicy ipFamilies ipFamilyPolicy "
            "loadBalancerClass loadBalancerIP loadBalancerSourceRanges ports publishNotReadyAddresses sessionAffinity "
            "sessionAffinityConfig trafficDistribution type",
        )
    ),
    "Deployment": _controller(
        _fields(
            "replicas minReadySeconds paused progressDeadlineSeconds",
            irrelevant="revisionHistoryLimit",
            strategy=_strategy(_fields("maxSurge maxUnavailable")),
        ),
        _SELECTOR,
    ),
    "ReplicaSet": _controller(_fields("replicas", irrelevant="minReadySeconds"), _SELECTOR),
    "ReplicationController": _controller(_fields("replicas", irrelevant="minReadySeconds"), None),
    "StatefulSet": _controller(
        _fields(
            "replicas podManagementPolicy minReadySeconds",
            irrelevant="serviceName revisionHistoryLimit persistentVolumeClaimRetentionPolicy",
            ordinals=_fields("start"),
            updateStrategy=_strategy(_fields("partition", not_modeled={"maxUnavailable": 1})),
            volumeClaimTemplates=_fields(irrelevant="apiVersion kind status", metadata=_METADATA, spec=_CLAIM_SPEC),
        ),
        _SELECTOR,
    ),
    "DaemonSet": _controller(
        _fields(
            "minReadySeconds",
            irrelevant="revisionHistoryLimit",
            updateStrategy=_strategy(_fields("maxSurge maxUnavailable")),
        ),
        _SELECTOR,
    ),
    "Job": _controller(
        _fields(
            "parallelism completions activeDeadlineSeconds backoffLimit backoffLimitPerIndex maxFailedIndexes "
            "manualSelector completionMode suspend podReplacementPolicy",
            irrelevant="ttlSecondsAfterFinished",
            not_modeled={"successPolicy": None, "managedBy": "kubernetes.io/job-controller"},
            podFailurePolicy=_fields(
                rules=_fields(
                    "action",
                    onExitCodes=_fields("operator values", irrelevant="containerName"),
                    onPodConditions=_fields("type status"),
                )
            ),
        ),
        _SELECTOR,
    ),
    "HorizontalPodAutoscaler": _object(
        _fields(
            "minReplicas maxReplicas targetCPUUtilizationPercentage",
            scaleTargetRef=_REFERENCE,
            behavior=_fields(scaleDown=_SCALING_RULES, scaleUp=_SCALING_RULES),
            metrics=_fields(
                "type", containerResource=_METRIC, external=_METRIC, object=_METRIC, pods=_METRIC, resource=_METRIC
            ),
        )
    ),
    "VerticalPodAutoscaler": _object(_VERTICAL_AUTOSCALER),
    "PodDisruptionBudget": _object(
        _fields("minAvailable maxUnavailable unhealthyPodEvictionPolicy", selector=_SELECTOR)
    ),
    "PriorityClass": _without_spec(_fields("value globalDefault preemptionPolicy", irrelevant="description")),
    "RuntimeClass": _without_spec(
        _fields(
            irrelevant="handler",
            overhead=_fields(podFixed=AMOUNTS),
            scheduling=_fields("nodeSelector", tolerations=_TOLERATION),
        )
    ),
    "LimitRange": _object(
        _fields(
            limits=_fields(
                "type maxLimitRequestRatio", min=AMOUNTS, max=AMOUNTS, default=AMOUNTS, defaultRequest=AMOUNTS
            )
        )
    ),
    "ResourceQuota": _object(
        _fields("hard scopes", scopeSelector=_fields(matchExpressions=_fields("scopeName operator values")))
    ),
    "NodePool": _object(_NODE_POOL),
    "PodGroup": _object(
        _fields(
            "minMember schedulingPolicy schedulingConstraints",
            irrelevant="podGroupTemplateRef workloadRef scheduleTimeoutSeconds",
            not_modeled={"queue": "default", "disruptionMode": "Pod"}
            | dict.fromkeys(("priority", "priorityClassName", "resourceClaims")),
            reported="minResources minTaskMember networkTopology subGroupPolicy",
        )
    ),
    "Workload": _object(_fields("podGroups", irrelevant="controllerRef podGroupTemplates")),
    "PersistentVolume": _object(_PERSISTENT_VOLUME),
    "PersistentVolumeClaim": _object(_CLAIM_SPEC),
    "StorageClass": _without_spec(
        _fields(
            "provisioner volumeBindingMode",
            irrelevant="allowVolumeExpansion mountOptions parameters reclaimPolicy",
            allowedTopologies=_fields(matchLabelExpressions=_fields("key values")),
        )
    ),
    "CSIDriver": _object(
        _fields(
            "attachRequired storageCapacity",
            irrelevant="fsGroupPolicy nodeAllocatableUpdatePeriodSeconds podInfoOnMount "
            "requiresRepublish seLinuxMount serviceAccountTokenInSecrets tokenRequests volumeLifecycleModes",
        )
    ),
    "CSINode": _object(
        _fields(drivers=_fields("name topologyKeys", irrelevant="nodeID", allocatable=_fields("count")))
    ),
    "CSIStorageCapacity": _without_spec(_fields("capacity maximumVolumeSize storageClassName", nodeTopology=_SELECTOR)),
    "VolumeAttachment": _object(
        _fields("attacher nodeName", source=_fields("persistentVolumeName", irrelevant="inlineVolumeSpec"))
    ),
    "DeviceClass": _object(_fields("extendedResourceName", irrelevant="config", selectors=_DEVICE_SELECTOR)),
    "ResourceSlice": _object(
        _fields(
            "allNodes driver nodeName perDeviceNodeSelection",
            devices=_DEVICE | _fields(basic=_DEVICE),
            nodeSelector=_NODE_SELECTOR,
            pool=_fields("generation name resourceSliceCount"),
            sharedCounters=_fields("name counters"),
        )
    ),
    "ResourceClaim": _object(_DEVICE_CLAIM),
    "ResourceClaimTemplate": _object(_fields(metadata=_METADATA, spec=_DEVICE_CLAIM)),
    "DeviceTaintRule": _object(_fields(deviceSelector=_fields("driver pool device"), taint=_TAINT)),
}

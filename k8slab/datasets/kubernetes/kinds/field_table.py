"""Every spec field of the kinds that are read, classified as modeled, irrelevant or not modeled.

A field is irrelevant if it cannot change where pods run, or how many there are, given that containers start and stop
as intended. The names are those of Kubernetes 1.34, with a few of other versions. A test compares them with the API
server's OpenAPI schema.
"""

from collections.abc import Mapping
from enum import Enum
from typing import Any, Final, NamedTuple


class Use(Enum):
    """What k8slab does with a field."""

    MODELED = "modeled"
    IRRELEVANT = "irrelevant"
    NOT_MODELED = "not modeled"
    # Not modeled either, but the reader of the kind gives a notice that says more.
    REPORTED = "reported"


class Field(NamedTuple):
    """A field's use, the fields of its value or list items if they are classified, and the values without effect."""

    use: Use
    fields: Schema | None = None
    defaults: tuple[Any, ...] = ()


type Schema = dict[str, Field]


def classify(
    modeled: str = "",
    /,
    *,
    irrelevant: str = "",
    not_modeled: str | Mapping[str, Any] = "",
    reported: str = "",
    **nested: Schema | None,
) -> Schema:
    """Return the schema of an object. Each string lists field names, separated by spaces.

    not_modeled : may instead map each name to its default, a value that needs no notice, or to a tuple of the
                  defaults of several versions
    nested      : the modeled fields that are objects or lists of objects, each with its schema, or None to leave its
                  content unchecked
    """
    defaults = dict.fromkeys(not_modeled.split()) if isinstance(not_modeled, str) else not_modeled
    return {
        **dict.fromkeys(modeled.split(), Field(Use.MODELED)),
        **dict.fromkeys(irrelevant.split(), Field(Use.IRRELEVANT)),
        **dict.fromkeys(reported.split(), Field(Use.REPORTED)),
        **{name: Field(Use.NOT_MODELED, defaults=_as_tuple(default)) for name, default in defaults.items()},
        **{name: Field(Use.MODELED, fields) for name, fields in nested.items()},
    }


def _as_tuple(value: Any) -> tuple[Any, ...]:
    return value if isinstance(value, tuple) else (value,)


def _object(spec: Schema, status: Schema | None = None) -> Schema:
    return classify("apiVersion kind", metadata=_METADATA, spec=spec, status=status)


def _without_spec(fields: Schema) -> Schema:
    return classify("apiVersion kind", metadata=_METADATA) | fields


def _controller(fields: Schema, selector: Schema | None) -> Schema:
    return _object(fields | classify(selector=selector, template=classify(metadata=_METADATA, spec=POD_SPEC)))


def _affinity(required: Schema, preferred: Schema) -> Schema:
    return classify(
        requiredDuringSchedulingIgnoredDuringExecution=required,
        preferredDuringSchedulingIgnoredDuringExecution=preferred,
    )


def _strategy(rolling_update: Schema) -> Schema:
    return classify("type", rollingUpdate=rolling_update)


_METADATA: Final = classify(
    "name generateName namespace labels annotations uid resourceVersion creationTimestamp deletionTimestamp",
    irrelevant="generation selfLink deletionGracePeriodSeconds finalizers managedFields",
    ownerReferences=classify("apiVersion kind name controller", irrelevant="uid blockOwnerDeletion"),
)
# Other resource names are valid too. These serve to correct misspellings.
AMOUNTS: Final = classify("cpu memory pods storage ephemeral-storage nvidia.com/gpu")
_RULE: Final = classify("key operator values")
_SELECTOR: Final = classify("matchLabels", matchExpressions=_RULE)
_NODE_TERM: Final = classify(matchExpressions=_RULE, matchFields=_RULE)
_NODE_SELECTOR: Final = classify(nodeSelectorTerms=_NODE_TERM)
_TOLERATION: Final = classify("key operator value effect tolerationSeconds")
_TAINT: Final = classify("key value effect", irrelevant="timeAdded")

# -- Volumes -----------------------------------------------------------------------------------------------------------

_CLAIM_SPEC: Final = classify(
    "accessModes storageClassName volumeMode volumeName volumeAttributesClassName",
    irrelevant="dataSource dataSourceRef",
    resources=classify("requests", irrelevant="limits"),
    selector=_SELECTOR,
)
_SHARED_FILE_SYSTEMS: Final = "azureFile cephfs flexVolume flocker glusterfs nfs quobyte"
# In-tree disks, whose attach limits are not counted.
_OTHER_DISKS: Final = "fc photonPersistentDisk portworxVolume scaleIO storageos vsphereVolume"
_DISKS: Final = classify(
    awsElasticBlockStore=classify("volumeID readOnly", irrelevant="fsType partition"),
    gcePersistentDisk=classify("pdName readOnly", irrelevant="fsType partition"),
)
_VOLUME: Final = _DISKS | classify(
    "name",
    image=classify("reference", irrelevant="pullPolicy"),
    irrelevant=f"configMap csi downwardAPI gitRepo projected secret {_SHARED_FILE_SYSTEMS}",
    not_modeled=f"azureDisk cinder {_OTHER_DISKS}",
    emptyDir=classify("medium", irrelevant="sizeLimit"),
    hostPath=classify(irrelevant="path type"),
    persistentVolumeClaim=classify("claimName", irrelevant="readOnly"),
    ephemeral=classify(volumeClaimTemplate=classify(metadata=_METADATA, spec=_CLAIM_SPEC)),
    rbd=classify("monitors pool image readOnly", irrelevant="fsType keyring secretRef user"),
    iscsi=classify(
        "iqn readOnly",
        irrelevant="chapAuthDiscovery chapAuthSession fsType initiatorName iscsiInterface lun portals secretRef "
        "targetPortal",
    ),
)
_PERSISTENT_VOLUME: Final = _DISKS | classify(
    "accessModes capacity storageClassName volumeMode volumeAttributesClassName",
    irrelevant=f"hostPath iscsi local mountOptions persistentVolumeReclaimPolicy rbd {_SHARED_FILE_SYSTEMS}",
    not_modeled=_OTHER_DISKS,
    azureDisk=classify("diskURI", irrelevant="cachingMode diskName fsType kind readOnly"),
    cinder=classify("volumeID", irrelevant="fsType readOnly secretRef"),
    claimRef=classify("name namespace uid", irrelevant="apiVersion fieldPath kind resourceVersion"),
    nodeAffinity=classify(required=_NODE_SELECTOR),
    csi=classify(
        "driver volumeHandle",
        irrelevant="controllerExpandSecretRef controllerPublishSecretRef fsType nodeExpandSecretRef "
        "nodePublishSecretRef nodeStageSecretRef readOnly volumeAttributes",
    ),
)

# -- Pods --------------------------------------------------------------------------------------------------------------

RESOURCES: Final = classify(irrelevant="claims", requests=AMOUNTS, limits=AMOUNTS)
_POD_TERM: Final = classify(
    "topologyKey namespaces matchLabelKeys mismatchLabelKeys", labelSelector=_SELECTOR, namespaceSelector=_SELECTOR
)
_POD_AFFINITY: Final = _affinity(_POD_TERM, classify("weight", podAffinityTerm=_POD_TERM))
_CLAIM_SOURCE: Final = classify("resourceClaimName resourceClaimTemplateName")
CONTAINER: Final = classify(
    "name image restartPolicy",
    restartPolicyRules=classify("action", irrelevant="exitCodes"),
    irrelevant="command args workingDir envFrom env resizePolicy volumeMounts volumeDevices "
    "livenessProbe readinessProbe startupProbe lifecycle terminationMessagePath terminationMessagePolicy "
    "imagePullPolicy securityContext stdin stdinOnce tty",
    resources=RESOURCES,
    ports=classify("hostPort containerPort protocol hostIP", irrelevant="name"),
)
POD_SPEC: Final = classify(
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
    schedulingGates=classify("name"),
    resourceClaims=_CLAIM_SOURCE | classify("name", source=_CLAIM_SOURCE),
    affinity=classify(
        nodeAffinity=_affinity(_NODE_SELECTOR, classify("weight", preference=_NODE_TERM)),
        podAffinity=_POD_AFFINITY,
        podAntiAffinity=_POD_AFFINITY,
    ),
    topologySpreadConstraints=classify(
        "maxSkew topologyKey whenUnsatisfiable minDomains nodeAffinityPolicy nodeTaintsPolicy matchLabelKeys",
        labelSelector=_SELECTOR,
    ),
)

# -- Devices -----------------------------------------------------------------------------------------------------------

_DEVICE_SELECTOR: Final = classify(cel=classify("expression"))
_DEVICE_REQUEST: Final = classify(
    "name adminAccess allocationMode count deviceClassName",
    capacity=classify("requests"),
    selectors=_DEVICE_SELECTOR,
    tolerations=_TOLERATION,
)
_DEVICE_CLAIM: Final = classify(
    devices=classify(
        irrelevant="config",
        constraints=classify("matchAttribute distinctAttribute requests"),
        requests=_DEVICE_REQUEST | classify(exactly=_DEVICE_REQUEST, firstAvailable=_DEVICE_REQUEST),
    )
)
_DEVICE: Final = classify(
    "name allNodes nodeName allowMultipleAllocations attributes capacity",
    not_modeled="bindingConditions bindingFailureConditions bindsToNode",
    consumesCounters=classify("counterSet counters"),
    nodeSelector=_NODE_SELECTOR,
    taints=_TAINT,
)

# -- CronJobs ----------------------------------------------------------------------------------------------------------

# What-if evaluates one run. The spec of that Job is checked like any other.
CRON_JOB_SPEC: Final = classify(
    "suspend",
    irrelevant="schedule timeZone concurrencyPolicy startingDeadlineSeconds successfulJobsHistoryLimit "
    "failedJobsHistoryLimit",
    jobTemplate=classify("spec", metadata=_METADATA),
)

# -- Autoscalers -------------------------------------------------------------------------------------------------------

_REFERENCE: Final = classify("kind name", irrelevant="apiVersion")
_METRIC: Final = classify(
    "name metricName metricSelector selector averageValue targetValue targetAverageValue targetAverageUtilization",
    reported="container",
    describedObject=_REFERENCE,
    metric=classify("name", selector=_SELECTOR),
    target=classify("type value averageValue averageUtilization") | _REFERENCE,
)
_SCALING_RULES: Final = classify(
    "selectPolicy stabilizationWindowSeconds tolerance", policies=classify("periodSeconds type value")
)
# The spec of KEDA's ScaledObject. The reported fields act only through triggers whose values are unknown.
SCALED_OBJECT_SPEC: Final = classify(
    "minReplicaCount maxReplicaCount triggers",
    reported="pollingInterval cooldownPeriod initialCooldownPeriod idleReplicaCount fallback",
    scaleTargetRef=_REFERENCE | classify(irrelevant="envSourceContainerName"),
    advanced=classify(
        irrelevant="restoreToOriginalReplicaCount",
        reported="scalingModifiers",
        horizontalPodAutoscalerConfig=classify(
            "name", behavior=classify(scaleDown=_SCALING_RULES, scaleUp=_SCALING_RULES)
        ),
    ),
)
# What shapes the recommendation is irrelevant, because the recommendation is read from the status.
_VERTICAL_AUTOSCALER: Final = classify(
    irrelevant="recommenders",
    not_modeled="startupBoost",
    targetRef=_REFERENCE,
    updatePolicy=classify("updateMode", irrelevant="minReplicas evictionRequirements evictAfterOOMSeconds"),
    resourcePolicy=classify(
        containerPolicies=classify(
            "containerName mode controlledResources controlledValues minAllowed maxAllowed",
            irrelevant="oomBumpUpRatio oomMinBumpUp memoryAggregationIntervalSeconds memoryAggregationIntervalCount",
            not_modeled="startupBoost",
        )
    ),
)
_NODE_POOL: Final = classify(
    "limits weight replicas",
    disruption=classify(
        "consolidationPolicy consolidateAfter expireAfter", budgets=classify("nodes reasons schedule duration")
    ),
    template=classify(
        metadata=_METADATA,
        spec=classify(
            "expireAfter terminationGracePeriod",
            irrelevant="nodeClassRef",
            not_modeled="kubelet",
            reported="startupTaints",
            taints=_TAINT,
            requirements=_RULE | classify("minValues"),
        ),
    ),
)

# -- Kueue -------------------------------------------------------------------------------------------------------------

_QUOTA: Final = classify("name nominalQuota borrowingLimit lendingLimit")
_QUOTAS: Final = classify(
    resourceGroups=classify("coveredResources", flavors=classify("name", resources=_QUOTA)),
    fairSharing=classify("weight"),
)
_CLUSTER_QUEUE: Final = _QUOTAS | classify(
    "cohort cohortName queueingStrategy stopPolicy",
    not_modeled=dict.fromkeys(("admissionChecks", "admissionChecksStrategy", "concurrentAdmissionPolicy"))
    | {"admissionScope": {"admissionMode": "NoAdmissionFairSharing"}},
    namespaceSelector=_SELECTOR,
    flavorFungibility=classify("whenCanBorrow whenCanPreempt preference"),
    preemption=classify(
        "withinClusterQueue reclaimWithinCohort", borrowWithinCohort=classify("policy maxPriorityThreshold")
    ),
)
_KUEUE_CONFIGURATION: Final = classify(
    "namespace integrations managedJobsNamespaceSelector",
    irrelevant="internalCertManagement clientConnection objectRetentionPolicies webhook tls visibilityServer "
    "queueVisibility leaderElection metrics health pprofBindAddress controller",
    not_modeled="manageJobsWithoutQueueName multiKueue admissionFairSharing",
    reported="featureGates",
    waitForPodsReady=classify(
        "enable timeout recoveryTimeout",
        reported="blockAdmission",
        requeuingStrategy=classify("timestamp backoffLimitCount backoffBaseSeconds backoffMaxSeconds"),
    ),
    fairSharing=classify("enable preemptionStrategies"),
    resources=classify("excludeResourcePrefixes", not_modeled="quotaCheckStrategy transformations deviceClassMappings"),
)

SCHEMAS: Final = {
    "ResourceFlavor": _object(classify("nodeLabels topologyName", nodeTaints=_TAINT, tolerations=_TOLERATION)),
    "Topology": _object(classify(levels=classify("nodeLabel"))),
    "Cohort": _object(_QUOTAS | classify("parent parentName")),
    "ClusterQueue": _object(_CLUSTER_QUEUE),
    "LocalQueue": _object(classify("clusterQueue stopPolicy", not_modeled="fairSharing")),
    "WorkloadPriorityClass": _without_spec(classify("value", irrelevant="description")),
    "Configuration": _without_spec(_KUEUE_CONFIGURATION),
    "Pod": _object(POD_SPEC),
    "Node": _object(
        classify("unschedulable", irrelevant="podCIDR podCIDRs providerID configSource externalID", taints=_TAINT),
        classify(
            "conditions images declaredFeatures",
            irrelevant="phase addresses daemonEndpoints nodeInfo volumesInUse volumesAttached config runtimeHandlers "
            "features",
            capacity=AMOUNTS,
            allocatable=AMOUNTS,
        ),
    ),
    "Namespace": _object(classify(irrelevant="finalizers")),
    "Service": _object(
        classify(
            "selector",
            irrelevant="allocateLoadBalancerNodePorts clusterIP clusterIPs externalIPs externalName "
            "externalTrafficPolicy healthCheckNodePort internalTrafficPolicy ipFamilies ipFamilyPolicy "
            "loadBalancerClass loadBalancerIP loadBalancerSourceRanges ports publishNotReadyAddresses sessionAffinity "
            "sessionAffinityConfig trafficDistribution type",
        )
    ),
    "Deployment": _controller(
        classify(
            "replicas minReadySeconds paused progressDeadlineSeconds",
            irrelevant="revisionHistoryLimit",
            strategy=_strategy(classify("maxSurge maxUnavailable")),
        ),
        _SELECTOR,
    ),
    "ReplicaSet": _controller(classify("replicas", irrelevant="minReadySeconds"), _SELECTOR),
    "ReplicationController": _controller(classify("replicas", irrelevant="minReadySeconds"), None),
    "StatefulSet": _controller(
        classify(
            "replicas podManagementPolicy minReadySeconds",
            irrelevant="serviceName revisionHistoryLimit persistentVolumeClaimRetentionPolicy",
            ordinals=classify("start"),
            updateStrategy=_strategy(classify("partition maxUnavailable")),
            volumeClaimTemplates=classify(irrelevant="apiVersion kind status", metadata=_METADATA, spec=_CLAIM_SPEC),
        ),
        _SELECTOR,
    ),
    "DaemonSet": _controller(
        classify(
            "minReadySeconds",
            irrelevant="revisionHistoryLimit",
            updateStrategy=_strategy(classify("maxSurge maxUnavailable")),
        ),
        _SELECTOR,
    ),
    "Job": _controller(
        classify(
            "parallelism completions activeDeadlineSeconds backoffLimit backoffLimitPerIndex maxFailedIndexes "
            "manualSelector completionMode suspend podReplacementPolicy",
            irrelevant="ttlSecondsAfterFinished",
            not_modeled={"successPolicy": None, "managedBy": "kubernetes.io/job-controller"},
            podFailurePolicy=classify(
                rules=classify(
                    "action",
                    onExitCodes=classify("operator values", irrelevant="containerName"),
                    onPodConditions=classify("type status"),
                )
            ),
        ),
        _SELECTOR,
    ),
    "HorizontalPodAutoscaler": _object(
        classify(
            "minReplicas maxReplicas targetCPUUtilizationPercentage",
            scaleTargetRef=_REFERENCE,
            behavior=classify(scaleDown=_SCALING_RULES, scaleUp=_SCALING_RULES),
            metrics=classify(
                "type", containerResource=_METRIC, external=_METRIC, object=_METRIC, pods=_METRIC, resource=_METRIC
            ),
        )
    ),
    "VerticalPodAutoscaler": _object(_VERTICAL_AUTOSCALER),
    "PodDisruptionBudget": _object(
        classify("minAvailable maxUnavailable unhealthyPodEvictionPolicy", selector=_SELECTOR)
    ),
    "PriorityClass": _without_spec(classify("value globalDefault preemptionPolicy", irrelevant="description")),
    "RuntimeClass": _without_spec(
        classify(
            irrelevant="handler",
            overhead=classify(podFixed=AMOUNTS),
            scheduling=classify("nodeSelector", tolerations=_TOLERATION),
        )
    ),
    "LimitRange": _object(
        classify(
            limits=classify(
                "type maxLimitRequestRatio", min=AMOUNTS, max=AMOUNTS, default=AMOUNTS, defaultRequest=AMOUNTS
            )
        )
    ),
    "ResourceQuota": _object(
        classify("hard scopes", scopeSelector=classify(matchExpressions=classify("scopeName operator values")))
    ),
    "NodePool": _object(_NODE_POOL),
    # Only the status is read. The spec is a copy of the pool's template, narrowed for the launch.
    "NodeClaim": _object(
        classify(
            irrelevant="expireAfter kubelet nodeClassRef requirements resources startupTaints taints "
            "terminationGracePeriod"
        )
    ),
    "PodGroup": _object(
        classify(
            "minMember schedulingPolicy schedulingConstraints",
            irrelevant="podGroupTemplateRef workloadRef scheduleTimeoutSeconds",
            not_modeled={"queue": "default", "disruptionMode": ("Pod", {"single": {}})}
            | {"preemptionPolicy": "PreemptLowerPriority"}
            | dict.fromkeys(("priority", "priorityClassName", "resourceClaims", "parentCompositePodGroupName")),
            reported="minResources minTaskMember networkTopology subGroupPolicy",
        )
    ),
    "Workload": _object(classify("podGroups", irrelevant="controllerRef podGroupTemplates")),
    "PersistentVolume": _object(_PERSISTENT_VOLUME),
    "PersistentVolumeClaim": _object(_CLAIM_SPEC),
    "StorageClass": _without_spec(
        classify(
            "provisioner volumeBindingMode",
            irrelevant="allowVolumeExpansion mountOptions parameters reclaimPolicy",
            allowedTopologies=classify(matchLabelExpressions=classify("key values")),
        )
    ),
    "CSIDriver": _object(
        classify(
            "attachRequired storageCapacity",
            irrelevant="fsGroupPolicy nodeAllocatableUpdatePeriodSeconds podInfoOnMount "
            "requiresRepublish seLinuxMount serviceAccountTokenInSecrets tokenRequests volumeLifecycleModes",
            not_modeled="preventPodSchedulingIfMissing",
        )
    ),
    "CSINode": _object(
        classify(drivers=classify("name topologyKeys", irrelevant="nodeID", allocatable=classify("count")))
    ),
    "CSIStorageCapacity": _without_spec(
        classify("capacity maximumVolumeSize storageClassName", nodeTopology=_SELECTOR)
    ),
    "VolumeAttachment": _object(
        classify("attacher nodeName", source=classify("persistentVolumeName", irrelevant="inlineVolumeSpec"))
    ),
    "DeviceClass": _object(classify("extendedResourceName", irrelevant="config", selectors=_DEVICE_SELECTOR)),
    "ResourceSlice": _object(
        classify(
            "allNodes driver nodeName perDeviceNodeSelection",
            devices=_DEVICE | classify(basic=_DEVICE),
            nodeSelector=_NODE_SELECTOR,
            pool=classify("generation name resourceSliceCount"),
            sharedCounters=classify("name counters"),
        )
    ),
    "ResourceClaim": _object(_DEVICE_CLAIM),
    "ResourceClaimTemplate": _object(classify(metadata=_METADATA, spec=_DEVICE_CLAIM)),
    "DeviceTaintRule": _object(classify(deviceSelector=classify("driver pool device"), taint=_TAINT)),
}

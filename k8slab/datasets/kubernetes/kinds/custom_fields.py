"""The spec fields of the built-in custom workload kinds, classified as in `field_table`.

A field that is not listed is unknown. Pod templates are checked after they are expanded, and the entries in `custom`
report their own `notModeled` paths.
"""

from typing import Final

from k8slab.datasets.kubernetes.kinds.field_table import Schema, classify

_RAY_CLUSTER: Final = classify(
    "suspend enableInTreeAutoscaling autoscalerOptions",
    irrelevant="rayVersion headServiceAnnotations gcsFaultToleranceOptions authOptions networkPolicy tlsOptions "
    "upgradeStrategy",
    not_modeled={"managedBy": "ray.io/kuberay-operator", "historyServerOptions": None},
    headGroupSpec=classify(
        "template", irrelevant="headService enableIngress ingressOptions resources labels rayStartParams serviceType"
    ),
    workerGroupSpecs=classify(
        "suspend groupName replicas minReplicas maxReplicas numOfHosts template",
        irrelevant="idleTimeoutSeconds priority resources labels rayStartParams scaleStrategy",
    ),
)
_RAY_JOB: Final = classify(
    "suspend submitterPodTemplate submissionMode",
    irrelevant="activeDeadlineSeconds backoffLimit metadata submitterConfig deletionStrategy entrypoint runtimeEnvYAML "
    "jobId entrypointResources entrypointNumCpus entrypointNumGpus ttlSecondsAfterFinished preRunningDeadlineSeconds "
    "shutdownAfterJobFinishes",
    not_modeled={"managedBy": "ray.io/kuberay-operator", "clusterSelector": None},
    rayClusterSpec=_RAY_CLUSTER,
)
_RAY_SERVICE: Final = classify(
    "suspend",
    irrelevant="rayClusterDeletionDelaySeconds serviceUnhealthySecondThreshold deploymentUnhealthySecondThreshold "
    "serveService upgradeStrategy serveConfigV2 excludeHeadPodFromServeSvc",
    not_modeled={"managedBy": "ray.io/kuberay-operator"},
    rayClusterConfig=_RAY_CLUSTER,
)
_SCALE_DOWN: Final = "abortScaleDownDelaySeconds scaleDownDelaySeconds scaleDownDelayRevisionLimit"
_ROLLOUT: Final = classify(
    "replicas selector template workloadRef paused",
    irrelevant="minReadySeconds rollbackWindow revisionHistoryLimit progressDeadlineSeconds progressDeadlineAbort "
    "analysis",
    not_modeled="restartAt",
    strategy=classify(
        blueGreen=classify(
            irrelevant="activeService previewService previewReplicaCount autoPromotionEnabled autoPromotionSeconds "
            f"maxUnavailable prePromotionAnalysis postPromotionAnalysis previewMetadata activeMetadata {_SCALE_DOWN}",
            reported="antiAffinity",
        ),
        canary=classify(
            "maxSurge maxUnavailable trafficRouting",
            irrelevant="canaryService stableService analysis canaryMetadata stableMetadata dynamicStableScale pingPong "
            f"replicaProgressThreshold {_SCALE_DOWN}",
            not_modeled={"minPodsPerReplicaSet": 1},
            reported="antiAffinity",
            steps=classify(
                irrelevant="setWeight pause analysis setHeaderRoute setMirrorRoute",
                not_modeled="experiment plugin",
                setCanaryScale=classify(irrelevant="weight matchTrafficWeight", not_modeled="replicas"),
            ),
        ),
    ),
)
_LEADER_WORKER_SET: Final = classify(
    "replicas",
    irrelevant="rolloutStrategy startupPolicy networkConfig",
    leaderWorkerTemplate=classify(
        "leaderTemplate workerTemplate size",
        irrelevant="restartPolicy subGroupPolicy persistentVolumeClaimRetentionPolicy",
        reported="volumeClaimTemplates",
    ),
)
_JOB_SET: Final = classify(
    "suspend",
    irrelevant="network successPolicy failurePolicy startupPolicy coordinator ttlSecondsAfterFinished",
    not_modeled={"managedBy": "jobset.sigs.k8s.io/jobset-controller"},
    reported="volumeClaimPolicies",
    replicatedJobs=classify("name replicas template", irrelevant="groupName dependsOn"),
)
_VOLCANO_JOB: Final = classify(
    irrelevant="plugins policies maxRetry minSuccess runningEstimate ttlSecondsAfterFinished",
    reported="schedulerName queue minAvailable networkTopology priorityClassName volumes",
    tasks=classify(
        "name replicas template",
        irrelevant="policies maxRetry dependsOn",
        not_modeled={"topologyPolicy": "none"},
        reported="minAvailable partitionPolicy",
    ),
)


def _kubeflow(roles: str, irrelevant: str = "") -> Schema:
    run_policy = classify(
        "suspend",
        irrelevant="cleanPodPolicy ttlSecondsAfterFinished activeDeadlineSeconds backoffLimit",
        # A scheduling policy is for a gang scheduler, to which the operator then gives the pods.
        not_modeled={"managedBy": "kubeflow.org/training-operator", "schedulingPolicy": None},
    )
    return classify(roles, irrelevant=irrelevant, not_modeled="elasticPolicy", runPolicy=run_policy)


# KIND.GROUP -> the fields of the spec.
CUSTOM_SPECS: Final = {
    "Rollout.argoproj.io": _ROLLOUT,
    "LeaderWorkerSet.leaderworkerset.x-k8s.io": _LEADER_WORKER_SET,
    "JobSet.jobset.x-k8s.io": _JOB_SET,
    "RayCluster.ray.io": _RAY_CLUSTER,
    "RayService.ray.io": _RAY_SERVICE,
    "RayJob.ray.io": _RAY_JOB,
    "PyTorchJob.kubeflow.org": _kubeflow("pytorchReplicaSpecs", "nprocPerNode"),
    "TFJob.kubeflow.org": _kubeflow("tfReplicaSpecs", "successPolicy enableDynamicWorker"),
    "MPIJob.kubeflow.org": _kubeflow(
        "mpiReplicaSpecs",
        "slotsPerWorker cleanPodPolicy mainContainer sshAuthMountPath mpiImplementation launcherCreationPolicy "
        "runLauncherAsWorker",
    ),
    "XGBoostJob.kubeflow.org": _kubeflow("xgbReplicaSpecs"),
    "PaddleJob.kubeflow.org": _kubeflow("paddleReplicaSpecs"),
    "JAXJob.kubeflow.org": _kubeflow("jaxReplicaSpecs"),
    "Job.batch.volcano.sh": _VOLCANO_JOB,
}

"""Name misspelled and misplaced fields in the parts of an object that affect scheduling.

The field names are those of the Kubernetes 1.34 API. An unknown field is a notice and not an
error, because a later version may have added it.
"""

from __future__ import annotations

from collections.abc import Iterator
from difflib import get_close_matches
from functools import lru_cache
from typing import Any, Final, TypeAlias

from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.requests import is_tracked_resource
from k8slab.domain.api_parsing import describe

# Field name -> the schema of its value or of its list items; None if the value is not checked.
Schema: TypeAlias = dict[str, "Schema | None"]


def _fields(unchecked: str = "", /, **checked: Schema | None) -> Schema:
    return {**dict.fromkeys(unchecked.split()), **checked}


def _affinity(required: Schema, preferred: Schema) -> Schema:
    return _fields(
        requiredDuringSchedulingIgnoredDuringExecution=required,
        preferredDuringSchedulingIgnoredDuringExecution=preferred,
    )


def _object(spec: Schema, status: Schema | None = None) -> Schema:
    return _fields("apiVersion kind", metadata=_METADATA, spec=spec, status=status)


def _controller(names: str, selector: Schema | None) -> Schema:
    return _object(_fields(names, selector=selector, template=_fields(metadata=_METADATA, spec=_POD_SPEC)))


_METADATA: Final = _fields(
    "name generateName namespace labels annotations uid resourceVersion generation creationTimestamp selfLink "
    "deletionTimestamp deletionGracePeriodSeconds ownerReferences finalizers managedFields"
)
_AMOUNTS: Final = _fields("cpu memory pods storage ephemeral-storage nvidia.com/gpu")
_RESOURCES: Final = _fields("claims", requests=_AMOUNTS, limits=_AMOUNTS)
_RULE: Final = _fields("key operator values")
_SELECTOR: Final = _fields("matchLabels", matchExpressions=_RULE)
_NODE_TERM: Final = _fields(matchExpressions=_RULE, matchFields=_RULE)
_POD_TERM: Final = _fields(
    "topologyKey namespaces matchLabelKeys mismatchLabelKeys", labelSelector=_SELECTOR, namespaceSelector=_SELECTOR
)
_POD_AFFINITY: Final = _affinity(_POD_TERM, _fields("weight", podAffinityTerm=_POD_TERM))
_TOLERATION: Final = _fields("key operator value effect tolerationSeconds")
_CONTAINER: Final = _fields(
    "name image command args workingDir envFrom env resizePolicy restartPolicy restartPolicyRules volumeMounts "
    "volumeDevices livenessProbe readinessProbe startupProbe lifecycle terminationMessagePath "
    "terminationMessagePolicy imagePullPolicy securityContext stdin stdinOnce tty",
    resources=_RESOURCES,
    ports=_fields("name hostPort containerPort protocol hostIP"),
)
_POD_SPEC: Final = _fields(
    "volumes ephemeralContainers restartPolicy terminationGracePeriodSeconds activeDeadlineSeconds dnsPolicy "
    "nodeSelector serviceAccountName serviceAccount automountServiceAccountToken nodeName hostNetwork hostPID hostIPC "
    "shareProcessNamespace securityContext imagePullSecrets hostname subdomain schedulerName hostAliases "
    "priorityClassName priority dnsConfig readinessGates runtimeClassName enableServiceLinks preemptionPolicy "
    "setHostnameAsFQDN os hostUsers schedulingGates resourceClaims hostnameOverride schedulingGroup workloadRef",
    containers=_CONTAINER,
    initContainers=_CONTAINER,
    resources=_RESOURCES,
    overhead=_AMOUNTS,
    tolerations=_TOLERATION,
    affinity=_fields(
        nodeAffinity=_affinity(_fields(nodeSelectorTerms=_NODE_TERM), _fields("weight", preference=_NODE_TERM)),
        podAffinity=_POD_AFFINITY,
        podAntiAffinity=_POD_AFFINITY,
    ),
    topologySpreadConstraints=_fields(
        "maxSkew topologyKey whenUnsatisfiable minDomains nodeAffinityPolicy nodeTaintsPolicy matchLabelKeys",
        labelSelector=_SELECTOR,
    ),
)
_LIMIT: Final = _fields(
    "type maxLimitRequestRatio", min=_AMOUNTS, max=_AMOUNTS, default=_AMOUNTS, defaultRequest=_AMOUNTS
)
SCHEMAS: Final = {
    "Pod": _object(_POD_SPEC),
    "Node": _object(
        _fields(
            "podCIDR podCIDRs providerID unschedulable configSource externalID",
            taints=_fields("key value effect timeAdded"),
        ),
        _fields(
            "phase conditions addresses daemonEndpoints nodeInfo images volumesInUse volumesAttached config "
            "runtimeHandlers features",
            capacity=_AMOUNTS,
            allocatable=_AMOUNTS,
        ),
    ),
    "Deployment": _controller(
        "replicas strategy minReadySeconds revisionHistoryLimit paused progressDeadlineSeconds", _SELECTOR
    ),
    "ReplicaSet": _controller("replicas minReadySeconds", _SELECTOR),
    "ReplicationController": _controller("replicas minReadySeconds", None),
    "StatefulSet": _controller(
        "replicas volumeClaimTemplates serviceName podManagementPolicy updateStrategy revisionHistoryLimit "
        "minReadySeconds persistentVolumeClaimRetentionPolicy ordinals",
        _SELECTOR,
    ),
    "DaemonSet": _controller("updateStrategy minReadySeconds revisionHistoryLimit", _SELECTOR),
    "Job": _controller(
        "parallelism completions activeDeadlineSeconds podFailurePolicy successPolicy backoffLimit "
        "backoffLimitPerIndex maxFailedIndexes manualSelector ttlSecondsAfterFinished completionMode suspend "
        "podReplacementPolicy managedBy",
        _SELECTOR,
    ),
    "LimitRange": _object(_fields(limits=_LIMIT)),
    "PodDisruptionBudget": _object(
        _fields("minAvailable maxUnavailable unhealthyPodEvictionPolicy", selector=_SELECTOR)
    ),
    "PriorityClass": _fields("apiVersion kind value globalDefault description preemptionPolicy", metadata=_METADATA),
    "RuntimeClass": _fields(
        "apiVersion kind handler",
        metadata=_METADATA,
        overhead=_fields(podFixed=_AMOUNTS),
        scheduling=_fields("nodeSelector", tolerations=_TOLERATION),
    ),
}


def check_spelling(obj: ApiObject, report: Report) -> None:
    """Report an object's unknown fields. The nodes and bound pods of a dump are numerous and already validated."""
    if obj.kind not in SCHEMAS or (obj.has_uid and (obj.kind == "Node" or obj.spec.get("nodeName"))):
        return
    for path, hint in _unknown_fields(obj.content, SCHEMAS[obj.kind]):
        report.add("unknown-field", f"{path.removeprefix('.')} in {obj.title}{hint}")


def _unknown_fields(value: Any, schema: Schema) -> Iterator[tuple[str, str]]:
    """Yield the relative path of each unknown field, and a hint."""
    if isinstance(value, list):
        for number, item in enumerate(value):
            for path, hint in _unknown_fields(item, schema):
                yield f"[{number}]{path}", hint
    elif isinstance(value, dict):
        for key, child in value.items():
            if inner := schema.get(key):
                for path, hint in _unknown_fields(child, inner):
                    yield f".{key}{path}", hint
            elif key not in schema and not (schema is _AMOUNTS and is_tracked_resource(str(key))):
                # Wrong indentation can turn a value into a key.
                name = str(key) if describe(key) == repr(key) else "<invalid name>"
                yield f".{name}", _hint(name, tuple(schema))


@lru_cache(maxsize=256)
def _hint(name: str, known: tuple[str, ...]) -> str:
    if name in _POD_SPEC or name in _CONTAINER or name in _RESOURCES:
        return " (check its indentation)"
    options = {option.casefold().rpartition("/")[2]: option for option in known}
    nearest = get_close_matches(name.casefold(), options, n=1)
    return f" (did you mean {options[nearest[0]]}?)" if nearest else ""

"""Drop the parts of Kubernetes objects that scheduling does not need, to save memory and to leave out secrets.

The rules are functions from a JSON value to a smaller one. They never modify their argument, and they pass on a value
of an unexpected type, so that the reader can report it.

A pruned pod template must still show whether a manifest changes it. So it gets the annotation TEMPLATE_DIGESTS, of the
form SPEC-ANNOTATIONS: a digest of the whole spec, and a digest of the annotations that a snapshot drops. Each part is
empty if nothing of that kind is dropped.
"""

import json
import marshal
import sys
from collections.abc import Callable, Mapping
from typing import Any, Final

from k8slab.datasets.kubernetes.fingerprints import ResultsByContent
from k8slab.datasets.kubernetes.key_references import REQUIRED_KEYS, hashed_keys
from k8slab.datasets.kubernetes.kinds.components import COMPONENT_KINDS, FLAGS_ANNOTATION, autoscaler_flags
from k8slab.datasets.kubernetes.kinds.merging import APPLIED_FIELDS, LAST_APPLIED, RESTARTED_AT, field_names
from k8slab.datasets.kubernetes.kinds.template_form import TEMPLATE_DIGESTS, canonical, digest
from k8slab.domain.ports.object_store import Body

Rule = Callable[[Any], Any]

# Volumes of these types affect neither placement nor eviction.
_CONFIGURATION_VOLUMES: Final = frozenset({"projected", "configMap", "secret", "downwardAPI", "gitRepo"})
_ROUTINE_CONDITIONS: Final = ("PodReadyToStartContainers", "Initialized", "ContainersReady")
# A Deployment and its current ReplicaSet have the same template.
_SPEC_FORMS: Final[ResultsByContent[tuple[Any, str]]] = ResultsByContent()
_MAX_SHARED_VALUES: Final = 100_000
# Sharing the parts of a smaller value would take more time than the memory is worth.
_SMALL_VALUE_BYTES: Final = 256
# Counts the templates of a DaemonSet. Its pods have the number as their label pod-template-generation.
DAEMON_GENERATION: Final = "deprecated.daemonset.template.generation"
# The annotations that a snapshot keeps.
_SCHEDULING_ANNOTATIONS: Final = (
    DAEMON_GENERATION,
    RESTARTED_AT,
    "ALIYUN_COM_GPU_MEM_IDX",
    "alibabacloud.com/gpu-",
    "batch.kubernetes.io/job-completion-index",
    "cluster-autoscaler.kubernetes.io/",
    "cluster.x-k8s.io/deployment-name",
    "cluster.x-k8s.io/machine",
    "cluster.x-k8s.io/owner-name",
    "controller.kubernetes.io/pod-deletion-cost",
    "descheduler.alpha.kubernetes.io/",
    "k8slab.io/",
    "karpenter.sh/do-not-",
    "karpenter.sh/nodepool-hash",
    "kubernetes.io/config.mirror",
    "kubernetes.io/config.source",
    "machine.openshift.io/machine",
    "node.koordinator.sh/raw-allocatable",
    "openshift.io/node-selector",
    "pod-group.scheduling.sigs.k8s.io",
    "pv.kubernetes.io/",
    "resource.kubernetes.io/",
    "scheduler.alpha.kubernetes.io/defaultTolerations",
    "scheduler.alpha.kubernetes.io/node-selector",
    "scheduler.alpha.kubernetes.io/tolerationsWhitelist",
    "scheduling.k8s.io/",
    "scheduling.volcano.sh/",
    "scheduling.x-k8s.io/",
    "storage.alpha.kubernetes.io/migrated-plugins",
    "storageclass.beta.kubernetes.io/is-default-class",
    "storageclass.kubernetes.io/is-default-class",
    "volume.beta.kubernetes.io/storage-",
    "volume.kubernetes.io/",
)
# A snapshot also keeps these, but not in templates, where that would change the digests that earlier snapshots hold.
_CONTROLLER_ANNOTATIONS: Final = (
    "configmap.reloader.stakater.com/",
    "downscaler/",
    "goldilocks.fairwinds.com/vpa-",
    "kueue.x-k8s.io/",
    "oci.oraclecloud.com/instancepool-id",
    "oci.oraclecloud.com/node-pool-id",
    "reloader.stakater.com/auto",
    "secret.reloader.stakater.com/",
)


def _for_objects(rule: Callable[[dict[str, Any]], dict[str, Any]]) -> Rule:
    """Extend a rule for one object to lists of objects and to other values."""

    def apply(value: Any) -> Any:
        if type(value) is list:
            return [rule(item) if type(item) is dict else item for item in value]
        return rule(value) if type(value) is dict else value

    return apply


def _only(names: str = "", /, **inner: Rule) -> Rule:
    """Return a rule that keeps only the named fields, and applies further rules to those in `inner`."""
    kept = (*names.split(), *inner)

    def keep(value: dict[str, Any]) -> dict[str, Any]:
        fields = {name: value[name] for name in kept if name in value}
        return _apply(fields, inner) if inner else fields

    return _for_objects(keep)


def _without(names: str = "", /, **inner: Rule) -> Rule:
    """Return a rule that drops the named fields, and applies further rules to those in `inner`."""
    dropped = frozenset(names.split())

    def drop(value: dict[str, Any]) -> dict[str, Any]:
        fields = value.copy()
        for name in dropped.intersection(value):
            del fields[name]
        return _apply(fields, inner) if inner else fields

    return _for_objects(drop)


def _apply(fields: dict[str, Any], rules: dict[str, Rule]) -> dict[str, Any]:
    for name, rule in rules.items():
        if name in fields:
            fields[name] = rule(fields[name])
    return fields


def _unless(is_dropped: Callable[[dict[str, Any]], bool], rule: Rule) -> Rule:
    """Return a rule that drops some objects of a list, and applies `rule` to the others."""

    def apply(value: Any) -> Any:
        if type(value) is not list:
            return value
        return rule([item for item in value if type(item) is not dict or not is_dropped(item)])

    return apply


def _applied_fields(annotations: dict[str, Any]) -> dict[str, Any]:
    """Reduce the last applied manifest to the field names of its spec, which a later apply needs."""
    kept = {name: text for name, text in annotations.items() if name != LAST_APPLIED}
    try:
        names = field_names(json.loads(annotations[LAST_APPLIED])["spec"])
    except KeyError, TypeError, ValueError, RecursionError:
        return kept
    return {**kept, APPLIED_FIELDS: json.dumps({"spec": names}, separators=(",", ":"))}


_METADATA: Final = _without("managedFields", annotations=_without(LAST_APPLIED))
_PROBE: Final = _without("exec httpGet tcpSocket grpc")
_VOLUME_SOURCES: Final = {"csi": _without("volumeAttributes"), "flexVolume": _without("options")}


def _pod_spec(also_dropped: str = "", **inner: Rule) -> Rule:
    """Return the rule for a pod spec. Both arguments apply to the spec and to each of its containers."""
    container = _without(
        "env envFrom command args workingDir lifecycle volumeMounts volumeDevices resizePolicy "
        f"terminationMessagePath terminationMessagePolicy stdin stdinOnce tty {also_dropped}",
        livenessProbe=_PROBE,
        readinessProbe=_PROBE,
        startupProbe=_PROBE,
        **inner,
    )
    return _without(
        f"ephemeralContainers imagePullSecrets hostAliases dnsConfig {also_dropped}",
        containers=container,
        initContainers=container,
        volumes=_unless(lambda volume: not _CONFIGURATION_VOLUMES.isdisjoint(volume), _without(**_VOLUME_SOURCES)),
        **inner,
    )


# The rule for the spec in a pod template.
_POD_SPEC: Final = _pod_spec("securityContext imagePullPolicy")
# A pod keeps its security contexts, which show whether Pod Security admission accepts its replacement.
# It also keeps its pull policies. In a template, they would change the digests that earlier snapshots hold.
_SPEC_OF_POD: Final = _pod_spec(securityContext=_without(windowsOptions=_only("hostProcess")))
_STATE: Final = _only(terminated=_only("reason"))
_CONTAINER_STATUS: Final = _only("name resources allocatedResources ready restartCount", state=_STATE, lastState=_STATE)
_CONDITION: Final = _only("type status reason lastTransitionTime")
# The latest heartbeat tells when a dump was taken.
_NODE_CONDITION: Final = _only("type status reason lastTransitionTime lastHeartbeatTime")
_POD_STATUS: Final = _without(
    "message hostIP hostIPs podIP podIPs ephemeralContainerStatuses",
    conditions=_unless(lambda condition: condition.get("type") in _ROUTINE_CONDITIONS, _CONDITION),
    containerStatuses=_CONTAINER_STATUS,
    initContainerStatuses=_CONTAINER_STATUS,
)


def template_identity(template: Mapping[str, Any]) -> tuple[Any, dict[str, str], str]:
    """Return what tells pod templates apart, besides their labels, whether or not they have been pruned.

    The result has three parts: the canonical form of the pruned spec, the annotations that a snapshot keeps, and the
    value of TEMPLATE_DIGESTS. A template that is already pruned supplies the digests that it has stored.
    """
    metadata = template.get("metadata")
    spec = template.get("spec") or {}
    given = metadata.get("annotations") if isinstance(metadata, Mapping) else None
    annotations = canonical(given, "annotations") if isinstance(given, Mapping) else {}
    stored_digests = annotations.pop(TEMPLATE_DIGESTS, "")
    stored_spec_digest, _, stored_annotations_digest = stored_digests.partition("-")
    kept = {name: text for name, text in annotations.items() if name.startswith(_SCHEDULING_ANNOTATIONS)}
    dropped = {name: text for name, text in annotations.items() if name not in kept}
    pruned_spec, new_spec_digest = _SPEC_FORMS.get(spec, lambda: _spec_forms(spec))

    # A part that has nothing to drop may have been pruned before, so its stored digest applies.
    spec_digest = new_spec_digest or stored_spec_digest
    annotations_digest = digest(dropped) if dropped else stored_annotations_digest
    return pruned_spec, kept, f"{spec_digest}-{annotations_digest}"


def _spec_forms(spec: Any) -> tuple[Any, str]:
    """Return the canonical form of a pruned spec, and the digest of the whole spec if that has more fields."""
    whole = canonical(spec)
    pruned = canonical(_POD_SPEC(spec))
    return pruned, "" if whole == pruned else digest(whole)


def _template(template: dict[str, Any]) -> dict[str, Any]:
    """Prune a pod template, and record digests by which a change to the dropped parts can be detected."""
    pruned: dict[str, Any] = _without(metadata=_METADATA, spec=_POD_SPEC)(template)
    metadata = pruned.get("metadata") or {}
    _, _, digests = template_identity(template)
    # With "-", both digests are empty, so there is nothing to record. Malformed metadata is left for the reader.
    if digests == "-" or type(metadata) is not dict or type(metadata.get("annotations") or {}) is not dict:
        return pruned
    annotations = {**(metadata.get("annotations") or {}), TEMPLATE_DIGESTS: digests}
    return {**pruned, "metadata": {**metadata, "annotations": annotations}}


def _controller(spec: Rule) -> Rule:
    metadata = _without("managedFields", annotations=_for_objects(_applied_fields))
    return _without(metadata=metadata, spec=spec, status=_without(conditions=_CONDITION))


_CONTROLLER_KINDS: Final = ("Deployment", "ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet", "Job")
_CLAIM_SPEC: Final = _without(devices=_without("config"))
_SERVICE_PORT: Final = _only("nodePort name port protocol targetPort")
_RULES: Final = {
    "Pod": _without(metadata=_METADATA, spec=_SPEC_OF_POD, status=_POD_STATUS),
    "Node": _without(metadata=_METADATA, status=_without("addresses daemonEndpoints", conditions=_NODE_CONDITION)),
    **dict.fromkeys(_CONTROLLER_KINDS, _controller(_without(template=_for_objects(_template)))),
    "CronJob": _without(
        metadata=_METADATA,
        spec=_without(jobTemplate=_without(metadata=_METADATA, spec=_without(template=_for_objects(_template)))),
    ),
    "Workload": _without(
        metadata=_METADATA,
        spec=_without(podSets=_without(template=_without(metadata=_METADATA, spec=_POD_SPEC))),
        status=_without("admissionChecks", conditions=_CONDITION),
    ),
    # Quotas count load balancers and node ports, and endpoints depend on the target ports.
    "Service": _without(
        "status", metadata=_METADATA, spec=_only("selector type allocateLoadBalancerNodePorts", ports=_SERVICE_PORT)
    ),
    "PersistentVolume": _without(metadata=_METADATA, spec=_without(**_VOLUME_SOURCES)),
    "StorageClass": _without("parameters mountOptions", metadata=_METADATA),
    "VolumeAttachment": _without(metadata=_METADATA, status=_only("attached")),
    "DeviceClass": _without(metadata=_METADATA, spec=_without("config")),
    "ResourceClaim": _without(metadata=_METADATA, spec=_CLAIM_SPEC, status=_without("devices", allocation=_CLAIM_SPEC)),
    "ResourceClaimTemplate": _without(metadata=_METADATA, spec=_without(spec=_CLAIM_SPEC)),
}
_OTHER: Final = _without(metadata=_METADATA)
_RULES_WITH_WHOLE_TEMPLATES: Final = {
    **_RULES,
    **dict.fromkeys(_CONTROLLER_KINDS, _controller(_without())),
    "CronJob": _OTHER,
}


def prune(body: Body, kind: str = "", *, whole_templates: bool = False) -> dict[str, Any]:
    """Return an object without environment, commands, mounts, messages and managed fields.

    `kind` applies if the object has none. The flags of cluster-autoscaler that affect decisions become an annotation.
    `whole_templates` leaves the pod templates of controllers as they are, which saves computing their digests.

    >>> prune({"kind": "Pod", "spec": {"containers": [{"name": "web", "env": [{"name": "KEY", "value": "1"}]}]}})
    {'kind': 'Pod', 'spec': {'containers': [{'name': 'web'}]}}
    """
    kind = str(body.get("kind") or kind)
    rules = _RULES_WITH_WHOLE_TEMPLATES if whole_templates else _RULES
    pruned: dict[str, Any] = rules.get(kind, _OTHER)(body)
    flags = autoscaler_flags(body) if kind in COMPONENT_KINDS else None
    return pruned if flags is None else _annotated(pruned, FLAGS_ANNOTATION, json.dumps(flags.essential()))


def _annotated(body: dict[str, Any], key: str, value: str) -> dict[str, Any]:
    metadata = body.get("metadata")
    if type(metadata) is not dict or type(metadata.get("annotations") or {}) is not dict:
        return body
    return {**body, "metadata": {**metadata, "annotations": {**(metadata.get("annotations") or {}), key: value}}}


def redact(body: Body) -> dict[str, Any]:
    """Like `prune`, but also drop every annotation that scheduling does not use, including those of templates.

    A controller keeps hashes of the keys that its pods require of Secrets and ConfigMaps. A Deployment stands for its
    ReplicaSets.
    """
    pruned = prune(body)
    if (
        body.get("kind") in (*_CONTROLLER_KINDS, "CronJob")
        and body["kind"] != "ReplicaSet"
        and (keys := hashed_keys(body))
    ):
        pruned = _annotated(pruned, REQUIRED_KEYS, keys)
    redacted: dict[str, Any] = _filter_annotations(pruned)
    if "metadata" in pruned:
        kept = (*_SCHEDULING_ANNOTATIONS, *_CONTROLLER_ANNOTATIONS)
        redacted["metadata"] = _filter_annotations(pruned["metadata"], kept)
    return redacted


def _filter_annotations(value: Any, prefixes: tuple[str, ...] = _SCHEDULING_ANNOTATIONS) -> Any:
    if type(value) is list:
        return [_filter_annotations(item, prefixes) for item in value]
    if type(value) is not dict:
        return value
    fields = {name: _filter_annotations(child, prefixes) for name, child in value.items()}
    if type(annotations := fields.get("annotations")) is dict:
        del fields["annotations"]
        if kept := {name: text for name, text in annotations.items() if name.startswith(prefixes)}:
            fields["annotations"] = kept
    return fields


class ObjectShrinker:
    """Prunes the objects of a large input, and lets equal parts of them share memory.

    The pods of a controller differ in little more than name, node and timestamps. The results must not be modified.
    See `prune` for `whole_templates`.
    """

    def __init__(self, *, whole_templates: bool = False) -> None:
        self._whole_templates = whole_templates
        # The one shared copy of each list or dict, by its serialized form.
        self._shared: dict[bytes, Any] = {}

    def __call__(self, item: Any, document: Body | None = None) -> Any:
        """Return an object in compact form. If it has no kind, it takes that of the list `document`."""
        if type(item) is not dict:
            return item
        if len(self._shared) > _MAX_SHARED_VALUES:
            self._shared.clear()
        kind = str((document or {}).get("kind", "")).removesuffix("List")
        pruned = prune(item, kind, whole_templates=self._whole_templates)
        # Metadata, spec and status as a whole are rarely equal, so sharing starts one level below.
        return {
            sys.intern(name): self._share_fields(part) if type(part) is dict else part for name, part in pruned.items()
        }

    def _share_fields(self, fields: dict[str, Any]) -> dict[str, Any]:
        shared = {}
        for name, value in fields.items():
            if type(value) is str:  # Most fields are strings, which are not worth a call.
                shared[sys.intern(name)] = sys.intern(value)
            elif name == "template" and self._whole_templates:  # These are large, and nearly all differ.
                shared["template"] = value
            else:
                shared[sys.intern(name)] = self._share(value)
        return shared

    def _share(self, value: Any) -> Any:
        """Return the shared copy of a value. The first of several equal values becomes that copy."""
        if type(value) is str:
            return sys.intern(value)
        if type(value) is not dict and type(value) is not list:
            return value
        key = marshal.dumps(value, 2)  # Later formats depend on reference counts.
        shared = self._shared.get(key)
        if shared is not None:
            return shared
        if len(key) > _SMALL_VALUE_BYTES:
            value = self._share_fields(value) if type(value) is dict else list(map(self._share, value))
        self._shared[key] = value
        return value

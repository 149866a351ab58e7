"""The kinds that are not read, and that are known to have no effect on pods.

A kind that is not read, not listed here and not a custom workload (`custom`) is unknown. The API group is part of a
kind's identity, because other groups also have a Role, a Secret or a Gateway.
"""

from collections.abc import Collection, Mapping
from typing import Final

from k8slab.datasets.kubernetes.fields import ApiObject, Fields

# By API group. Kueue's kinds are absent on purpose: all of them can change which pods exist.
_BUILT_IN: Final = {
    "": "ConfigMap Endpoints Event PodTemplate Secret ServiceAccount",
    "apiextensions.k8s.io": "CustomResourceDefinition",
    "apiregistration.k8s.io": "APIService",
    "apps": "ControllerRevision",
    "certificates.k8s.io": "CertificateSigningRequest ClusterTrustBundle",
    "coordination.k8s.io": "Lease",
    "discovery.k8s.io": "EndpointSlice",
    "events.k8s.io": "Event",
    "extensions": "Ingress NetworkPolicy",
    "flowcontrol.apiserver.k8s.io": "FlowSchema PriorityLevelConfiguration",
    "networking.k8s.io": "Ingress IngressClass IPAddress NetworkPolicy ServiceCIDR",
    "rbac.authorization.k8s.io": "ClusterRole ClusterRoleBinding Role RoleBinding",
    "storage.k8s.io": "VolumeAttributesClass",
}
# Gateway of gateway.networking.k8s.io is absent, because most implementations create a Deployment for each.
_CUSTOM: Final = {
    "argoproj.io": "AnalysisTemplate ClusterAnalysisTemplate",
    "bitnami.com": "SealedSecret",
    "cert-manager.io": "Certificate ClusterIssuer Issuer",
    "cilium.io": "CiliumNetworkPolicy CiliumClusterwideNetworkPolicy",
    "cloud.google.com": "BackendConfig",
    "configuration.konghq.com": "KongClusterPlugin KongConsumer KongPlugin",
    "elbv2.k8s.aws": "IngressClassParams TargetGroupBinding",
    "external-secrets.io": "ClusterExternalSecret ClusterSecretStore ExternalSecret PushSecret SecretStore",
    "externaldns.k8s.io": "DNSEndpoint",
    "gateway.networking.k8s.io": "BackendTLSPolicy GatewayClass GRPCRoute HTTPRoute ReferenceGrant TCPRoute TLSRoute "
    "UDPRoute",
    "grafana.integreatly.org": "GrafanaDashboard GrafanaDatasource GrafanaFolder",
    "keda.sh": "ClusterTriggerAuthentication TriggerAuthentication",
    "monitoring.coreos.com": "AlertmanagerConfig PodMonitor Probe PrometheusRule ScrapeConfig ServiceMonitor",
    "monitoring.googleapis.com": "ClusterPodMonitoring PodMonitoring",
    "networking.gke.io": "FrontendConfig HealthCheckPolicy ManagedCertificate",
    "networking.istio.io": "DestinationRule EnvoyFilter Gateway ServiceEntry Sidecar VirtualService",
    "operator.victoriametrics.com": "VMPodScrape VMRule VMServiceScrape",
    "projectcontour.io": "HTTPProxy",
    "route.openshift.io": "Route",
    "secrets-store.csi.x-k8s.io": "SecretProviderClass",
    "security.istio.io": "AuthorizationPolicy PeerAuthentication RequestAuthentication",
    "snapshot.storage.k8s.io": "VolumeSnapshot VolumeSnapshotClass",
    "telemetry.istio.io": "Telemetry",
    "traefik.io": "IngressRoute IngressRouteTCP Middleware ServersTransport TLSOption TLSStore",
}
# As (group, kind).
NO_EFFECT_KINDS: Final = frozenset(
    (group, kind) for group, kinds in (_BUILT_IN | _CUSTOM).items() for kind in kinds.split()
)
_BUILT_IN_NAMES: Final = frozenset(kind for kinds in _BUILT_IN.values() for kind in kinds.split())

ADMISSION_GROUP: Final = "admissionregistration.k8s.io"
ADMISSION_KINDS: Final = (
    "MutatingWebhookConfiguration",
    "ValidatingWebhookConfiguration",
    "MutatingAdmissionPolicy",
    "MutatingAdmissionPolicyBinding",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionPolicyBinding",
)
# The resources of the core group whose admission cannot change or reject a pod.
_INERT_RESOURCES: Final = frozenset({"configmaps", "endpoints", "events", "secrets", "services"})
# Text in the keys or values of a ConfigMap -> the component that reads it to place or evict pods.
_COMPONENT_SETTINGS: Final = {
    "kind: KubeSchedulerConfiguration": "kube-scheduler",
    "DeschedulerPolicy": "the descheduler",
    "volcano-scheduler.conf": "Volcano",
    "schedulerConfigs:": "Volcano",
    "queues.yaml": "YuniKorn",
    "timeSlicing:": "a GPU device plugin",
    "mig-configs:": "a GPU device plugin",
}
# The same for the ConfigMaps that a component finds by their name, which may have a revision as its suffix.
_COMPONENT_CONFIG_MAPS: Final = {
    "cluster-autoscaler-priority-expander": "cluster-autoscaler",
    "istio-sidecar-injector": "Istio's sidecar injector",
    "karpenter-global-settings": "Karpenter",
    "linkerd-config": "Linkerd's sidecar injector",
}


def api_group(api_version: str) -> str:
    """Return the group of an apiVersion, which is "" for the core group."""
    return api_version.rpartition("/")[0]


def has_no_effect(kind: str, api_version: str) -> bool:
    """Return whether a kind is listed as having no effect on pods. Without an apiVersion, it must be built in."""
    if not api_version:
        return kind in _BUILT_IN_NAMES
    return (api_group(api_version), kind) in NO_EFFECT_KINDS


def is_admission_kind(kind: str, api_version: str) -> bool:
    """Return whether a kind configures admission webhooks or policies."""
    return kind in ADMISSION_KINDS and (not api_version or api_group(api_version) == ADMISSION_GROUP)


def may_affect_pods(admission: ApiObject, modeled_groups: Collection[str]) -> bool:
    """Return whether a webhook configuration, an admission policy or a binding may change or reject modeled objects."""
    if admission.kind == "ValidatingAdmissionPolicyBinding":
        actions = admission.spec.texts("validationActions")
        return not actions or "Deny" in actions
    if admission.kind.endswith("WebhookConfiguration"):
        rules = [rule for webhook in admission.root.items("webhooks") for rule in webhook.items("rules")]
    else:
        rules = admission.spec.inside("matchConstraints").items("resourceRules")
    return not rules or any(_matches_modeled_resource(rule, modeled_groups) for rule in rules)


def _matches_modeled_resource(rule: Fields, modeled_groups: Collection[str]) -> bool:
    resources = rule.texts("resources")
    if resources and _INERT_RESOURCES.issuperset(resources):
        return False
    groups = rule.texts("apiGroups")
    return not groups or any(group == "*" or group in modeled_groups for group in groups)


def configured_component(config_map: ApiObject) -> str:
    """Return the scheduler or other such component whose settings a ConfigMap holds, or ""."""
    for prefix, component in _COMPONENT_CONFIG_MAPS.items():
        if str(config_map.metadata.get("name")).startswith(prefix):
            return component
    data = config_map.content.get("data")
    if not isinstance(data, Mapping):
        return ""
    texts = [str(text) for entry in data.items() for text in entry]
    for marker, component in _COMPONENT_SETTINGS.items():
        if any(marker in text for text in texts):
            return component
    return ""

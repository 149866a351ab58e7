"""The combinations of settings with which the descheduler exits at its start.

Based on the validation.go of each plugin, and on pkg/descheduler/policyconfig.go.
"""

from typing import Final, Never

from k8slab.datasets.kubernetes.fields import Fields
from k8slab.domain.disruption import descheduler_policy as names
from k8slab.errors import InputError, UnknownName

_OLDER_FLAGS: Final = (
    "evictLocalStoragePods", "evictDaemonSetPods", "evictSystemCriticalPods", "evictFailedBarePods", "ignorePvcPods",
    "ignorePodsWithoutPDB",
)  # fmt: skip
_STATES: Final = {
    names.RESTARTS: ("Running", "CrashLoopBackOff"),
    names.LIFETIME: (
        "Running", "Pending", "Succeeded", "Failed", "Unknown", "NodeAffinity", "NodeLost", "Shutdown",
        "UnexpectedAdmissionError", "PodInitializing", "ContainerCreating", "ImagePullBackOff", "CrashLoopBackOff",
        "CreateContainerConfigError", "ErrImagePull", "CreateContainerError", "InvalidImageName", "OOMKilled", "Error",
        "Completed", "DeadlineExceeded", "Evicted", "ContainerCannotRun", "StartError",
    ),
}  # fmt: skip


def check_evictor(arguments: Fields) -> None:
    """Raise InputError for invalid arguments of the DefaultEvictor."""
    lists = arguments.inside("podProtections")
    for key in ("defaultDisabled", "extraEnabled"):
        entries = lists.texts(key)
        if len(set(entries)) < len(entries):
            _refuse(lists, key, "has an entry twice")
        if entries and (flag := next(filter(arguments.flag, _OLDER_FLAGS), "")):
            _refuse(lists, key, f"cannot be combined with {flag}")
    threshold = arguments.inside("priorityThreshold")
    if threshold.text("name") and threshold.get("value") is not None:
        _refuse(threshold, "name", "cannot be combined with value")
    if threshold.text("name") == "system-node-critical":
        _refuse(threshold, "name", "is above system-cluster-critical")


def check_strategy(name: str, arguments: Fields) -> None:
    """Raise InputError for invalid arguments of a strategy."""
    if arguments.texts("includedTaints") and arguments.texts("excludedTaints"):
        _refuse(arguments, "includedTaints", "cannot be combined with excludedTaints")
    for state in arguments.texts("states"):
        if state not in _STATES[name]:
            raise UnknownName("value", state, _STATES[name], f"In {arguments.where('states')}.")
    has_filter = any(arguments.get(key) for key in ("states", "conditions", "exitCodes"))
    if name == names.LIFETIME and not has_filter and arguments.get("maxPodLifeTimeSeconds") is None:
        _refuse(arguments, "maxPodLifeTimeSeconds", "is missing, and so are states, conditions and exitCodes")


def check_metrics_providers(policy: Fields) -> None:
    """Raise InputError for invalid sources of metrics, which are checked even if no strategy uses them."""
    providers = policy.items("metricsProviders")
    sources = [provider.text("source") for provider in providers]
    if len(set(sources)) < len(sources):
        _refuse(policy, "metricsProviders", "has a source twice")
    if "KubernetesMetrics" in sources and policy.inside("metricsCollector").flag("enabled"):
        _refuse(policy, "metricsCollector", "cannot be combined with the source KubernetesMetrics")
    for provider in providers:
        if provider.text("source") == "Prometheus" and not provider.inside("prometheus").text("url"):
            _refuse(provider, "prometheus.url", "is missing")


def _refuse(fields: Fields, key: str, problem: str) -> Never:
    raise InputError(f"{fields.where(key)} {problem}. The descheduler would exit at its start")

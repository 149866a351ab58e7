"""The command line of cluster-autoscaler: the flags of version 1.36, and the flags removed since 1.25."""

import shlex
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from k8slab.domain.cluster.api_parsing import expect_list
from k8slab.domain.node_autoscaling.node_template import GROUP_LABEL
from k8slab.errors import InputError
from k8slab.units import configured_duration_ns

_BOOLEANS: Final = {
    **dict.fromkeys(("1", "t", "T", "true", "TRUE", "True"), True),
    **dict.fromkeys(("0", "f", "F", "false", "FALSE", "False"), False),
}


class GroupBounds(NamedTuple):
    """The name of a node group at its cloud provider, and its size limits."""

    name: str
    min_size: int
    max_size: int

    def __str__(self) -> str:
        return f"{self.min_size}:{self.max_size}:{self.name}"


def _group_bounds(text: str) -> GroupBounds:
    min_size, max_size, name = text.split(":", 2)
    if not (name and 0 <= int(min_size) <= int(max_size)):
        raise ValueError(text)
    return GroupBounds(name, int(min_size), int(max_size))


def _boolean(text: str) -> bool:
    if text not in _BOOLEANS:
        raise ValueError(text)
    return _BOOLEANS[text]


def _duration(text: str) -> str:
    """Check a Go duration, and return it as text for `ClusterAutoscaler`."""
    configured_duration_ns(text)
    return "0s" if text.endswith("0") else text  # Only zero may lack a unit.


_EXPECTED: Final[dict[Callable[[str], Any], str]] = {
    _boolean: "true or false",
    _duration: "a duration such as 10m",
    configured_duration_ns: "a duration such as 10m",
    _group_bounds: "MIN:MAX:NAME",
    int: "an integer",
    float: "a number",
}

# By flag: the argument of ClusterAutoscaler, and the parser of the value.
_SETTINGS: Final[dict[str, tuple[str, Callable[[str], Any]]]] = {
    "balance-similar-node-groups": ("balance_similar_node_groups", _boolean),
    "blocking-system-pod-distruption-timeout": ("blocking_system_pod_timeout", _duration),
    "cores-total": ("cores_total", str),
    "expander": ("expander", str),
    "expendable-pods-priority-cutoff": ("expendable_pods_priority_cutoff", int),
    "ignore-daemonsets-utilization": ("ignore_daemonsets_utilization", _boolean),
    "ignore-mirror-pods-utilization": ("ignore_mirror_pods_utilization", _boolean),
    "max-bulk-soft-taint-count": ("max_bulk_soft_taint_count", int),
    "max-drain-parallelism": ("max_drain_parallelism", int),
    "max-empty-bulk-delete": ("max_scale_down_parallelism", int),
    "max-node-provision-time": ("max_node_provision_time", _duration),
    "max-nodes-per-scaleup": ("max_nodes_per_scale_up", int),
    "max-nodes-total": ("max_nodes_total", int),
    "max-scale-down-parallelism": ("max_scale_down_parallelism", int),
    "max-total-unready-percentage": ("max_unready_percent", float),
    "memory-total": ("memory_total", str),
    "new-pod-scale-up-delay": ("new_pod_delay", _duration),
    "ok-total-unready-count": ("ok_unready", int),
    "scale-down-delay-after-add": ("delay_after_add", _duration),
    "scale-down-delay-after-delete": ("delay_after_delete", _duration),
    "scale-down-delay-after-failure": ("delay_after_failure", _duration),
    "scale-down-enabled": ("scale_down", _boolean),
    "scale-down-gpu-utilization-threshold": ("gpu_utilization_threshold", float),
    "scale-down-unneeded-time": ("unneeded_time", _duration),
    "scale-down-unready-enabled": ("scale_down_unready_enabled", _boolean),
    "scale-down-unready-time": ("unready_time", _duration),
    "scale-down-utilization-threshold": ("utilization_threshold", float),
    "scan-interval": ("scan_interval", _duration),
    "skip-nodes-with-custom-controller-pods": ("skip_nodes_with_custom_controller_pods", _boolean),
    "skip-nodes-with-local-storage": ("skip_nodes_with_local_storage", _boolean),
    "skip-nodes-with-system-pods": ("skip_nodes_with_system_pods", _boolean),
    "unremovable-node-recheck-timeout": ("unremovable_node_recheck_timeout", _duration),
}
# Flags that can affect decisions, but have no argument: the parser, and the value for which the model is right.
_UNMODELED: Final[dict[str, tuple[Callable[[str], Any], str]]] = {
    **dict.fromkeys((
        "async-node-groups", "capacity-buffer-pod-injection-enabled", "capacity-quotas-enabled",
        "daemonset-eviction-for-empty-nodes", "dynamic-node-delete-delay-after-taint-enabled",
        "enable-csi-node-aware-scheduling", "enable-proactive-scaleup", "enable-provisioning-requests",
        "enforce-node-group-min-size", "fastpath-binpacking-enabled", "force-delete-failed-nodes",
        "force-delete-unregistered-nodes", "frequent-loops-enabled", "node-autoprovisioning-enabled", "salvo-scale-up",
        "scale-down-delay-type-local", "scale-from-unschedulable",
    ), (_boolean, "false")),
    **dict.fromkeys((
        "daemonset-eviction-for-occupied-nodes", "enable-dynamic-resource-allocation", "force-ds",
        "gce-expander-ephemeral-storage-support", "parallel-drain", "scale-up-from-zero",
    ), (_boolean, "true")),
    **dict.fromkeys((
        "allowed-scheduler-names", "bypassed-scheduler-names", "drain-priority-config", "feature-gates", "gpu-total",
        "ignore-taint", "scheduler-config-file", "startup-taint", "startup-taint-prefix", "status-taint",
    ), (str, "")),
    "estimator": (str, "binpacking"),
    "initial-node-group-backoff-duration": (configured_duration_ns, "5m"),
    "max-allocatable-difference-ratio": (float, "0.05"),
    "max-binpacking-time": (configured_duration_ns, "5m"),
    "max-free-difference-ratio": (float, "0.05"),
    "max-graceful-termination-sec": (int, "600"),
    "max-node-group-backoff-duration": (configured_duration_ns, "30m"),
    "max-node-startup-time": (configured_duration_ns, "15m"),
    "max-nodegroup-binpacking-duration": (configured_duration_ns, "10s"),
    "max-pod-eviction-time": (configured_duration_ns, "2m"),
    "memory-difference-ratio": (float, "0.015"),
    "min-replica-count": (int, "0"),
    "node-delete-delay-after-taint": (configured_duration_ns, "5s"),
    "node-deletion-batcher-interval": (configured_duration_ns, "0s"),
    "node-deletion-candidate-ttl": (configured_duration_ns, "0s"),
    "node-deletion-delay-timeout": (configured_duration_ns, "2m"),
    "node-group-backoff-reset-timeout": (configured_duration_ns, "3h"),
    "node-info-cache-expire-time": (configured_duration_ns, "87600h"),
    "scale-down-simulation-timeout": (configured_duration_ns, "30s"),
}  # fmt: skip
# Flags for logs, connections and leader election, flags that only tune an unmodeled feature, and unused flags.
_SWITCHES_WITHOUT_EFFECT: Final = (
    "add-dir-header", "alsologtostderr", "aws-use-static-instance-list", "bulk-mig-instances-listing-enabled",
    "capacity-buffer-controller-enabled", "capacity-buffer-pod-dry-run-enabled", "check-capacity-batch-processing",
    "clusterapi-cloud-config-authoritative", "cordon-node-before-terminating", "debugging-snapshot-enabled",
    "emit-per-nodegroup-metrics", "leader-elect", "legacy-stderr-threshold-behavior", "log-json-split-stream",
    "log-text-split-stream", "logtostderr", "max-node-skip-eval-time-tracker-enabled",
    "node-removal-latency-tracking-enabled", "one-output", "parallel-scale-up", "profiling", "record-duplicated-events",
    "regional", "scaleup-simulation-for-skipped-node-groups-enabled", "skip-headers", "skip-log-headers",
    "write-status-configmap",
)  # fmt: skip
_OPTIONS_WITHOUT_EFFECT: Final = (
    "address", "alsologtostderrthreshold", "check-capacity-processor-instance",
    "check-capacity-provisioning-request-batch-timebox", "check-capacity-provisioning-request-max-batch-size",
    "cloud-config", "cloud-provider-gce-l7lb-src-cidrs", "cloud-provider-gce-lb-src-cidrs", "cluster-name",
    "cluster-snapshot-parallelism", "gce-concurrent-refreshes", "gce-mig-instances-min-refresh-wait-time",
    "grpc-expander-cert", "grpc-expander-url", "kube-api-content-type", "kube-client-burst", "kube-client-qps",
    "kubeconfig", "kubernetes", "leader-elect-lease-duration", "leader-elect-renew-deadline",
    "leader-elect-resource-lock", "leader-elect-resource-name", "leader-elect-resource-namespace",
    "leader-elect-retry-period", "lease-resource-name", "log-backtrace-at", "log-dir", "log-file", "log-file-max-size",
    "log-flush-frequency", "log-json-info-buffer-size", "log-text-info-buffer-size", "logging-format",
    "max-autoprovisioned-node-group-count", "max-bulk-soft-taint-time", "max-failing-time", "max-inactivity",
    "max-startup-time", "node-group-auto-discovery", "pod-injection-limit", "predicate-parallelism",
    "provisioning-request-initial-backoff-time", "provisioning-request-max-backoff-cache-size",
    "provisioning-request-max-backoff-time", "salvo-scale-up-budget", "scale-down-candidates-pool-min-count",
    "scale-down-candidates-pool-ratio", "scale-down-non-empty-candidates-count", "stderrthreshold",
    "user-agent", "v", "vmodule",
)  # fmt: skip
_OTHER_OPTIONS: Final = (
    "balancing-ignore-label", "balancing-label", "cloud-provider", "namespace", "nodes", "status-config-map-name",
)  # fmt: skip
KNOWN_FLAGS: Final = (*_SETTINGS, *_UNMODELED, *_SWITCHES_WITHOUT_EFFECT, *_OPTIONS_WITHOUT_EFFECT, *_OTHER_OPTIONS)
# The flags that need no value: "--flag" means "--flag=true".
_SWITCHES: Final = frozenset(
    [name for name, (_, parser) in _SETTINGS.items() if parser is _boolean]
    + [name for name, (parser, _) in _UNMODELED.items() if parser is _boolean]
    + [*_SWITCHES_WITHOUT_EFFECT]
)
# The labels that may differ between similar groups, by cloud provider.
_PROVIDER_LABELS: Final = {
    "aws": (
        "alpha.eksctl.io/instance-id", "alpha.eksctl.io/nodegroup-name", "eks.amazonaws.com/nodegroup",
        "k8s.amazonaws.com/eniConfig", "lifecycle", "topology.ebs.csi.aws.com/zone", "topology.k8s.aws/zone-id",
    ),
    "azure": (
        "agentpool", "aksEngineVersion", "creationSource", "kubernetes.azure.com/agentpool",
        "kubernetes.azure.com/consolidated-additional-properties", "kubernetes.azure.com/node-image-version",
        "poolName", "resourceNameSuffix", "topology.disk.csi.azure.com/zone",
    ),
    "gce": ("topology.gke.io/zone",),
}  # fmt: skip


@dataclass
class Flags:
    """A parsed command line.

    settings  : arguments of `ClusterAutoscaler`
    values    : all values of each known flag, by its name without dashes
    unmodeled : the flags, with their values, that can affect decisions and are ignored
    invalid   : a message for each known flag whose value is missing or invalid
    unknown   : the other arguments
    groups    : the groups that --nodes names
    """

    settings: dict[str, Any] = field(default_factory=dict)
    values: dict[str, list[str]] = field(default_factory=dict)
    unmodeled: list[str] = field(default_factory=list)
    invalid: list[str] = field(default_factory=list)
    unknown: list[str] = field(default_factory=list)
    groups: list[GroupBounds] = field(default_factory=list)

    def last(self, name: str, default: str = "") -> str:
        """Return the value of a flag that may be given once."""
        return self.values.get(name, [default])[-1]

    def essential(self) -> list[str]:
        """Return the arguments that can affect decisions, and unknown flags without their values."""
        kept = [name for name in self.values if name not in (*_SWITCHES_WITHOUT_EFFECT, *_OPTIONS_WITHOUT_EFFECT)]
        return [*(f"--{name}={value}" for name in kept for value in self.values[name]), *self.unknown_names()]

    def unknown_names(self) -> list[str]:
        """Return the unknown flags, without their values."""
        return [word.partition("=")[0] for word in self.unknown if word.startswith("-")]


def parse_flags(command: str | Sequence[str]) -> Flags:
    """Parse a command line, which may begin with the program. Raises InputError if it does not consist of words."""
    flags = Flags()
    for name, value in _named_values(_words(command), flags):
        flags.values.setdefault(name, []).append(value)
        try:
            _apply(name, value, flags)
        except InputError as error:
            flags.invalid.append(str(error))
    _drop_grpc_expander(flags)
    _add_balancing_labels(flags)
    return flags


def _apply(name: str, value: str, flags: Flags) -> None:
    if name == "nodes":
        flags.groups.append(_parsed(name, value, _group_bounds))
    elif name == "max-empty-bulk-delete":  # Its successor, --max-scale-down-parallelism, takes precedence.
        flags.settings.setdefault(_SETTINGS[name][0], _parsed(name, value, int))
    elif name in _SETTINGS:
        setting, parser = _SETTINGS[name]
        flags.settings[setting] = _parsed(name, value, parser)
    elif name in _UNMODELED:
        parser, modeled = _UNMODELED[name]
        if _parsed(name, value, parser) != parser(modeled):
            flags.unmodeled.append(f"--{name}={value}")


def _words(command: str | Sequence[str]) -> list[str]:
    if not isinstance(command, str):
        return list(expect_list(command, "flags", 'strings such as "--expander=priority"', str))
    try:
        return shlex.split(command.replace("\\\n", " "))
    except ValueError as error:
        raise InputError(f"flags: cannot split the command line: {error}") from None


def _named_values(words: list[str], flags: Flags) -> Iterator[tuple[str, str]]:
    """Yield the name and value of each known flag, and record all other words in `flags`."""
    remaining = deque(words)
    if remaining and not remaining[0].startswith("-") and remaining[0].endswith("cluster-autoscaler"):
        remaining.popleft()
    while remaining:
        word = remaining.popleft()
        name, has_value, value = word.lstrip("-").partition("=")
        name = name.replace("_", "-")
        if not word.startswith("-") or name not in KNOWN_FLAGS:
            flags.unknown.append(word)
        elif has_value:
            yield name, value
        elif name in _SWITCHES:
            yield name, "true"
        elif remaining:
            yield name, remaining.popleft()
        else:
            flags.invalid.append(f"{word} needs a value")


def _parsed(name: str, value: str, parser: Callable[[str], Any]) -> Any:
    try:
        return parser(value)
    except ValueError, InputError:
        raise InputError(f"--{name}={value}; expected {_EXPECTED[parser]}") from None


def _drop_grpc_expander(flags: Flags) -> None:
    """Remove the gRPC expander, which is not modeled, from the chain of expanders."""
    chain = flags.settings.get("expander", "").split(",")
    if "grpc" in chain:
        flags.unmodeled.append("grpc in --expander")
        flags.settings["expander"] = ",".join(name for name in chain if name != "grpc") or "random"


def _add_balancing_labels(flags: Flags) -> None:
    ignored = [*flags.values.get("balancing-ignore-label", ())]
    if provider := flags.last("cloud-provider"):
        # Real nodes lack the label that k8slab gives each group, so it must not distinguish groups.
        ignored += [GROUP_LABEL, *_PROVIDER_LABELS.get(provider, ())]
    if ignored or flags.settings.get("balance_similar_node_groups"):
        flags.settings["balancing_ignore_labels"] = tuple(dict.fromkeys(ignored))
    if "balancing-label" in flags.values:
        flags.settings["balancing_labels"] = tuple(flags.values["balancing-label"])

"""The few ConfigMaps that a snapshot gets by name: those of cluster-autoscaler, and the descheduler's policy."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from k8slab.datasets.kubernetes.kinds import components
from k8slab.domain.node_autoscaling.cluster_autoscaler.flags import Flags
from k8slab.domain.ports.object_store import AccessDenied, Body, ObjectKey, StoredObject, Unauthenticated

# The names in the descheduler's Helm chart and in its manifests. Its CronJob may have left no Job that tells.
_USUAL_POLICIES: Final = ("kube-system/descheduler", "kube-system/descheduler-policy-configmap")
_TIMEOUT_S: Final = 30.0


@dataclass
class ConfigMaps:
    """The ConfigMaps that were found, and NAMESPACE/NAME of those that RBAC forbids."""

    bodies: list[Body] = field(default_factory=list)
    forbidden: list[str] = field(default_factory=list)


class ConfigMapFinder:
    """Learns the names of the ConfigMaps from the workloads that `observe` sees."""

    def __init__(self) -> None:
        self._of_autoscaler: dict[str, None] = {}
        self._of_descheduler: dict[str, None] = {}

    def observe(self, body: Body) -> None:
        """Inspect an object that has not been pruned yet."""
        if body.get("kind") not in components.COMPONENT_KINDS:
            return
        if (flags := components.autoscaler_flags(body)) is not None:
            self._of_autoscaler |= dict.fromkeys(components.autoscaler_config_maps(flags))
        if (name := components.descheduler_config_map(body)) is not None:
            self._of_descheduler[name] = None

    def names(self) -> list[str]:
        """Return NAMESPACE/NAME of each ConfigMap. A managed autoscaler has no workload, and uses the usual names."""
        of_autoscaler = self._of_autoscaler or components.autoscaler_config_maps(Flags())
        return [*of_autoscaler, *(self._of_descheduler or _USUAL_POLICIES)]

    def fetch(self, get: Callable[[ObjectKey, float], StoredObject | None]) -> ConfigMaps:
        """Request each ConfigMap by its name, with a function of the key and a timeout in seconds."""
        result = ConfigMaps()
        for full_name in self.names():
            namespace, _, name = full_name.partition("/")
            try:
                stored = get(ObjectKey("ConfigMap", namespace, name), _TIMEOUT_S)
            except Unauthenticated:
                raise
            except AccessDenied:
                result.forbidden.append(full_name)
                continue
            if stored is not None and (reduced := _reduced(stored.body))["data"]:
                result.bodies.append(reduced)
        return result


def _reduced(body: Body) -> Body:
    """Return a ConfigMap with only its identity and the entries that are read."""
    entries = (body.get("data") or {}).items()
    data = {key: text for key, text in entries if key in ("status", "priorities") or "DeschedulerPolicy" in text}
    metadata = {key: body["metadata"].get(key) for key in ("name", "namespace", "uid", "resourceVersion")}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}

"""Read Kueue's Configuration, which holds the settings of the whole installation."""

from typing import Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.kueue.config import FAIR_STRATEGIES, FairStrategy, WaitForPodsReady
from k8slab.limits import MAX_INT32
from k8slab.units import configured_duration_ns

_DISABLE_PODS_READY: Final = "DisableWaitForPodsReady"
# It is on by default, but Configurations from before Kueue 0.14 name it.
_TOPOLOGY_AWARE: Final = "TopologyAwareScheduling"


def configuration_of(dump: Dump) -> Fields:
    """Return the fields of the Configuration in a dump, which are empty if it has none."""
    found = dump.kueue_objects("Configuration")
    return (found[-1] if found else ApiObject("Configuration", {})).root


def version_of(obj: ApiObject) -> str:
    """Return the API version of an object, without the group."""
    return obj.root.text("apiVersion").rpartition("/")[2]


def fair_strategies(settings: Fields, report: Report) -> tuple[FairStrategy, ...]:
    """Return the preemption strategies of fair sharing, or () if it is off."""
    fair = settings.child("fairSharing")
    if fair is None or not _is_enabled(fair):
        return ()
    names = fair.texts("preemptionStrategies")
    if not names:
        if version_of(settings.owner) != "v1beta1":
            report.add("kueue-refused", f"{settings.owner.title} (fairSharing.preemptionStrategies is required)")
        return FAIR_STRATEGIES
    if names not in (FAIR_STRATEGIES, FAIR_STRATEGIES[:1], FAIR_STRATEGIES[1:]):
        fair.fail("preemptionStrategies", ",".join(names), f"{', '.join(FAIR_STRATEGIES)} or both in this order")
    return tuple(map(FairStrategy, names))


def wait_for_pods_ready(settings: Fields, report: Report) -> WaitForPodsReady | None:
    """Return the settings of waitForPodsReady, or None if it is off. Report the other feature gates."""
    gates = settings.inside("featureGates")
    for name in gates.content:
        if name != _DISABLE_PODS_READY and not (name == _TOPOLOGY_AWARE and gates.flag(name)):
            report.add("unmodeled-field", f"featureGates.{name} in {settings.owner.title}")
    fields = settings.inside("waitForPodsReady")
    if gates.flag(_DISABLE_PODS_READY) or not _is_enabled(fields):
        return None
    blocks_by_default = version_of(settings.owner) == "v1beta1" and fields.get("blockAdmission") is None
    if blocks_by_default or fields.flag("blockAdmission"):
        report.add("unmodeled-field", f"waitForPodsReady.blockAdmission in {settings.owner.title}")
    default = WaitForPodsReady()
    timeout_ns = _duration_ns(fields, "timeout", 0) or default.timeout_ns
    strategy = fields.inside("requeuingStrategy")
    has_limit = strategy.get("backoffLimitCount") is not None
    base_s = strategy.integer("backoffBaseSeconds", 0, MAX_INT32, default.backoff_base_ns // SECOND_NS)
    max_s = strategy.integer("backoffMaxSeconds", 0, MAX_INT32, default.backoff_max_ns // SECOND_NS)
    return WaitForPodsReady(
        timeout_ns=timeout_ns,
        recovery_timeout_ns=_duration_ns(fields, "recoveryTimeout", timeout_ns) or None,
        backoff_base_ns=base_s * SECOND_NS,
        backoff_max_ns=(max_s or MAX_INT32) * SECOND_NS,  # Kueue takes 0 for no limit.
        backoff_limit=strategy.integer("backoffLimitCount", 0, MAX_INT32) if has_limit else None,
        orders_by_eviction=strategy.choice("timestamp", ("Eviction", "Creation"), "Eviction") == "Eviction",
    )


def _is_enabled(feature: Fields) -> bool:
    """A feature of v1beta1 needs `enable: true`. Later versions have no such field."""
    if feature.get("enable") is None:
        return version_of(feature.owner) != "v1beta1"
    return feature.flag("enable")


def _duration_ns(fields: Fields, key: str, default_ns: int) -> int:
    return default_ns if fields.get(key) is None else configured_duration_ns(fields.text(key), fields.where(key))

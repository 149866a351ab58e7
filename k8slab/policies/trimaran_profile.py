"""The Trimaran plugins of kubernetes-sigs/scheduler-plugins in a KubeSchedulerConfiguration."""

import math
from collections.abc import Mapping
from typing import Any, Final

from k8slab.domain.cluster.api_parsing import expect_integer, expect_mapping, expect_string, reject_field
from k8slab.domain.notices import Notice
from k8slab.units import cpu_milli

TARGET_LOAD_PACKING: Final = "TargetLoadPacking"
ARGUMENTS: Final = (
    "targetUtilization", "defaultRequests", "defaultRequestsMultiplier", "metricProvider", "watcherAddress",
)  # fmt: skip
# The other plugins, with the input that a run does not have.
MISSING: Final = {
    "LoadVariationRiskBalancing": "the standard deviation of each node's usage",
    "LowRiskOverCommitment": "the distribution of each node's usage",
    "Peaks": "a power model for each node",
}
NOTICE: Final = Notice(
    "load-watcher",
    f"{TARGET_LOAD_PACKING} contacts no metric provider: it reads the current usage of a simulation, and elsewhere the "
    "requests. The plugin predicts a pod's usage from its request, where upstream takes the CPU limit if there is one.",
)


def missing_plugin_hint(name: str) -> str:
    """Return why a Trimaran plugin is not available, or "" for any other name."""
    if name not in MISSING:
        return ""
    return (
        f"This Trimaran plugin is not modeled, because it needs {MISSING[name]}. "
        f"Of Trimaran's plugins, only {TARGET_LOAD_PACKING} is; {', '.join(MISSING)} are missing. "
    )


def target_load_parameters(args: Mapping[str, Any], path: str) -> dict[str, Any]:
    """Return the parameters of `shipped.predicted_load_packing` for TargetLoadPackingArgs."""
    parameters: dict[str, Any] = {}
    # Upstream replaces a target of 0 by the default.
    if percent := expect_integer(args.get("targetUtilization", 0), f"{path}.targetUtilization", 0, 100):
        parameters["target_percent"] = percent
    if "defaultRequests" in args:
        requests = expect_mapping(args["defaultRequests"], f"{path}.defaultRequests")
        parameters["default_cpu_milli"] = cpu_milli(requests.get("cpu", 0), f"{path}.defaultRequests.cpu")
    if "defaultRequestsMultiplier" in args:
        parameters["multiplier"] = _multiplier(args["defaultRequestsMultiplier"], f"{path}.defaultRequestsMultiplier")
    return parameters


def _multiplier(raw: object, path: str) -> float:
    try:
        value = float(expect_string(raw, path))
    except ValueError:
        value = math.nan
    if not 0 <= value < math.inf:
        reject_field(path, raw, 'a number of 0 or more in quotes, such as "1.5"')
    return value

"""Give an orchestrator's Deployments the autoscalers and loads of a simulation."""

from typing import Any, Final

import numpy as np

from k8slab.application.pod_autoscaling.live import AutoscalerSettings, LoadSteps
from k8slab.domain.notices import warn_of_input
from k8slab.domain.pod_autoscaling.horizontal.values import HorizontalPodAutoscaler
from k8slab.errors import InputError
from k8slab.orchestrator.requirements import warn_of_ignored
from k8slab.units import duration_ns
lazy from k8slab.simulation.pod_autoscaling.horizontal import AutoscalerFlags, HorizontalAutoscaler, ThresholdAutoscaler
lazy from k8slab.simulation.workloads.specs import as_load
lazy from k8slab.simulation.workloads.usage import Load

# A daily load gets a new value every 15 s, which is the default period of the autoscalers.
_STEPS_PER_PERIOD: Final = 5760
# A daily load may differ on some days of the week.
_PERIODS_CHECKED: Final = 7


def stored_autoscaler(name: Any, given: Any) -> tuple[str, HorizontalPodAutoscaler | AutoscalerSettings | None]:
    """Return the Deployment and the autoscaler in the arguments of `KubernetesOrchestrator.autoscale`."""
    if isinstance(name, str) and isinstance(given, HorizontalPodAutoscaler | None):
        return name, given
    scaler = name if given is ... else given
    if not isinstance(scaler, HorizontalAutoscaler | ThresholdAutoscaler):
        raise InputError(
            "autoscale: expected a HorizontalAutoscaler or a ThresholdAutoscaler, or a name and None. "
            "For an AutoScalingConfig, use configure_autoscaling"
        )
    if given is not ... and name != scaler.deployment:
        raise InputError(f"autoscale: {scaler} targets {scaler.deployment!r}, not {name!r}")
    if isinstance(scaler, ThresholdAutoscaler):
        return scaler.deployment, AutoscalerSettings(scaler.name, duration_ns(scaler.period), threshold=scaler.config())
    flags, hpa = scaler.flags, scaler.hpa()
    assert isinstance(flags, AutoscalerFlags)
    ignored = [f"the source of {one.name!r} (see metrics.report_metric)" for one in hpa.metrics if one.name]
    if flags.sync_offset != AutoscalerFlags().sync_offset:
        ignored.append("sync_offset")
    warn_of_ignored(ignored, str(scaler))
    return scaler.deployment, AutoscalerSettings(scaler.name, duration_ns(flags.period), hpa, flags.config())


def stored_load(name: str, given: Any, start_ns: int) -> LoadSteps:
    """Return the steps of a load whose time 0 is `start_ns`."""
    is_quantity = bool(np.isscalar(given))
    load = as_load(Load(given) if is_quantity else given, f"deployment {name!r}", name)
    period_ns = 0
    if isinstance(load, Load):
        period_ns = duration_ns(load.period)
        is_constant = type(load) is Load and not load.varies  # The `at` of a subclass can be any function.
        times_ns = np.linspace(0, period_ns, 1 if is_constant else _STEPS_PER_PERIOD, endpoint=False, dtype=np.int64)
        later_periods = (load.at(times_ns + number * period_ns) for number in range(1, _PERIODS_CHECKED))
        if not np.allclose(list(later_periods), load.at(times_ns), atol=1):
            warn_of_input(f"The orchestrator repeats the first period of the load of {name!r}. Pass a longer period.")
    else:
        times_ns = load.times_ns
    return LoadSteps(start_ns, tuple(times_ns.tolist()), tuple(load.at(times_ns).tolist()), period_ns)

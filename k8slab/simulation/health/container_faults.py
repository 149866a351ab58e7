"""Faults of the containers of pods: crashes, OOM kills and hangs. `pod_faults.py` applies them."""

from dataclasses import dataclass
from typing import ClassVar

from k8slab.simulation.distributions import Duration
from k8slab.simulation.health.fault_base import Fault, check_factor, check_probability


@dataclass(frozen=True, kw_only=True)
class PodCrashes(Fault):
    """Container crashes. The time to the next crash is drawn at each container start.

    Parameters
    ----------
    mtbf : str or float
        Mean time from a container's start to its crash, as a duration such as "12h" or in seconds.
    shape : float, default 1.0
        Weibull shape of that time: 1 is exponential and 0 is constant.
    share : float, default 1.0
        Fraction of pods that can crash. Each pod's membership is drawn once.
    exit_code : int, default 1
        Exit code of the container. Under the restart policy OnFailure, 0 counts as success.
    name : str, default "pod-crash"
        Name of the fault and of its random stream; unique within a run.
    enabled : bool, default True
        If False, the fault is omitted without changing the draws of other faults.
    """

    kind: ClassVar[str] = "pod-crash"
    mtbf: Duration
    shape: float = 1.0
    share: float = 1.0
    exit_code: int = 1

    def check(self) -> None:
        self.weibull("mtbf", "shape")
        check_probability(self.share, self.where("share"))


@dataclass(frozen=True, kw_only=True)
class OomKills(Fault):
    """Out-of-memory kills of containers whose memory usage exceeds their limit.

    Parameters
    ----------
    limit_factor : float, default 1.0
        The memory limit of a pod that declares none, as a multiple of its request; at least 1.
    ramp : str or float, default "10m"
        Time from a container's start until it reaches its full memory usage, as a duration or in seconds. Usage
        grows linearly, so the time of the kill is known at the start.
    name : str, default "oom"
        Name of the fault; unique within a run.
    enabled : bool, default True
        If False, the fault is omitted without changing the draws of other faults.
    """

    kind: ClassVar[str] = "oom"
    limit_factor: float = 1.0
    ramp: Duration = "10m"

    def check(self) -> None:
        check_factor(self.limit_factor, self.where("limit_factor"))
        self.ns("ramp")


@dataclass(frozen=True, kw_only=True)
class PodHangs(Fault):
    """Applications that stop responding while their container keeps running. Only probes detect this.

    A hung replica does not serve. A hung job does no work, and neither does the rest of its gang.

    Parameters
    ----------
    mtbf : str or float
        Mean time from a container's start, or from the end of its last hang, until it hangs, such as "12h".
    duration : str, float or None, default "1h"
        How long the application hangs, unless its container is restarted. None means no limit.
    shape : float, default 1.0
        Weibull shape of the time until it hangs: 1 is exponential and 0 is constant.
    share : float, default 1.0
        Fraction of pods that can hang.
    name : str, default "pod-hang"
        Name of the fault and of its random stream; unique within a run.
    enabled : bool, default True
        If False, the fault is omitted without changing the draws of other faults.
    """

    kind: ClassVar[str] = "pod-hang"
    mtbf: Duration
    duration: Duration | None = "1h"
    shape: float = 1.0
    share: float = 1.0

    def check(self) -> None:
        self.weibull("mtbf", "shape")
        self.ns("duration")
        check_probability(self.share, self.where("share"))

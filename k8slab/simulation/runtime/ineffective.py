"""The settings that can have no effect on a simulation, which are refused unless a comparison shares them."""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import replace
from typing import Final

from k8slab.application.jobs.queue_policy import KUBERNETES, QUEUES
from k8slab.domain.streams import SWEEP_DRAWS
from k8slab.errors import InputError
from k8slab.simulation.jobs.load_factor import has_arrival_times
from k8slab.simulation.runtime.settings import RunInputs, has_jobs

_SHARED: Final = ContextVar("shared", default=False)


@contextmanager
def shared_settings() -> Iterator[None]:
    """Accept all settings, for a simulation from which variants are derived, or whose settings a dump gives."""
    token = _SHARED.set(True)
    try:
        yield
    finally:
        _SHARED.reset(token)


def ineffective_settings(inputs: RunInputs) -> dict[str, str]:
    """Return the reason for each given setting that can have no effect, by its name."""
    no_jobs = "" if has_jobs(inputs) else "the run has no jobs"
    reasons = {
        "queue": inputs.queue != KUBERNETES and no_jobs,
        "kueue": inputs.kueue is not None and no_jobs,
        "speed": inputs.speed and no_jobs,
        "checkpoints": inputs.checkpoints is not None and no_jobs,
        "tenant_weights": inputs.tenant_weights
        and not _may_read_shares(inputs)
        and f"the queue {inputs.queue.name!r} does not read the tenants' shares, as 'drf' does",
        "load_factor": inputs.load_factor != 1
        and not any(map(has_arrival_times, inputs.parts))
        and "no pod has an arrival time",
    }
    return {name: reason for name, reason in reasons.items() if isinstance(reason, str) and reason}


def refuse_ineffective(variants: Sequence[RunInputs], names: Container[str] | None = None) -> None:
    """Raise InputError for a setting, or for one of `names`, that has no effect in any variant."""
    # The runs of a sweep share the arguments of its function, and the later runs are not known yet.
    if _SHARED.get() or SWEEP_DRAWS.get() is not None:
        return
    first, *others = map(ineffective_settings, variants)
    for name, reason in first.items():
        if all(name in other for other in others) and (names is None or name in names):
            raise InputError(f"{name} has no effect, because {reason}. Leave it out")


def _may_read_shares(inputs: RunInputs) -> bool:
    """Return whether the run has `drf`, or a queue or a speed that is not built in."""
    is_built_in = any(replace(inputs.queue, name=name) == queue for name, queue in QUEUES.items() if name != "drf")
    return not is_built_in or not all(type(speed).__module__.startswith("k8slab.") for speed in inputs.speed)

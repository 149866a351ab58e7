"""The settings that can have no effect on a simulation, which are refused unless a comparison shares them.

A setting that loses its effect in a copy from `Simulation.replaced`, or in a Gymnasium environment, is not refused
either, and `methods()` omits it. Unused `priority_classes` are never refused, and nor are the priorities of pods under
a batch policy that does not read them.
"""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import replace
from typing import Final

from k8slab.application.jobs.queue_policy import KUBERNETES, QUEUES
from k8slab.errors import InputError
from k8slab.simulation.jobs.load_factor import has_arrival_times
from k8slab.simulation.runtime.settings import RunInputs, has_jobs

# By the name of each given setting, the reason why it has no effect, or "" if it can have one.
Reasons = dict[str, str]

_SHARED: Final[ContextVar[Reasons | None]] = ContextVar("shared", default=None)


@contextmanager
def shared_settings() -> Iterator[Reasons]:
    """Accept all settings in a block, and collect their reasons, so that the caller can judge its variants together."""
    reasons: Reasons = {}
    token = _SHARED.set(reasons)
    try:
        yield reasons
    finally:
        _SHARED.reset(token)


def ineffective_settings(inputs: RunInputs) -> Reasons:
    """Return the reasons of the given settings that can have no effect."""
    return {name: reason for name, reason in _reasons(inputs).items() if reason}


def refuse_ineffective(variants: Sequence[RunInputs], names: Container[str] | None = None) -> None:
    """Raise InputError for a setting, or for one of `names`, that has no effect in any variant."""
    refuse_unused(
        {name: reason for name, reason in _reasons(inputs).items() if not reason or names is None or name in names}
        for inputs in variants
    )


def refuse_unused(variants: Iterable[Mapping[str, str]]) -> None:
    """Raise InputError for a setting that has a reason wherever it is given. In `shared_settings`, only collect it."""
    shared = _SHARED.get()
    merged = {} if shared is None else shared
    for reasons in variants:
        for name, reason in reasons.items():
            if name not in merged or not reason:
                merged[name] = reason
    for name, reason in merged.items():
        if reason and shared is None:
            raise InputError(f"{name} has no effect, because {reason}. Leave it out")


def _reasons(inputs: RunInputs) -> Reasons:
    needing_jobs = {
        "queue": inputs.queue != KUBERNETES,
        "kueue": inputs.kueue is not None,
        "speed": bool(inputs.speed),
        "checkpoints": inputs.checkpoints is not None,
    }
    no_jobs = "" if has_jobs(inputs) else "the run has no jobs"
    reasons = {name: no_jobs for name, is_given in needing_jobs.items() if is_given}
    if inputs.tenant_weights:
        unread = f"the queue {inputs.queue.name!r} does not read the tenants' shares, as 'drf' does"
        reasons["tenant_weights"] = "" if _may_read_shares(inputs) else unread
    if inputs.load_factor != 1:
        reasons["load_factor"] = "" if any(map(has_arrival_times, inputs.parts)) else "no pod has an arrival time"
    return reasons


def _may_read_shares(inputs: RunInputs) -> bool:
    """Return whether the run has `drf`, or a queue or a speed that is not built in."""
    is_built_in = any(replace(inputs.queue, name=name) == queue for name, queue in QUEUES.items() if name != "drf")
    return not is_built_in or not all(type(speed).__module__.startswith("k8slab.") for speed in inputs.speed)

"""Answer a question about nodes with other requests, and with the current ones."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from k8slab.operations.plans.answers import Plan
from k8slab.operations.plans.sizing.resizing import overcommitted, resized
from k8slab.operations.plans.sizing.rule import SizingRule
from k8slab.operations.plans.sizing.trial import Trial
from k8slab.operations.what_if.baseline import Baseline
from k8slab.operations.what_if.change import Names

_OTHER_THAN_TEMPLATE: Final = ("resized", "resized-replacement")


def plan_with_requests[P: Plan](
    search: Callable[[Baseline, Trial | None], P], baseline: Baseline, requests: Any, rule: SizingRule, exclude: Names
) -> P:
    """Return the plan for the new requests. `search` keeps the nodes that a trial needs."""
    other = resized(baseline, requests, rule, exclude)
    trial = Trial(baseline, other.measured)
    is_tested = trial.is_needed(other.frame["workload"])
    found = search(other.baseline, trial if is_tested else None)
    current = None if found.interrupted else search(baseline, None)
    notices = list(dict.fromkeys([*found.notices, *other.notices, *trial.notices]))
    if not any(item.resized for item in baseline.adoption.workloads):
        # The simulation resizes pods and not templates, so these notices would only repeat the plan's own change.
        notices = [notice for notice in notices if notice.code not in _OTHER_THAN_TEMPLATE]
    return replace(
        found,
        notices=tuple(notices),
        unevaluated=(*found.unevaluated, *overcommitted(found.usage), *other.measured.unevaluated),
        resized=other.frame,
        left_alone=other.left_alone,
        given_up=(*found.given_up, *(notice for notice in other.notices if notice.code == "qos-class")),
        resize_steps=other.steps,
        disruptions=found.disruptions | other.baseline.disruptions(),
        with_current_requests=None if current is None or current.interrupted else current,
    )

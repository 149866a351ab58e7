"""Remarks on the outcomes of an experiment that its question leaves out."""

from collections.abc import Sequence

import numpy as np

from k8slab.analysis.frames.run_metrics import outcome_of
from k8slab.analysis.outcomes import LATE_POD_METRICS, NEVER_PLACED, differ_by_a_late_pod
from k8slab.analysis.runtime.scheduler_time import work_sentence
from k8slab.analysis.trials.findings import HEDGE
from k8slab.analysis.trials.study import Study
from k8slab.domain.metrics.run_metrics import BUSY, CONFLICTS
from k8slab.domain.metrics.study_metrics import definition_of
from k8slab.units import joined


def scheduler_sentences(study: Study, metrics: Sequence[str]) -> str:
    """Give the conflicts, the busy share and a clear change of the wait; empty without the setting `schedulers`."""
    trials = study.contrasts[0].trials
    if not (trials.column(BUSY) and trials.column(CONFLICTS)):  # A user's own number can have one of these names.
        return ""
    work = work_sentence(*(trials.used_means(trials.column(name)) for name in (CONFLICTS, BUSY)))
    leads_with_delay = any(one.topic == "delay" for one in filter(None, map(outcome_of, metrics[:1])))
    if leads_with_delay or trials.column("pending_mean") in ("", *metrics):
        return work
    wait = study.contrast(trials.column("pending_mean"))
    if not wait.has_clear_difference:
        return work
    variant = max(filter(wait.is_clear, wait.others), key=lambda one: abs(wait.tests[one].interval.mean))
    own, other = map(wait.level, wait.shared_means([variant, wait.baselines[variant]]))
    against = f"against {other} with {wait.short_baseline}{'' if wait.is_distinguishable(variant) else HEDGE}"
    return f"{work} The mean wait is {own} with {wait.describe(variant)}, {against}."


def late_pod_note(study: Study, metrics: Sequence[str]) -> str:
    """Mention the one pod that the end of the run found pending, unless the text is about the unscheduled pods."""
    first = study.contrasts[0]
    means = {name: first.trials.used_means(name) for name in LATE_POD_METRICS if first.trials.column(name) == name}
    if NEVER_PLACED in metrics or not differ_by_a_late_pod(means):
        return ""
    variant = first.describe(int(np.nanargmax(means[NEVER_PLACED])))
    return f"With {variant}, 1 more pod was still pending when the run ended."


def other_outcomes_text(study: Study) -> str:
    """List the outcomes that differ but do not lead, with the call that focuses on one; empty if metrics are stated."""
    if study.question.metrics or not study.contrasts:
        return ""
    first = study.contrasts[0]
    trials = first.trials
    # The outcomes of runs do not cover the metrics of placements.
    of_runs = [name for name in trials.metrics if definition_of(name) and name not in trials.user_metrics]
    outcomes = [name for name in trials.metrics if outcome_of(name) or name not in of_runs]
    leading = [contrast.metric for contrast in study.contrasts]
    names = [name for name in outcomes if name not in leading and trials.differs(name, first.baselines)]
    if not names:
        return ""
    return (
        f"Other outcomes that differ significantly or exactly from the baseline, each tested alone: {joined(names)}. "
        f'To focus on one, call result.focus("{names[0]}").'
    )

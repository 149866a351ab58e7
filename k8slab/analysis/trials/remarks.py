"""Remarks on the outcomes of an experiment that its question leaves out."""

from collections.abc import Sequence

import numpy as np

from k8slab.analysis.frames.run_metrics import outcome_of
from k8slab.analysis.outcomes import LATE_POD_METRICS, NEVER_PLACED, differ_by_a_late_pod
from k8slab.analysis.runtime.scheduler_time import work_sentence
from k8slab.analysis.trials.findings import finding_of
from k8slab.analysis.trials.study import Study
from k8slab.domain.metrics.run_metrics import BUSY, CONFLICTS
from k8slab.domain.metrics.study_metrics import definition_of
from k8slab.units import joined


def scheduler_sentences(study: Study, metrics: Sequence[str]) -> str:
    """Give the variant with the most conflicts, and a clear change of the wait; empty without `schedulers`."""
    trials = study.contrasts[0].trials
    if not (trials.column(BUSY) and trials.column(CONFLICTS)):  # A user's own number can have one of these names.
        return ""
    conflicts, busy_percent = (trials.used_means(trials.column(name)) for name in (CONFLICTS, BUSY))
    worst = int(np.lexsort(np.nan_to_num([busy_percent, conflicts], nan=-1))[-1])
    name = study.contrasts[0].describe(worst)
    work = work_sentence(conflicts[worst], busy_percent[worst], f" with {name}" if name else "")
    leads_with_delay = any(one.topic == "delay" for one in filter(None, map(outcome_of, metrics[:1])))
    if leads_with_delay or trials.column("pending_mean") in ("", *metrics):
        return work
    wait = study.contrast(trials.column("pending_mean"))
    return f"{work} {finding_of(wait, is_brief=True).sentences[0]}" if wait.has_clear_difference else work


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

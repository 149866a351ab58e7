"""The text of every experiment: an opening, a line for each finding, the guardrails, and notes."""

from collections.abc import Iterable, Sequence
from typing import Final

import numpy as np

from k8slab.analysis.outcomes import NEVER_PLACED
from k8slab.analysis.trials.contrast import Contrast
from k8slab.analysis.trials.curves import FURTHER_SIGNIFICANCE, SIGNIFICANCE, curve_finding
from k8slab.analysis.trials.findings import HEDGE, UNCLEAR, Finding, named_finding, sentence
from k8slab.analysis.trials.guardrails import guardrail_sentence
from k8slab.analysis.trials.impossible import impossible_text
from k8slab.analysis.trials.pairing import Favored
from k8slab.analysis.trials.remarks import late_pod_note, scheduler_sentences
from k8slab.analysis.trials.statistics import behind_best
from k8slab.analysis.trials.study import Study
from k8slab.analysis.trials.text import omission_sentences
from k8slab.analysis.trials.unsettled import unsettled_note
from k8slab.units import counted, joined, shortened

# Each finding with the contrast that it describes.
Findings = list[tuple[Contrast, Finding]]

_MAX_NAMED: Final = 4


def answer_text(
    study: Study,
    findings: Findings,
    scope: str,
    notes: Iterable[str],
    *,
    lacks_effects: bool = False,
    conclusion: Finding | None = None,
) -> str:
    """Return the lines that answer the question of a study.

    scope         : the words on the inputs, such as "for 300 jobs"
    notes         : the result's own cautions
    lacks_effects : whether the study looked for outcomes that differ, and found none
    conclusion    : the result's own lines about the first metric of the study
    """
    main = findings[0][0] if findings else study.contrasts[0]
    asked = list(dict.fromkeys(contrast.metric for contrast, _ in findings))
    said = [*findings, (study.contrasts[0], conclusion)] if conclusion else findings
    lines = [" ".join(filter(None, finding.sentences)) for _, finding in said]
    if lacks_effects and main.others:
        lines.append(f"No {'other ' if lines else ''}outcome differs by an amount that matters.")
    if study.question and not main.others:
        lines.append("There is no other variant to compare.")
    late_pod = late_pod_note(study, asked)
    covered = [name for _, finding in said for name in finding.covers] + ([NEVER_PLACED] if late_pod else [])
    losses = guardrail_sentence(_favored(said), asked or [main.metric], covered)

    against = next((contrast for contrast, finding in said if finding.omits_baseline), None if said else main)
    first = _opening(main, asked, against.short_baseline if against and main.others else "", scope)
    has_untested = any(finding.is_untested for _, finding in findings) or bool(losses and main.lacks_pairs)
    if has_untested and not any(finding.is_firm for _, finding in findings):
        first += " (any difference may be chance)"  # This hedge stands for those of all claims.
        lines = [line.replace(HEDGE, "") for line in lines]
    shared = [
        *_evidence_notes(findings),
        impossible_text(main.trials, main.describe),
        scheduler_sentences(study, asked),
        late_pod,
    ]
    return joined_lines([f"{first}:", _backlog_sentence(findings), *lines, losses], [*shared, *notes])


def _backlog_sentence(findings: Findings) -> str:
    """Name the variants whose backlog grew, if some finding is about waits.

    It says nothing of the others. The test for growth misses some overloads, so they need not keep up.
    """
    contrast = next((contrast for contrast, _ in findings if contrast.falls_behind.any()), None)
    if contrast is None:
        return ""
    behind = map(contrast.describe, np.flatnonzero(contrast.falls_behind).tolist())
    return f"The backlog grows with {shortened(behind, _MAX_NAMED)}, so those waits depend on the run's length."


def metric_findings(study: Study, contrasts: Iterable[Contrast], ranking: Sequence[str] = ()) -> Findings:
    """Compare the variants with the baseline in each metric.

    ranking : the variants of the first contrast by name, best first, if not its metric alone decides that
    """
    findings: Findings = []
    follows_curve = False
    for contrast in contrasts:
        if not contrast.others:
            findings.append((contrast, _levels(contrast)))
            continue
        significance = SIGNIFICANCE if contrast.has_difference or contrast.lacks_pairs else FURTHER_SIGNIFICANCE
        finding = curve_finding(contrast, significance, follows_curve=follows_curve)
        follows_curve = finding is not None
        if finding is None:
            level_of_average = significance / len(contrast.groups())
            finding = named_finding(contrast, level_of_average, () if findings else ranking, is_first=not findings)
            if not findings and not finding.is_tie:
                finding = finding._replace(notes=[*finding.notes, _ties_with_best(contrast, ranking)])
        findings.append((contrast, finding))
    return _with_workload_nodes(study, findings)


def _with_workload_nodes(study: Study, findings: Findings) -> Findings:
    """Add the workload nodes to a question about the nodes used, which a DaemonSet makes the same for all variants."""
    asked = {contrast.metric: contrast for contrast, _ in findings}
    trials = study.contrasts[0].trials
    built_in = set(trials.metrics).difference(trials.user_metrics)
    if "nodes_used" not in asked or "workload_nodes" in asked or not built_in >= {"nodes_used", "workload_nodes"}:
        return findings
    contrast = Contrast(asked["nodes_used"].pairing, "workload_nodes")
    if not (asked["nodes_used"].means > contrast.means).any():
        return findings
    ((_, finding),) = metric_findings(study, [contrast])
    note = "Nodes with only DaemonSet or static pods count as used, but not as workload nodes."
    return [*findings, (contrast, finding._replace(notes=[*finding.notes, note]))]


def _ties_with_best(contrast: Contrast, ranking: Sequence[str]) -> str:
    """Name the variants that the tests do not separate from the best one, if that beats the baseline."""
    ranked = [one for one in contrast.ranking() if contrast.is_complete[one]]
    if len(ranked) < 3 or not contrast.direction or any(contrast.conditions):
        return ""
    best = contrast.names.index(ranking[0]) if ranking else ranked[0]
    if not contrast.is_clear(best) or best not in ranked:
        return ""
    against = Contrast(contrast.pairing._replace(baselines=np.full(len(contrast.names), best)), contrast.metric)
    rivals = [one for one in ranked if one in against.tests]
    equal = [one for one in rivals if against.tests[one].verdict == "equal"]
    unclear = {one for one in rivals if not against.is_clear(one)}
    # The best was selected on these same seeds, so it must lead by more than the luckiest of equal variants would.
    tested = [one for one in rivals if np.isfinite(against.tests[one].p_value)]
    if tested and not against.lacks_pairs and not contrast.trials.blocks:
        values = contrast.trials.used_values(contrast.metric)[[best, *tested]]
        is_behind = behind_best(values[:, contrast.shared_seeds([best, *tested])], 0)[1:]
        unclear.update(np.compress(~is_behind, tested).tolist())
    close = [one for one in rivals if one in unclear and one not in equal]
    clauses = [
        f"{relation} {shortened(map(contrast.describe, variants), _MAX_NAMED)}"
        for relation, variants in {"ties with": equal, f"is {UNCLEAR} from": close}.items()
        if variants
    ]
    return f"The best variant, {contrast.describe(best)}, {', and '.join(clauses)}." if clauses else ""


def _favored(findings: Findings) -> list[Favored]:
    """Return the winners, or else the variants that tie with their baseline."""
    winners: list[Favored] = []
    tied: list[Favored] = []
    for contrast, finding in findings:
        (tied if finding.is_tie else winners).extend(contrast.pairing.favoring(finding.favored))
    return winners or tied


def _evidence_notes(findings: Findings) -> list[str]:
    """Say what the findings rest on: single seeds, omitted runs, and too few seeds."""
    contrasts = [contrast for contrast, _ in findings]
    metrics = [contrast.metric for contrast in contrasts]
    untested = [contrast for contrast, finding in findings if finding.is_untested and contrast.lacks_pairs]
    notes = [note for _, finding in findings for note in finding.notes]
    for one in contrasts:
        subject = one.record.subject if len(set(metrics)) > 1 else ""
        # Two contrasts of a grid describe the same runs in other words.
        describe = (contrasts[0] if one.trials is contrasts[0].trials else one).describe
        notes += omission_sentences(one.trials, one.metric, describe, subject)
    return notes + ([seeds_sentence(one, *metrics) for one in untested] or [unsettled_note(*contrasts)])


def seeds_sentence(contrast: Contrast, *metrics: str) -> str:
    """Say how many seeds a test needs, also in the further metrics."""
    if not contrast.lacks_pairs:
        return unsettled_note(contrast)
    needed = contrast.trials.seeds_needed(contrast.baselines, contrast.metric, *metrics)
    lack = f", but {contrast.missing_pairs}" if contrast.missing_pairs else ""
    return f"A significant difference needs at least {needed} seeds{lack}."


def _opening(main: Contrast, metrics: Sequence[str], baseline: str, scope: str) -> str:
    """Name the baseline and the inputs, if they are given, and say what the numbers are."""
    trials = main.trials
    seeds = int(trials.omissions(main.metric).runs.any(axis=0).sum())
    runs = f"on average over {counted(seeds, 'sample' if trials.blocks else 'seed')}" if seeds > 1 else "with one seed"
    if trials.exact_in(*metrics).all():
        runs = f"{f'with {seeds:,} seeds' if seeds > 1 else runs} (exact, as the seed has no effect)"
    text = ", ".join(filter(None, [baseline and f"against {baseline}", scope, runs]))
    return text[0].upper() + text[1:]


def joined_lines(lines: Iterable[str], notes: Iterable[str]) -> str:
    """Put each part of an answer on its own line, without empty ones and the notes that another line contains."""
    shown = list(filter(None, lines))
    distinct = list(dict.fromkeys(notes))
    new = [note for note in distinct if sum(note in line for line in [*shown, *distinct]) == 1]
    return "\n".join([*shown, *(f"Note: {note}" for note in new if note)])


def _levels(contrast: Contrast) -> Finding:
    """Give the means of a study in which every variant is a baseline."""
    means = [
        contrast.level(mean) + (f" at {condition}" if condition else "")
        for mean, condition in zip(contrast.means, contrast.conditions, strict=True)
    ]
    subject = contrast.record.subject
    if len(means) > _MAX_NAMED:
        ends = [means[contrast.means.argmin()], means[contrast.means.argmax()]]
        return Finding([sentence(f"{subject} ranges from {' to '.join(ends)}")], [])
    low, high = map(contrast.level, contrast.intervals.loc[0, ["low", "high"]])
    interval = f" (95 % CI {low} to {high})" if len(means) == 1 and low != high else ""
    return Finding([sentence(f"{subject} is {joined(means)}{interval}")], [])

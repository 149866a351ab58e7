"""The text of every experiment: a line for each finding, what the numbers are, the guardrails, and notes."""

from collections.abc import Iterable, Sequence
from typing import Final

from k8slab.analysis.outcomes import NEVER_PLACED
from k8slab.analysis.trials.backlog import backlog_sentence
from k8slab.analysis.trials.contrast import Contrast
from k8slab.analysis.trials.findings import Finding, finding_of
from k8slab.analysis.trials.guardrails import guardrail_sentence
from k8slab.analysis.trials.impossible import impossible_text
from k8slab.analysis.trials.omission_notes import omission_notes
from k8slab.analysis.trials.pairing import Favored
from k8slab.analysis.trials.remarks import late_pod_note, scheduler_sentences
from k8slab.analysis.trials.study import Study
from k8slab.analysis.trials.unsettled import seeds_advice
from k8slab.units import counted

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
    context: str = "",
) -> str:
    """Return the lines that answer the question of a study.

    scope         : the words on the inputs, such as "for 300 jobs"
    notes         : the result's own cautions
    lacks_effects : whether the study looked for outcomes that differ, and found none
    conclusion    : the result's own lines about the first metric of the study
    context       : a sentence without which the findings could mislead, such as the number of unplaced pods
    """
    main = findings[0][0] if findings else study.contrasts[0]
    asked = list(dict.fromkeys(contrast.metric for contrast, _ in findings))
    said = [*findings, (study.contrasts[0], conclusion)] if conclusion else findings
    lines = [" ".join(filter(None, finding.sentences)) for _, finding in said]
    if lacks_effects and main.others:
        outcome = "other outcome" if lines else "outcome"
        lines.append(f"Compared with {main.short_baseline}, no {outcome} differs by an amount that matters.")
    if study.question and not main.others:
        lines.append("There is no other variant to compare.")
    late_pod = late_pod_note(study, asked)
    covered = [name for _, finding in said for name in finding.covers] + ([NEVER_PLACED] if late_pod else [])
    losses = guardrail_sentence(_favored(said), asked or [main.metric], covered)

    basis = [_basis_sentence(main, asked, scope, has_values=bool(said)), context]
    if any(contrast.conditions[variant] for contrast, finding in findings for variant in finding.quoted):
        basis.append("The table has the other conditions.")
    lines.append(" ".join(filter(None, basis)))
    if len(lines) == 2:  # A single finding and its basis are one paragraph.
        lines = [" ".join(lines)]
    shared = [
        *_evidence_notes(findings),
        impossible_text(main.trials, main.describe),
        scheduler_sentences(study, asked),
        late_pod,
    ]
    return joined_lines([*lines, _backlog_sentence(findings), losses], [*shared, *notes])


def _backlog_sentence(findings: Findings) -> str:
    """Name the variants whose backlog grew, if some finding is about waits."""
    contrast = next((contrast for contrast, _ in findings if contrast.falls_behind.any()), None)
    return "" if contrast is None else backlog_sentence(contrast.trials, contrast.falls_behind, contrast.describe)


def metric_findings(study: Study, contrasts: Iterable[Contrast], ranking: Sequence[str] = ()) -> Findings:
    """Compare the variants with the baseline: in full for the first metric, and in one short sentence for each other.

    ranking : the variants of the first contrast by name, best first, if not its metric alone decides that
    """
    first, *further = contrasts
    findings = [(first, finding_of(first, ranking))]
    for contrast in further:
        finding = finding_of(contrast, is_brief=True)
        # A third outcome is worth a sentence only if it differs, or if the user asked for it.
        if len(findings) < 2 or not finding.is_tie or contrast.metric in study.question.metrics:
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
    finding = finding_of(contrast, is_brief=True)
    note = "Nodes with only DaemonSet or static pods count as used, but not as workload nodes."
    return [*findings, (contrast, finding._replace(notes=[*finding.notes, note]))]


def _favored(findings: Findings) -> list[Favored]:
    """Return the winners, or else the variants that tie with their baseline."""
    winners: list[Favored] = []
    tied: list[Favored] = []
    for contrast, finding in findings:
        (tied if finding.is_tie else winners).extend(contrast.pairing.favoring(finding.favored))
    return winners or tied


def _evidence_notes(findings: Findings) -> list[str]:
    """Say what the findings rest on: single seeds, omitted runs, and too few seeds."""
    notes = [note for _, finding in findings for note in finding.notes]
    for contrast, _ in findings:
        # Two contrasts of a grid describe the same runs in other words.
        first = findings[0][0]
        describe = (first if contrast.trials is first.trials else contrast).describe
        notes += omission_notes(contrast.trials, contrast.metric, describe)
    return [*notes, seeds_advice((contrast, one) for contrast, finding in findings for one in finding.quoted)]


def _basis_sentence(main: Contrast, metrics: Sequence[str], scope: str, *, has_values: bool) -> str:
    """Say what the numbers of the text are, and for which inputs. Without `has_values`, only the table has numbers."""
    trials = main.trials
    seeds = int(trials.omissions(main.metric).runs.any(axis=0).sum())
    opening = "These are" if has_values else "The table has"
    inputs = f", {scope}" if scope else ""
    if trials.exact_in(*metrics).all():
        return f"{opening} exact values{inputs}: the seed has no effect."
    values = f"means over {counted(seeds, trials.seed_noun)}" if seeds > 1 else "values from one seed"
    return f"{opening} {values}{inputs}."


def joined_lines(lines: Iterable[str], notes: Iterable[str]) -> str:
    """Put each part of an answer on its own line, without empty ones and the notes that another line contains."""
    shown = list(filter(None, lines))
    distinct = list(dict.fromkeys(notes))
    new = [note for note in distinct if sum(note in line for line in [*shown, *distinct]) == 1]
    return "\n".join([*shown, *(f"Note: {note}" for note in new if note)])

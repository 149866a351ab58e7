"""Sentences that describe a sweep."""

from collections.abc import Sequence
from typing import Final

from k8slab.analysis.methods.input_sentences import checksum_sentence
from k8slab.analysis.methods.paragraphs import (
    data_sentences,
    outage_sentence,
    paragraph,
    seeds_text,
    software,
    statistics_sentences,
)
from k8slab.analysis.reports.cautions import with_cautions
from k8slab.analysis.trials.labels import Label, describe_combination, label_text
from k8slab.analysis.trials.question import question_of
from k8slab.experiments.sweeps.effect_text import EFFECTS_METHOD
from k8slab.units import counted, joined
lazy from k8slab.experiments.sweeps.result import Sweep

_MAX_VALUES_LISTED: Final = 8
_MAX_CAUTIONS: Final = 3


def sweep_notes(sweep: Sweep, metrics: Sequence[str]) -> list[str]:
    """Return what limits a text about these metrics."""
    return [
        violation_sentences(sweep),
        _still_recovering(sweep, metrics),
        sweep.failure_summary(),
        _unfinished(sweep),
        *sweep._answer_cautions[:_MAX_CAUTIONS],
    ]


def violation_sentences(sweep: Sweep) -> str:
    """Name the violated rules, what their runs have in common, and a run that shows a violation; empty without any."""
    runs = sweep.built_frame.iloc[sweep._violating_runs]
    if runs.empty:
        return ""
    first = {name: runs[name].iloc[0] for name, labels in sweep.grid.items() if len(labels) > 1}
    shared = {name: label for name, label in first.items() if (runs[name] == label).all()}
    peers = int((sweep.built_frame[list(shared)] == list(shared.values())).all(axis="columns").sum())
    rules = " or ".join(sweep.violated_rules) or "a rule"
    where = f" with {describe_combination(shared)}" if shared else ""
    elsewhere = ", and no other run did" if shared else ""
    example = describe_combination({**first, "seed": runs["seed"].iloc[0]})
    return (
        f"{len(runs):,} of {counted(peers, 'run')}{where} violated {rules}{elsewhere}. The first has {example}. "
        "A violation can end a run early, which affects its other metrics."
    )


def _still_recovering(sweep: Sweep, metrics: Sequence[str]) -> str:
    """Mention lasting outages, unless the text is about them already."""
    column = sweep.trials.column("recoveries_unfinished")
    if not column or column in metrics or any(sweep.trials.record(metric).outages for metric in metrics):
        return ""
    runs = int((sweep.built_frame[column] > 0).sum())
    share = f"{runs:,} of {counted(len(sweep.built_frame), 'run')}"
    return f"In {share}, a workload was still recovering at the end." if runs else ""


def _unfinished(sweep: Sweep) -> str:
    made, planned = len(sweep.built_frame), len(sweep.seeds) * len(sweep.trials.built_keys)
    return f"Only {made:,} of the {planned:,} runs were made." if made < planned else ""


def methods(sweep: Sweep) -> str:
    """Describe the design of a sweep and its analysis."""
    combinations = len(sweep.trials.built_keys)
    parameters = [f"{name} ({values_text(labels)})" for name, labels in sweep.grid.items()]
    count = counted(combinations, "combination" if len(parameters) > 1 else "value")
    design = f"{count} of {joined(parameters)}" if parameters else "one setting"
    is_grid = len(sweep._grid_effects.grid) > 1
    failed = len(sweep.built_failures)
    text = paragraph(
        f"We used {software(sweep.versions)} to run {design}, with {seeds_text(sweep.seeds)} each.",
        _unfinished(sweep),
        f"The statistics omit {counted(failed, 'failed run')}." if failed else "",
        *sweep.input_sentences,
        *sweep.assumptions,
        outage_sentence(sweep.trials, question_of(sweep).metrics),
        statistics_sentences(len(sweep.seeds), compared="combinations" if combinations > 1 else ""),
        EFFECTS_METHOD if is_grid and not question_of(sweep) else "",
        checksum_sentence({"code and inputs": sweep.fingerprint, "seeds": sweep.seeds}),
        data_sentences(sweep.sources),
    )
    return with_cautions(text, sweep._cautions)


def values_text(labels: tuple[Label, ...]) -> str:
    """List the values of a parameter, or count them if there are many."""
    if len(labels) <= _MAX_VALUES_LISTED:
        return ", ".join(map(label_text, labels))
    return f"{len(labels):,} values from {label_text(labels[0])} to {label_text(labels[-1])}"

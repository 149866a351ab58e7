"""The report of a replay, a self-contained HTML file."""

from __future__ import annotations

import json
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import numpy as np

from k8slab.analysis.jobs import job_plots
from k8slab.analysis.methods import data_sentences, paragraph, software
from k8slab.analysis.page import embed_plot, template
from k8slab.analysis.runtime.metric_text import format_metric, metric_label
from k8slab.units import counted, format_duration, joined

if TYPE_CHECKING:
    from k8slab.experiments.jobs.replay import QueueComparison

_GANTT_JOBS: Final = 100
_DISTRIBUTIONS: Final = {"jct": "job completion time", "wait": "wait time", "bounded_slowdown": "bounded slowdown"}


def render(comparison: QueueComparison) -> str:
    """Return the report as self-contained HTML with embedded plots. The output is deterministic."""
    run, manifest = next(iter(comparison.runs.values())), comparison.manifest()
    simulation = run.simulation
    source = manifest["parts"][0]["source"] or "a workload"
    warmup = format_duration(comparison.warmup_ns) if comparison.warmup_ns else "none"
    return template("replay.html").render(
        title=f"{', '.join(comparison.runs)} on {source.partition(',')[0]}",
        answer=comparison.answer(),
        facts=[
            ("jobs", f"{len(run.frames.jobs):,}"),
            ("tenants", f"{run.frames.jobs['tenant'].nunique():,}"),
            ("cluster", run.nodes_text()),
            ("cores", f"{simulation.cluster.totals()[0] / 1000:,.0f}"),
            ("load factor", f"{simulation.load_factor:g}"),
            ("warm-up", warmup),
        ],
        notices=comparison.notices,
        queues=list(comparison.runs),
        rows=metric_rows(comparison),
        sections=_sections(comparison) if len(run.frames.jobs) else [],
        methods=_methods(comparison),
        source=source.splitlines(),
        policy=f"{simulation.policy.name}: {simulation.policy.summary}",
        manifest=manifest,
        manifest_json=json.dumps(manifest, indent=2),
    )


def metric_rows(comparison: QueueComparison) -> dict[str, list[str]]:
    """Return the label of each metric, followed by its formatted value under each queue policy."""
    every = list(comparison.metrics.values())
    return {name: [metric_label(name), *(format_metric(*metrics[name]) for metrics in every)] for name in every[0]}


def _methods(comparison: QueueComparison) -> str:
    run, warmup = next(iter(comparison.runs.values())), format_duration(comparison.warmup_ns)
    return paragraph(
        f"We replayed {counted(len(run.frames.jobs), 'job')} on {run.nodes_text()} with the discrete-event simulator "
        f"of {software(run.manifest()['versions'])}, once with each queue policy ({joined(comparison.runs)}), using "
        f"the placement policy {run.simulation.policy.name} and a load factor of {run.simulation.load_factor:g}.",
        f"The metrics omit the jobs that were submitted in the first {warmup}." if comparison.warmup_ns else "",
        data_sentences(run.input_summary.sources),
    )


def _sections(comparison: QueueComparison) -> list[dict[str, Any]]:
    runs = comparison.runs
    waits = next(iter(runs.values())).frames.jobs["wait_s"].fillna(0).to_numpy()
    first = int(np.convolve(waits, np.ones(min(_GANTT_JOBS, len(waits))), "valid").argmax())
    frames = {name: run.frames.jobs for name, run in runs.items()}
    return [
        {
            "title": "Distributions",
            "text": "A job's completion time (JCT) runs from its submission to its end. Its bounded slowdown is its "
            "JCT divided by its run time, which counts as at least 10 s.",
            "figures": [
                embed_plot(partial(job_plots.cdf, frames, name, comparison.warmup_ns), 3.4, f"Distribution of {label}")
                for name, label in _DISTRIBUTIONS.items()
            ],
        },
        {
            "title": "Schedules",
            "text": f"The {counted(min(_GANTT_JOBS, len(waits)), 'consecutive job')} with the longest total wait under "
            f"{next(iter(runs))}. Each bar runs from a job's submission to its end.",
            "figures": [
                embed_plot(partial(job_plots.gantt, run, first, _GANTT_JOBS), 4.2, f"Gantt chart under {name}")
                for name, run in runs.items()
            ],
        },
        {
            "title": "Tenant shares",
            "text": "A tenant's dominant share is the largest fraction of any resource that its running jobs hold.",
            "figures": [
                embed_plot(partial(job_plots.shares, run), 3.4, f"Tenant shares under {name}")
                for name, run in runs.items()
            ],
        },
    ]

"""The report of a sweep, a self-contained HTML file."""

from __future__ import annotations

import json
import math
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Final

from k8slab.analysis import style
from k8slab.analysis.page import embed_plot, section, template
from k8slab.analysis.scheduling.metric_text import verdict_text
from k8slab.analysis.sweeps.labels import label_text
from k8slab.analysis.sweeps.text import NumberFormat, heading
from k8slab.units import counted, joined

if TYPE_CHECKING:
    from k8slab.experiments.sweeps.result import Sweep

_MAX_FAILURES: Final = 20


def render(sweep: Sweep, metrics: Iterable[str] | None = None) -> str:
    """Return the report as HTML with embedded plots."""
    shown = sweep.main_metrics if metrics is None else [metrics] if isinstance(metrics, str) else list(metrics)
    manifest = sweep.manifest()
    sections = [_failures(sweep)] if len(sweep.failures) else []
    if shown:
        sections += [*(_plots(sweep, metric) for metric in shown if sweep.grid), _means(sweep, shown)]
        sections += _differences(sweep, shown[0])
    return template("sections.html").render(
        kind="sweep",
        title=f"{sweep.name} over {joined(sweep.grid)}" if sweep.grid else sweep.name,
        answer=sweep.answer(next(iter(shown), None)),
        facts=[
            ("combinations", f"{math.prod(map(len, sweep.grid.values())):,}"),
            ("seeds", f"{len(sweep.seeds):,}"),
            ("runs", f"{len(sweep.frame):,}"),
            ("failed", f"{len(sweep.failures):,}"),
        ],
        notices=(),
        sections=sections,
        methods=sweep.methods(),
        manifest=manifest,
        manifest_json=json.dumps(manifest, indent=2),
    )


def _plots(sweep: Sweep, metric: str) -> dict[str, Any]:
    title = style.sentence(heading(sweep, metric))
    figures = [embed_plot(lambda ax: sweep.plot.line(metric, ax=ax), 4.0, f"{title}, with confidence intervals")]
    if sum(len(labels) > 1 for labels in sweep.grid.values()) > 1:
        figures.append(embed_plot(lambda ax: sweep.plot.heatmap(metric, ax=ax), 3.8, f"{title}, as a heatmap"))
    return section(title, figures=figures)


def _means(sweep: Sweep, metrics: list[str]) -> dict[str, Any]:
    text = "Means over the seeds, with 95 % confidence intervals where the seeds differ. summary() has all metrics."
    return section("Results", text, table=sweep.table(metrics))


def _differences(sweep: Sweep, metric: str) -> list[dict[str, Any]]:
    frame = sweep.differences(metric=metric)
    if not len(frame):
        return []
    number = NumberFormat(frame.rename(columns={"difference": "mean"}).iloc[:, len(sweep.grid) :])
    table = frame.iloc[:, : len(sweep.grid)].map(label_text)
    rows = list(frame.iloc[:, len(sweep.grid) :].itertuples())
    table["difference"] = [number(row.difference, signed=True) for row in rows]
    table["95 % CI"] = [number.interval(row, signed=True) for row in rows]
    table["p-value"] = ["" if math.isnan(row.p_value) else f"{row.p_value:.3g}" for row in rows]
    table["verdict"] = [verdict_text(row) for row in rows]
    text = f"{style.sentence(heading(sweep, metric))}: each combination minus {sweep.describe(0)}, paired by seed."
    return [section("Differences from the first combination", text, table=table)]


def _failures(sweep: Sweep) -> dict[str, Any]:
    listed = sweep.failures.drop(columns="traceback").head(_MAX_FAILURES)
    text = f"{counted(len(sweep.failures), 'run')} failed. The frame `failures` has all errors and their tracebacks."
    return section("Failed runs", text, table=listed.map(label_text), plain=True)

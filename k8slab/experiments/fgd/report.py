"""The report of the FGD study, a self-contained HTML file."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

import numpy as np
import pandas as pd

from k8slab.analysis.fgd.reproduction import CURVE_LABELS, NAMES, ORDER, figures, policy_positions
from k8slab.analysis.methods.paragraphs import paragraph, seeds_text, software
from k8slab.analysis.page import embed_plot, template
from k8slab.units import counted

if TYPE_CHECKING:
    from k8slab.experiments.fgd.reproduction import Reproduction


def render(result: Reproduction) -> str:
    """Return the report as self-contained HTML with embedded plots."""
    results = result.built_results
    drawn = figures(results, result.built_curves, result.built_failures)
    images = {figure.name: embed_plot(figure.draw, figure.height, figure.title, figure.title) for figure in drawn}
    # The lead figure shows unallocated GPUs. Figure 9(a) needs the default trace; without it, the first figure leads.
    lead = images.pop("fig9a" if "fig9a" in images else next(iter(images), ""), None)
    manifest = result.manifest()
    policies = list(policy_positions(results))
    return template("reproduction.html").render(
        title=f"{'Approximate reproduction' if result.embedded else 'Reproduction'} of “Beware of Fragmentation”",
        answer=result.answer(),
        facts=_facts(result),
        policies=[NAMES.get(policy, policy) for policy in policies],
        rows=[_row(results, trace, policies) for trace in results["trace"].unique()],
        lead=lead,
        figures=list(images.values()),
        differences=_differences(result.built_differences),
        verdict=result.verdict(),
        methods=_methods(manifest),
        manifest=manifest,
    )


def _methods(manifest: dict[str, Any]) -> str:
    others = [policy for policy in manifest["policies"] if policy not in ORDER]
    policies = f"{len(manifest['policies']) - len(others)} of its six policies"
    policies += f" and for {', '.join(others)}" if others else ""
    return paragraph(
        f"We repeated the study of Weng et al. (USENIX ATC 2023) with {software(manifest['versions'])}, for "
        f"{policies} on {counted(len(manifest['traces']), 'trace')} from Alibaba's "
        f"cluster-trace-gpu-v2023, with {seeds_text(manifest['seeds'])}.",
        "For a given trace and seed, all policies saw the same pods in the same order. We report means over the seeds.",
    )


def _facts(result: Reproduction) -> list[tuple[str, str]]:
    results = result.built_results
    facts = [
        ("runs", len(results)),
        ("traces", results["trace"].nunique()),
        ("policies", results["policy"].nunique()),
        ("seeds", results["seed"].nunique()),
        ("pods submitted", int(results["pods_submitted"].sum())),
    ]
    return [(name, f"{value:,}") for name, value in facts]


def _row(results: pd.DataFrame, trace: str, policies: Sequence[str]) -> dict[str, Any]:
    runs = results[results["trace"] == trace]
    unallocated_percent = {policy: 100.0 - runs.loc[runs["policy"] == policy, "alloc_100"] for policy in policies}
    means = {policy: float(values.mean()) for policy, values in unallocated_percent.items()}
    best = min(means.values())
    cells = [
        {
            "mean": _two_decimals(means[policy]),
            "range": f"± {values.std(ddof=1):.2f}" if len(values) > 1 else "",
            "best": means[policy] == best,
        }
        for policy, values in unallocated_percent.items()
    ]
    return {"trace": trace, "cells": cells}


def _two_decimals(value: float) -> str:
    return "" if np.isnan(value) else f"{value:.2f}"


def _differences(frame: pd.DataFrame) -> list[dict[str, str]]:
    shown: list[tuple[str, Callable[[Any], str]]] = [
        ("runs", "{:,}".format),
        ("compared", "{:,}".format),
        ("equal", "{:,}".format),
        ("largest", "{:.4g}".format),
        ("gap", "{:+.3f}".format),
        ("spread", "{:.3f}".format),
    ]
    return [
        {
            "policy": NAMES[row["policy"]],
            "curve": CURVE_LABELS[row["curve"]],
            **{name: text(row[name]) for name, text in shown},
        }
        for row in frame.to_dict("records")
    ]

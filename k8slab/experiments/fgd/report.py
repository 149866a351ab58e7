"""The report of the FGD study, a self-contained HTML file."""

from typing import Any, Final

import numpy as np
import pandas as pd

from k8slab.analysis.fgd.reproduction import CURVE_LABELS, NAMES, ORDER, figures, policy_positions
from k8slab.analysis.methods.paragraphs import paragraph, seeds_text, software
from k8slab.analysis.reports.page import Cell, Section, embed_plot, inputs_section, report_page, section
from k8slab.units import counted, joined
lazy from k8slab.experiments.fgd.reproduction import Reproduction

_NUMBERING: Final = (
    "Figures are numbered as in the paper. As in its experiments, pods never depart and unschedulable pods are dropped."
)
_CREDIT: Final = (
    "Study: Weng, Yang, Yu, Wang, Tang, Yang, Zhang: Beware of Fragmentation: Scheduling GPU-Sharing Workloads with "
    "Fragmentation Gradient Descent. USENIX ATC 2023. Traces: Alibaba's cluster-trace-gpu-v2023, for research and "
    "study."
)


def render(result: Reproduction) -> str:
    """Return the report as self-contained HTML with embedded plots."""
    results = result.built_results
    drawn = figures(results, result.built_curves, result.built_failures)
    images = {figure.name: embed_plot(figure.draw, figure.height, figure.title, figure.title) for figure in drawn}
    # The lead figure shows unallocated GPUs. Figure 9(a) needs the default trace; without it, the first figure leads.
    lead = images.pop("fig9a" if "fig9a" in images else next(iter(images), ""), None)
    manifest = result.manifest()
    inputs = [
        *manifest["traces"].items(),
        ("seeds", ", ".join(map(str, manifest["seeds"]))),
        ("result", f"{counted(len(results), 'run')}, sha256 {manifest['result']['sha256']}"),
    ]
    sections = [
        _unallocated(results),
        *([section("Other figures", _NUMBERING, figures=list(images.values()))] if images else []),
        *([_differences(result)] if len(result.built_differences) else []),
        inputs_section(inputs, manifest["versions"], _CREDIT),
    ]
    kind = "Approximate reproduction" if result.embedded else "Reproduction"
    return report_page(
        "reproduction",
        f"{kind} of “Beware of Fragmentation” with {joined(results['policy'].unique())}",
        result.answer(),
        sections,
        lead=lead,
        facts=_facts(result),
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


def _unallocated(results: pd.DataFrame) -> Section:
    policies = list(policy_positions(results))
    rows = []
    for trace, runs in results.groupby("trace", sort=False):
        percent = (100.0 - runs["alloc_100"]).groupby(runs["policy"]).agg(["mean", "std"]).reindex(policies)
        cells = [
            Cell(_number(mean, "{:.2f}"), _number(deviation, "± {:.2f}"), "b" if mean == percent["mean"].min() else "")
            for mean, deviation in percent.to_numpy()
        ]
        rows.append([trace, *cells])
    text = (
        "Percent of GPU capacity, averaged over loads from 99.5 to 100.5 %. Load is arrived GPU demand relative to "
        "capacity, so at this load any unallocated capacity is lost to fragmentation. Values are means over the seeds "
        "with one standard deviation; the best is in bold."
    )
    table = pd.DataFrame(rows, columns=["trace", *(NAMES.get(policy, policy) for policy in policies)])
    return section("Unallocated GPUs", text, table=table)


def _number(value: float, form: str) -> str:
    return "" if np.isnan(value) else form.format(value)


def _differences(result: Reproduction) -> Section:
    frame = result.built_differences
    columns = {
        "policy": frame["policy"].map(NAMES),
        "curve": frame["curve"].map(CURVE_LABELS),
        "runs": frame["runs"].map("{:,}".format),
        "values compared": frame["compared"].map("{:,}".format),
        "matching": frame["equal"].map("{:,}".format),
        "largest difference": frame["largest"].map("{:.4g}".format),
        "difference of means at 100 %": frame["gap"].map("{:+.3f}".format),
        "standard error": frame["spread"].map("{:.3f}".format),
    }
    text = (
        "Values match if they agree to the last printed digit. For the random policy, compare the means: it has the "
        "same distribution but different draws, which in the authors' simulator depend on the timing of parallel "
        "workers."
    )
    return section("Comparison with the published values", text, table=pd.DataFrame(columns))

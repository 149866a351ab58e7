"""The HTML reports of an ablation and of a soak test."""

from functools import partial

from k8slab.analysis.raft.report import HEIGHT, LAB, TIMES, lab_page, setup_fields, variant_sentence
from k8slab.analysis.reports.page import embed_plot, section
from k8slab.units import counted
lazy from k8slab.experiments.raft.ablation import Ablation
lazy from k8slab.experiments.raft.soak import Soak


def ablation_report(result: Ablation) -> str:
    """Return the report of an ablation of PreVote and CheckQuorum."""
    metrics = result.built_frame["metric"].unique()
    lead, *others = [embed_plot(partial(result.plot, metric), HEIGHT, metric) for metric in metrics]
    table = result.built_frame[["metric", "level_percent", "switches", "mean", "low", "high"]].round(3)
    headings = ["metric", "level (%)", "enabled", "mean", "95 % CI, low", "95 % CI, high"]
    table = table.sort_values("metric", kind="stable", ascending=False).set_axis(headings, axis=1)
    sections = [section("Elections", figures=others), section("Results", table=table)]
    trials = int(result.built_frame["trials"].iloc[0])
    methods = (
        f"We simulated {counted(trials, 'trial')} for each level of the condition {result.condition!r}, with and "
        f"without PreVote and CheckQuorum, and with the same seeds. The intervals come from a bootstrap. {TIMES}"
    )
    varied = ("loss", "pre_vote", "check_quorum", *(["clock_rate"] if result.condition == "clock drift" else []))
    settings = {name: text for name, text in setup_fields(result.setup).items() if name not in varied}
    facts = {"members": str(result.setup.members), "trials per point": f"{trials:,}"}
    return lab_page(result, "PreVote and CheckQuorum", lead, facts, sections, methods=methods, settings=settings)


def soak_report(result: Soak) -> str:
    """Return the report of a soak test."""
    facts = {"schedules": f"{result.schedules:,}", "violations": f"{len(result.violations):,}"}
    text = "Each violation, with the fewest actions that were found to cause it."
    sections = [section("Violations", text, table=result.to_frame(), plain=True)] if result.violations else []
    methods = (
        f"We ran {counted(result.schedules, 'random fault schedule')} in {LAB}.{variant_sentence(result.protocol)}"
    )
    settings = {"schedules": str(result.schedules), "first seed": str(result.first_seed)}
    title = f"{result.protocol} soak test"
    return lab_page(result, title, None, facts, sections, methods=methods, settings=settings)

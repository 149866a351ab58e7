"""The answer, the table and the methods paragraph of a backtest on a suite."""

from typing import Final

from k8slab.analysis.methods.input_sentences import checksum_sentence
from k8slab.analysis.methods.paragraphs import paragraph
from k8slab.analysis.reports.latex import TextTable
from k8slab.analysis.trials.findings import sentence
from k8slab.experiments.suites import text
from k8slab.units import joined
lazy from k8slab.experiments.suites.scaling_result import SuiteBacktest

DEFAULT_HPA: Final = "default HPA"
TUNED_HPA: Final = "tuned HPA"


def sentences(result: SuiteBacktest) -> list[str]:
    """Give the subject's score against the baselines and the best other autoscaler."""
    rows = {row.policy: row for row in result.summary().itertuples()}
    own = rows.pop(result.subject)
    best_other = next(iter(rows))
    shown = {name: row for name, row in rows.items() if name in (best_other, TUNED_HPA, DEFAULT_HPA)}
    rivals = [f"{text.with_interval(row.iqm, row)} for {_label(result, name)}" for name, row in shown.items()]
    rival = "the best other autoscaler on each input" if len(rows) > 1 else _label(result, best_other)
    first = result.ranked()[0]
    doubt = "" if result._normalized_leader == first else text.unclear_winner(result, first, result._normalized_leader)
    return [
        doubt,
        f'The worst input of {first} is "{rows[first].worst_input}".' if doubt and first != result.subject else "",
        sentence(
            f"{_label(result, result.subject)} scores {text.with_interval(own.iqm, own)}, against {joined(rivals)}"
        ),
        "Lower is better, and perfect foresight scores 1.",
        f"On average, {own.policy} leaves {own.unserved_percent:.2f} % of the load unserved.",
        text.wins_sentence(own, rival, "this score"),
        text.worst_sentence(result) if len(result.inputs) > 1 else "",
    ]


def _label(result: SuiteBacktest, name: str) -> str:
    if name == TUNED_HPA:
        return f"the {name} (target {result.tuned_target} %)"
    return f"the {name}" if name == DEFAULT_HPA else name


def summary_table(result: SuiteBacktest) -> TextTable:
    """Return one row of text per autoscaler."""
    rows = result.summary()
    columns = {
        "autoscaler": rows["policy"],
        "score": [text.with_interval(row.iqm, row) for row in rows.itertuples()],
        "geomean": rows["geomean"].map(text.number),
        "replica-hours / bound": rows["replica_hours_ratio"].map(text.number),
        "unserved (%)": rows["unserved_percent"].map(text.number),
        **text.outcome_columns(rows),
    }
    return TextTable(columns)


def _score_sentence(result: SuiteBacktest) -> str:
    return (
        f"The score of a run is its replica-hours, plus {result.manifest()['scaling']['penalty']} for each core-hour "
        "of unserved load, divided by the bound: the least such sum with perfect foresight."
    )


def table_note(result: SuiteBacktest) -> str:
    """Explain the columns of `summary_table`."""
    return paragraph(
        _score_sentence(result),
        f"The table has its interquartile mean on {text.suite_text(result)} ({text.inputs_text(result)}), its "
        "geometric mean, and the means of the replica-hours and the unserved load.",
        "Wins, ties and losses are against the best other autoscaler on each input.",
    )


def methods(result: SuiteBacktest) -> str:
    """Describe the experiment for a paper."""
    manifest = result.manifest()
    tuned = (
        f"The tuned HPA had the target of {result.tuned_target} %, which scored best on the tuning part among 30 to "
        "95 % in steps of 5."
    )
    shifted = (
        "Usage was sampled every 15 s. The calls of every autoscaler that read it were shifted, so that a rise in the "
        "sampled load waited half of the autoscaler's period on average."
    )
    tested = (
        "An autoscaler that drew random numbers won or lost only if the difference was significant in a sign-flip test "
        "over the seeds (p <= 0.05, for a loss after Bonferroni's correction)."
    )
    return paragraph(
        text.design_sentence(result),
        "Each input was the CPU load of one Deployment, whose replicas served one core each after their startup time. "
        "Each run began with ready replicas for a utilization of 80 %, which is the target of the default HPA.",
        shifted if manifest["scaling"].get("shifts_calls") else "",
        "" if result.tuned_target is None else tuned,
        _score_sentence(result),
        "Starting replicas counted, and terminating replicas did not. We report the interquartile mean of the score "
        "over all runs (Agarwal et al., NeurIPS 2021), and its geometric mean over the inputs.",
        "On each input, an autoscaler was compared with the best other one.",
        "" if result.built_frame["exact"].all() else tested,
        manifest["scaling"]["agreement"],
        checksum_sentence(manifest),
    )

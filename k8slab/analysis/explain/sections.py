"""The report sections about the causes of waiting."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

import pandas as pd

from k8slab.analysis.explain.evidence import LABELS, Evidence
from k8slab.analysis.reports.page import section
from k8slab.analysis.reports.table_layout import column_groups
from k8slab.analysis.runtime.metric_text import format_metric

# The columns of numbers in the table of the longest waits, the most important first.
_FACTS: Final = (LABELS.at, LABELS.requested, LABELS.free, LABELS.most_free, LABELS.place, LABELS.pending)
_ESTIMATED: Final = " A range is the 95 % confidence interval of a share that is estimated from a sample of moments."


def causes_section(causes: Mapping[str, pd.DataFrame], kind: str, scope: str = "") -> dict[str, Any]:
    """Return the section with the `wait_causes` of one or more runs, by name. `kind` is "pod" or "job"."""
    frame = pd.concat(causes, names=["run", None]).reset_index(level="run")
    table = pd.DataFrame({"cause": frame["cause"].unique()})
    for name, rows in causes.items():
        cells = {row["cause"]: _share_text(row) for row in rows.to_dict("records")}
        table[name] = [cells.get(cause, "-") for cause in table["cause"]]
    table[f"a {kind} waited because"] = frame.drop_duplicates("cause")["meaning"].to_numpy()
    text = f"The total wait of all {kind}s, by the cause that a check of the cluster's state at each time shows.{scope}"
    text += _ESTIMATED if frame["margin_percent"].any() else ""
    return section("Causes of waiting", text, table=table, plain=True)


def _share_text(row: Mapping[Any, Any]) -> str:
    share, margin = row["wait_percent"], row["margin_percent"]
    percent = f"{max(share - margin, 0):.1f} to {min(share + margin, 100):.1f}" if margin else f"{share:.1f}"
    return f"{format_metric(row['wait_s'], 's')} ({percent} %)".replace(" ", "\u00a0")


def longest_table(longest: pd.DataFrame, evidence: Sequence[Evidence] | None, kind: str) -> pd.DataFrame:
    """Return the result of `longest_waits` as text, with a column for each fact of its evidence."""
    table = pd.DataFrame(
        {
            kind: longest["name"].to_numpy(),
            "wait time": [format_metric(seconds, "s") for seconds in longest["wait_s"]],
            "main cause": longest["cause"].to_numpy(),
        }
    )
    if "workflow" in longest:
        table.insert(0, "workflow", longest["workflow"].to_numpy())
    return table.join(pd.DataFrame([row.labeled() for row in evidence or ()]))


def longest_section(table: pd.DataFrame) -> dict[str, Any]:
    """Return the section with the rows of one or more results of `longest_table`."""
    # The columns that are not facts of the evidence, such as the name and the wait time, are always kept.
    names = [name for name in table.columns if name not in LABELS]
    facts = [label for label in _FACTS if label in table]
    table = table[[*names, *facts]].fillna("-")
    # Facts that would need a second table are left out.
    fitting, *_ = column_groups(list(table.columns), table.to_numpy().tolist())
    table = table.iloc[:, : max(len(fitting), len(names))]
    text = "In Python, run.explain(name) has the details of each wait."
    if facts:
        text = f"The values are from a typical moment of the wait, and for its scarcest resource. {text}"
    return section("Longest wait times", text, table=table)

"""The notebook view of one scheduling decision: the answer, the scores that decided it, and the rest folded."""

from html import escape
from typing import Final

import pandas as pd

lazy from k8slab.experiments.scheduling.explanation import Explanation

_NODES_SHOWN: Final = 5
_WEIGHTED: Final = ":weighted"


def decision_html(explanation: Explanation) -> str:
    """Return the view."""
    frame = explanation.built_frame
    parts = [f"<p>{escape(explanation.text)}</p>"]
    if explanation.by_batch and frame["feasible"].any():  # There are no scores to show.
        return parts[0] + (_rejections_html(frame) if frame["reason"].notna().any() else "")
    if explanation.chosen is None:
        parts.append("<p>To make it schedulable, see <code>.smallest_change()</code></p>")
    if frame["feasible"].any():
        parts.append(_scores_html(explanation))
    if frame["reason"].notna().any():
        parts.append(_rejections_html(frame))
    parts.append("<p><code>.frame</code> has every node and score, and <code>.plot()</code> draws the decision.</p>")
    return "".join(parts)


def _scores_html(explanation: Explanation) -> str:
    """Show the weighted scores of the best nodes, one row per plugin. The plugins that differ most come first."""
    feasible = explanation.built_frame[explanation.built_frame["feasible"]]
    ranked = feasible.assign(chosen=feasible["node"] == explanation.chosen)
    best = ranked.sort_values(["chosen", "total"], ascending=False, kind="stable").head(_NODES_SHOWN).set_index("node")
    columns = {name: name.removesuffix(_WEIGHTED) for name in best if name.endswith(_WEIGHTED)}
    scores = best[list(columns)].rename(columns=columns).dropna(axis="columns", how="all").T
    spread = (scores.max(axis="columns") - scores.min(axis="columns")).sort_values(ascending=False, kind="stable")
    deciding = pd.concat([best[["total"]].T, scores.loc[spread.index[spread > 0]]])
    equal = scores.loc[spread.index[spread == 0]]
    html = _numbers_html(deciding.rename_axis(columns="weighted score"))
    if len(equal):
        html += _folded("Scores that are equal on these nodes", _numbers_html(equal.rename_axis(columns=None)))
    return html


def _rejections_html(frame: pd.DataFrame) -> str:
    """Show the rejected nodes, one row per reason. The table is folded if the pod had a feasible node."""
    rejected = frame.dropna(subset="reason").fillna({"refused_by": ""})
    reasons = rejected.groupby(["refused_by", "reason"], sort=False)["node"].agg(nodes="size", example="first")
    table = reasons.sort_values("nodes", ascending=False, kind="stable").reset_index()
    html = table.rename(columns={"refused_by": "filter"}).to_html(index=False)
    return _folded(f"Other nodes ({len(rejected):,})", html) if frame["feasible"].any() else html


def _numbers_html(table: pd.DataFrame) -> str:
    return str(table.to_html(na_rep="", float_format=lambda number: f"{number:,.6g}"))


def _folded(summary: str, html: str) -> str:
    return f"<details><summary>{summary}</summary>{html}</details>"

"""The report sections about the causes of waiting."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import pandas as pd

from k8slab.analysis.page import section
from k8slab.analysis.runtime.metric_text import format_metric

_ESTIMATED: Final = " Shares with a margin (95 % confidence) are estimated from a sample of moments."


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
    margin = f" ± {row['margin_percent']:.1f}" if row["margin_percent"] else ""
    return f"{format_metric(row['wait_s'], 's')} ({row['wait_percent']:.1f}{margin} %)".replace(" ", "\u00a0")


def longest_section(longest: pd.DataFrame, kind: str, title: str = "Longest wait times") -> dict[str, Any]:
    """Return the section with the result of `longest_waits`."""
    waits = [format_metric(seconds, "s").replace(" ", "\u00a0") for seconds in longest["wait_s"]]
    table = longest.assign(wait_s=waits).rename(columns={"name": kind, "wait_s": "wait time", "cause": "main cause"})
    return section(title, "In Python, run.explain(name) has the full history of each.", table=table, plain=True)

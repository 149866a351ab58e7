"""Write the table of a run's metrics from their definitions: `python docs/metrics.py`."""

from __future__ import annotations

from pathlib import Path

from k8slab.domain.run_metrics import METRIC_GROUPS, MetricGroup

PAGE = Path(__file__).parent / "reference" / "metrics.md"
# The text before this line is written by hand.
MARKER = "<!-- The rest of this page is written by docs/metrics.py. -->"


def section(group: MetricGroup) -> str:
    lines = [f"## {group.title}", "", group.runs, "", "| Metric | Label | Unit | Meaning |", "|---|---|---|---|"]
    for metric in group.metrics:
        label = metric.label.replace("<", r"\<")
        lines.append(f"| `{metric.name}` | {label} | {metric.unit} | {metric.meaning} |")
    return "\n".join(lines)


def updated(page: str) -> str:
    """Return the text of the page with the current definitions."""
    introduction = page[: page.index(MARKER)]
    return "\n\n".join([introduction + MARKER, *map(section, METRIC_GROUPS)]) + "\n"


if __name__ == "__main__":
    PAGE.write_text(updated(PAGE.read_text(encoding="utf-8")), encoding="utf-8")

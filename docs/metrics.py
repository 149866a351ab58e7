"""Write the table of a run's metrics from their definitions: `python docs/metrics.py`."""

from pathlib import Path

from k8slab.domain.metrics.metric import Metric
from k8slab.domain.metrics.run_metrics import METRIC_GROUPS, MetricGroup

PAGE = Path(__file__).parent / "reference" / "metrics.md"
# The text before this line is written by hand.
MARKER = "<!-- The rest of this page is written by docs/metrics.py. -->"
# A further statistic of a quantity shares the row before it, and the counts of rows share one sentence.
SAME_QUANTITY = " of the same quantity"
ROW_COUNT = "The number of rows in `frames."


def section(group: MetricGroup) -> str:
    if all(metric.meaning.startswith(ROW_COUNT) for metric in group.metrics):
        names = ", ".join(f"`{metric.name}`" for metric in group.metrics)
        rule = "`X_told` is the number of rows in `run.frames.X`, so it shows how much happened of that kind."
        return f"## {group.title}\n\n{group.runs} {rule}\n\nThey are {names}."
    rows: list[list[Metric]] = []
    for metric in group.metrics:
        if metric.meaning.endswith(SAME_QUANTITY):
            rows[-1].append(metric)
        else:
            rows.append([metric])
    lines = [f"## {group.title}", "", group.runs, "", "| Metric | Unit | Meaning |", "|---|---|---|"]
    for row in rows:
        names = ", ".join(f"`{metric.name}`" for metric in row)
        lines.append(f"| {names} | {row[0].unit} | {row[0].meaning} |")
    return "\n".join(lines)


def updated(page: str) -> str:
    """Return the text of the page with the current definitions."""
    introduction = page[: page.index(MARKER)]
    return "\n\n".join([introduction + MARKER, *map(section, METRIC_GROUPS)]) + "\n"


if __name__ == "__main__":
    PAGE.write_text(updated(PAGE.read_text(encoding="utf-8")), encoding="utf-8")

"""Turn the output of `pytest benchmarks --benchmark-json=FILE` into Markdown tables and a plot.

python -m benchmarks.table FILE ...              # print placement rates, and write the figures into the manual
python -m benchmarks.table FILE --picture PNG    # also plot throughput against nodes, classes and plugins
python -m benchmarks.table FILE --print-only     # leave the pages unchanged
"""

import argparse
import json
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final

lazy from matplotlib import pyplot as plt
lazy from matplotlib.axes import Axes
lazy from matplotlib.figure import Figure

from benchmarks import figures as published
from benchmarks import page_updates, pages
from benchmarks.measuring import PATHS
lazy from k8slab.analysis import style

BEGIN: Final = "<!-- figures -->"
END: Final = "<!-- end of figures -->"
PAGE: Final = Path(__file__).resolve().parents[1] / "docs" / "performance.md"
# The page with the other figures, relative to the folder of PAGE.
DETAILS: Final = Path("internals", "benchmarks.md")
Info = dict[str, Any]

LABELS: Final = dict(zip(PATHS, ("Python", "NumPy", "Full scan", "schedule()"), strict=True))
# sweep: (title, x-axis label)
SWEEPS: Final = {
    "nodes": ("100 pod sizes", "Nodes"),
    "classes": ("10,000 nodes", "Pod sizes"),
    "plugins": ("5,000 nodes, 100 Deployments", "Active score plugins"),
}


def read(*paths: Path) -> dict[str, Any]:
    """Read and merge pytest-benchmark JSON files.

    Raises ValueError if a file has no placement rates, or if the files come from different machines.
    """
    parts: list[dict[str, Any]] = [json.loads(path.read_text(encoding="utf-8")) for path in paths]
    for path, part in zip(paths, parts, strict=True):
        if not any("engine" in info for info in infos(part)):
            remedy = "Pass the output of `pytest benchmarks --benchmark-json=FILE`."
            raise ValueError(f"{path.name} has no placement rates. {remedy}")
        if machine(part) != machine(parts[0]):
            raise ValueError(f"{path.name} and {paths[0].name} differ in hardware or versions. Measure both again.")
    return parts[0] | {key: [each for part in parts for each in part.get(key, [])] for key in ("benchmarks", "figures")}


def infos(results: dict[str, Any]) -> list[Info]:
    """Return each benchmark's `extra_info`. The row label defaults to the parameter `name`."""
    return [{"row": (each["params"] or {}).get("name"), **each["extra_info"]} for each in results.get("benchmarks", [])]


def table(results: dict[str, Any]) -> str:
    """Return a Markdown table of pods per second by workload, followed by the hardware and versions."""
    rows = [info for info in infos(results) if "engine" in info and "sweep" not in info]
    rates = (f"{LABELS[path]} (pods/s)" for path in PATHS)
    head = ["Workload", "Nodes", "Pods", *rates, "Speedup over full scan", "Path", "Peak memory"]
    lines = [head, ["---", *["---:"] * (len(head) - 1)], *(_cells(info) for info in rows)]
    return "\n".join([*(f"| {' | '.join(line)} |" for line in lines), "", machine(results)])


def write_pages(results: dict[str, Any], page: Path) -> None:
    """Write the figures for users into `page`, and the others into DETAILS. After a ValueError, both are unchanged."""
    if not results["figures"]:
        raise ValueError("the results have no published figure. Measure with `python -m benchmarks`.")
    figures = [published.Figure(*values) for values in results["figures"]]
    outcomes = results.get("outcomes", {})
    for_users = [figure for figure in figures if pages.is_for_users(figure)]
    others = [figure for figure in figures if not pages.is_for_users(figure)]
    details = f"{pages.sections(others)}{pages.failures(outcomes, figures)}"
    parts = {
        page: f"{pages.headlines(for_users)}{pages.sections(for_users)}\n{machine(results)}",
        page.parent / DETAILS: details,
    }
    texts = {path: replace_figures(path.read_text(encoding="utf-8"), part) for path, part in parts.items()}
    for path, text in texts.items():
        path.write_text(text, encoding="utf-8")


def update_pages(results: dict[str, Any], page: Path) -> None:
    """Like `write_pages`, but keep the rows that the results lack."""
    paths = page, page.parent / DETAILS
    texts = [path.read_text(encoding="utf-8") for path in paths]
    headlines, details = (text.partition(f"{BEGIN}\n")[2].partition(END)[0] for text in texts)
    figures = [published.Figure(*values) for values in results["figures"]]
    parts = page_updates.updated((headlines, details), figures, results["outcomes"], machine(results))
    for path, text, part in zip(paths, texts, parts, strict=True):
        path.write_text(replace_figures(text, part.removesuffix("\n")), encoding="utf-8")


def _cells(info: Info) -> list[str]:
    rates = [_number(info.get(path)) for path in PATHS]
    times = f"{info['engine'] / info['full scan']:,.1f}" if "full scan" in info else ""
    memory = f"{info['peak_bytes'] / 2**20:,.0f} MiB" if "peak_bytes" in info else ""
    sizes = [_number(info.get(size)) for size in ("nodes", "pods")]
    return [str(info["row"]), *sizes, *rates, times, info.get("path", ""), memory]


def _number(value: float | None) -> str:
    """Format an integer exactly, and a measurement with three significant digits."""
    if value is None:
        return ""
    return f"{value:,}" if isinstance(value, int) else f"{float(f'{value:.3g}'):,.{1 if value < 10 else 0}f}"


def machine(results: dict[str, Any]) -> str:
    """Describe the hardware and versions of a run."""
    info = results["machine_info"]
    versions = f"Python {info['python_version']}, NumPy {info.get('numpy', '?')}, numba {info.get('numba', '?')}"
    cpu = f"{info['cpu'].get('brand_raw', info['machine'])}, {info['cpu'].get('count', '?')} cores"
    return f"Measured on: {cpu}; {versions}."


def picture(results: dict[str, Any]) -> Figure:
    """Plot the throughput of each implementation, with one panel per measured sweep."""
    points = {sweep: [info for info in infos(results) if info.get("sweep") == sweep] for sweep in SWEEPS}
    drawn = [sweep for sweep in SWEEPS if points[sweep]]
    if not drawn:
        raise ValueError("nothing to plot: the results include no benchmark from benchmarks/test_sweeps.py")
    figure, axes = plt.subplots(
        1, len(drawn), figsize=(1.6 + 4.1 * len(drawn), 4.0), sharey=True, squeeze=False, layout="constrained"
    )
    for ax, sweep in zip(axes[0], drawn, strict=True):
        _lines(ax, points[sweep])
        title, x_label = SWEEPS[sweep]
        style.finish(ax, title, x_label, "Throughput (pods/s)" if ax is axes[0, 0] else "")
    style.legend(axes[0, -1], handles=axes[0, 0].get_lines()[::-1])
    return figure


def _lines(ax: Axes, points: Sequence[Info]) -> None:
    numbers = all(isinstance(info["x"], int) for info in points)
    points = sorted(points, key=lambda info: info["x"]) if numbers else points
    where = [info["x"] for info in points] if numbers else list(range(len(points)))
    for position, path in enumerate(PATHS):
        rates = [info.get(path, float("nan")) for info in points]
        place = len(PATHS) - 1 - position  # schedule() gets the first, most prominent style
        line_style = {**style.line(place), "marker": style.MARKERS[place], "markersize": 5}
        ax.plot(where, rates, label=LABELS[path], **line_style)
    ax.set_yscale("log")
    style.thousands(ax.yaxis)
    if numbers:
        ax.set_xscale("log")
        style.thousands(ax.xaxis)
    else:
        ax.set_xticks(where, [info["x"] for info in points], rotation=30, ha="right")


def replace_figures(text: str, new: str) -> str:
    """Replace the text between the two markers. Raises ValueError if they are missing."""
    before, begin, rest = text.partition(BEGIN)
    _, end, after = rest.partition(END)
    if not begin or not end:
        raise ValueError(f"the page has no place for the figures: expected {BEGIN} followed by {END}")
    return f"{before}{BEGIN}\n{new}\n{END}{after}"


def main(arguments: Iterable[str] | None = None) -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.table", description=(__doc__ or "").splitlines()[0])
    parser.add_argument("results", type=Path, nargs="+", help="files written by pytest --benchmark-json")
    parser.add_argument("--picture", type=Path, help="the SVG or PNG file for the plot")
    parser.add_argument("--page", type=Path, default=PAGE, help="the page to update (default: docs/performance.md)")
    parser.add_argument("--print-only", action="store_true", help="do not update the page")
    options = parser.parse_args(None if arguments is None else list(arguments))
    try:
        results = read(*options.results)
        if options.picture:
            picture(results).savefig(options.picture, dpi=130)
        if not options.print_only:
            write_pages(results, options.page)
    except (OSError, ValueError) as error:
        parser.error(str(error))
    print(table(results))


if __name__ == "__main__":
    main()

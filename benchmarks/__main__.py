"""Run the benchmarks that are marked `published`, and rewrite the figures in docs/performance.md.

python -m benchmarks             # run them all
python -m benchmarks --resume    # run those that have not passed yet, and keep the other measurements

Other arguments go to pytest. The page is written once every published benchmark has passed.
"""

import argparse
import json
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest

from benchmarks import table
from benchmarks.figures import FIGURES, Figure

ROOT = table.PAGE.parents[1]
RESULTS = ROOT / ".benchmarks" / "published.json"


class Progress:
    """A pytest plugin that leaves out the benchmarks that passed earlier, and notes those that pass now."""

    def __init__(self, passed: list[str]) -> None:
        self.passed = set(passed)
        self.published: set[str] = set()

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        self.published = {item.nodeid for item in items if item.get_closest_marker("published")}
        items[:] = [item for item in items if item.nodeid not in self.passed]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self.passed.discard(report.nodeid)
        elif report.passed and report.when == "call":
            self.passed.add(report.nodeid)


def merged(earlier: dict[str, Any], later: dict[str, Any]) -> dict[str, Any]:
    """Return the results of both runs. A repeated measurement replaces the earlier one, in its place."""
    benchmarks = {each["fullname"]: each for part in (earlier, later) for each in part.get("benchmarks", [])}
    figures = [Figure(*values) for part in (earlier, later) for values in part.get("figures", [])]
    by_row = {(figure.question, figure.case): figure for figure in figures}
    return earlier | later | {"benchmarks": list(benchmarks.values()), "figures": list(by_row.values())}


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks", description=__doc__.splitlines()[0])
    parser.add_argument("--resume", action="store_true", help="run only the benchmarks that have not passed yet")
    options, pytest_arguments = parser.parse_known_args()
    if "--small" in pytest_arguments:
        parser.error("the page needs the full size. For the small one, run `pytest benchmarks --small`.")
    if options.resume and not RESULTS.exists():
        parser.error(f"there is no run to resume: {RESULTS} does not exist")
    earlier = json.loads(RESULTS.read_text()) if options.resume else {}
    progress = Progress(earlier.get("passed", []))
    with TemporaryDirectory() as folder:
        output = Path(folder, "run.json")
        output.touch()
        # If no benchmark of the run uses the fixture `benchmark`, its plugin warns and leaves the file empty.
        arguments = ["-m", "published", "-s", "-rfEs", f"--benchmark-json={output}", "-W", "ignore:Not saving anything"]
        status = pytest.main([str(ROOT / "benchmarks"), *arguments, *pytest_arguments], plugins=[progress])
        later = json.loads(output.read_text() or "{}") | {"figures": FIGURES, "passed": sorted(progress.passed)}
    RESULTS.parent.mkdir(exist_ok=True)
    RESULTS.write_text(json.dumps(merged(earlier, later)))
    missing = progress.published - progress.passed
    if missing or status not in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
        sys.exit(
            f"{len(missing)} benchmarks have not passed, so the page is unchanged. The measurements are in {RESULTS}. "
            "Continue with `python -m benchmarks --resume`."
        )
    table.main([str(RESULTS), "--picture", str(ROOT / "docs" / "images" / "speed.png")])


if __name__ == "__main__":
    main()

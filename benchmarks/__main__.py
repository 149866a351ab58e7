"""Run the benchmarks that are marked `published`, and rewrite the figures in docs/performance.md.

Arguments go to pytest. If a benchmark fails or is skipped, the page stays unchanged.
"""

import sys

import pytest

from benchmarks import table

ROOT = table.PAGE.parents[1]
RESULTS = ROOT / ".benchmarks" / "published.json"


class Skips(list[str]):
    """A pytest plugin that collects the names of skipped benchmarks."""

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.skipped:
            self.append(report.nodeid)


def main() -> None:
    """Run the command."""
    RESULTS.parent.mkdir(exist_ok=True)
    skips = Skips()
    options = ["-m", "published", "-s", "-rs", f"--benchmark-json={RESULTS}", *sys.argv[1:]]
    if pytest.main([str(ROOT / "benchmarks"), *options], plugins=[skips]) or skips:
        sys.exit(f"A benchmark failed or was skipped, so the page is unchanged. The measurements are in {RESULTS}.")
    table.main([str(RESULTS), "--picture", str(ROOT / "docs" / "images" / "speed.png")])


if __name__ == "__main__":
    main()

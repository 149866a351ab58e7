"""Run the benchmarks at their full size, and rewrite the figures of the manual.

python -m benchmarks                    # run those that are marked `published`
python -m benchmarks --all              # run the others too
python -m benchmarks --resume           # run those that have not passed yet, and keep the other measurements
python -m benchmarks --resume -k raft   # run a part. Other arguments go to pytest, to select benchmarks.
python -m benchmarks --update -k raft   # run a part, and replace only its rows on the pages, with each miss marked

Each benchmark function runs in a new process, so that it inherits no peak memory or warm cache from another.
The pages are written once every published benchmark has passed. benchmarks/seconds.json records how long each takes.
"""

import argparse
import json
import subprocess
import sys
from collections.abc import Iterable, Mapping
from importlib.metadata import version
from itertools import groupby
from pathlib import Path
from typing import Final

import pytest
from pytest_benchmark.plugin import pytest_benchmark_generate_machine_info

from benchmarks import table
from benchmarks.recording import PASSED, add_results, read_results

ROOT: Final = table.PAGE.parents[1]
RESULTS: Final = ROOT / ".benchmarks" / "published.json"
SECONDS: Final = Path(__file__).with_name("seconds.json")
NO_RESULT: Final = "Its process ended without a result"


def collected(*pytest_arguments: str) -> list[str]:
    """Return the names of the benchmarks that the arguments select. Exit if there are none."""
    command = [sys.executable, "-m", "pytest", "-o", "testpaths=benchmarks", "-n", "0", "--collect-only"]
    listing = subprocess.run([*command, *pytest_arguments], cwd=ROOT, capture_output=True, text=True)
    if listing.returncode:
        sys.exit(f"No benchmarks were collected.\n{listing.stdout}{listing.stderr}")
    return [line for line in listing.stdout.splitlines() if line.startswith("benchmarks/") and "::" in line]


def by_function(names: Iterable[str]) -> dict[str, list[str]]:
    """Group the cases of each benchmark function."""
    return {function: list(cases) for function, cases in groupby(names, key=lambda name: name.partition("[")[0])}


def not_passed(names: Iterable[str], results: Path) -> list[str]:
    """Return the benchmarks that failed, were skipped or have not run."""
    outcomes = read_results(results).get("outcomes", {})
    return [name for name in names if outcomes.get(name) != PASSED]


def estimate(names: list[str], seconds: Mapping[str, float]) -> str:
    """Say how long these benchmarks took when they last ran."""
    text = f"about {sum(seconds.get(name, 0) for name in names) / 60:.0f} min left"
    unknown = sum(name not in seconds for name in names)
    return f"{text}, and {unknown} cases without a recorded time" if unknown else text


def record_seconds(results: Path, record: Path = SECONDS) -> None:
    """Add the durations of a run to the record."""
    seconds = json.loads(record.read_text()) | read_results(results).get("seconds", {})
    record.write_text(json.dumps(seconds, indent=2, sort_keys=True) + "\n")


def run(names: list[str], results: Path, folder: Path = ROOT) -> None:
    """Run each benchmark function in its own process, which adds its results to the file."""
    functions = by_function(names)
    seconds = json.loads(SECONDS.read_text())
    for number, (function, cases) in enumerate(functions.items(), start=1):
        left = estimate(names[names.index(cases[0]) :], seconds)
        print(f"\n== {number} of {len(functions)}: {function} ({left})", flush=True)
        add_results(results, {"outcomes": dict.fromkeys(cases, NO_RESULT)})
        process = subprocess.run([sys.executable, "-m", "benchmarks.recording", str(results), *cases], cwd=folder)
        if process.returncode == pytest.ExitCode.INTERRUPTED:
            raise KeyboardInterrupt


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--all", action="store_true", help="also run the benchmarks that are not published")
    parser.add_argument("--resume", action="store_true", help="run only the benchmarks that have not passed yet")
    parser.add_argument("--update", action="store_true", help="replace only the rows of the selected benchmarks")
    parser.add_argument("--results", type=Path, default=RESULTS, help="the file for the measurements")
    options, selection = parser.parse_known_args()
    results = options.results.resolve()
    if "--small" in selection:
        parser.error("the page needs the full size. For the small one, run `pytest benchmarks --small`.")
    if options.resume and not results.exists():
        parser.error(f"there is no run to resume: {results} does not exist")
    if options.update and options.all:
        parser.error("--update writes only published benchmarks, so it does not take --all")
    selected = collected("-m", "" if options.all else "published", *selection)
    results.parent.mkdir(exist_ok=True)
    if not options.resume:
        results.unlink(missing_ok=True)
    resume = f"The measurements are in {results}. Continue with --resume."
    try:
        run(not_passed(selected, results), results)
    except KeyboardInterrupt:
        sys.exit(f"Interrupted. {resume}")
    finally:
        record_seconds(results)

    if options.update:
        # pytest-benchmark describes the machine only if a benchmark has used its fixture.
        machine = pytest_benchmark_generate_machine_info() | {name: version(name) for name in ("numpy", "numba")}
        table.update_pages(read_results(results) | {"machine_info": machine}, table.PAGE)
    elif missing := not_passed(collected("-m", "published"), results):
        print(f"{len(missing)} published benchmarks have not passed, so the pages are unchanged. {resume}")
    else:
        table.main([str(results), "--picture", str(ROOT / "docs" / "images" / "speed.png")])
    if failed := not_passed(selected, results):
        outcomes = read_results(results)["outcomes"]
        sys.exit("\n".join(f"FAILED {name}: {outcomes[name]}" for name in failed))


if __name__ == "__main__":
    main()

"""Choose the long tests for `.ci/run quick`, or record how long each slow test takes.

python .ci/select_tests.py < CHANGED_PATHS    print pytest's arguments for the changed paths, one per line
python .ci/select_tests.py --record JUNIT_XML  store the times of `pytest --junitxml=JUNIT_XML`
"""

import argparse
import json
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path, PurePosixPath
from xml.etree import ElementTree

ROOT = Path(__file__).parents[1]
SECONDS_FILE = ROOT / "tests" / "seconds.json"
# A test that takes longer gets a record, which makes it a long test.
QUICK_S = 0.07
NOTEBOOK_TEST = "tests/integration/test_notebooks.py::test_notebook_reproduces_committed_output"
# The released results and the manual's examples.
ALWAYS = ("tests/compat/", "tests/integration/test_documentation.py")
# Other stages run these.
NEVER = ("tests/project/", "tests/kernels/", "tests/servers/")
_PLACEMENT = ("policies/**/test_*.py", "conformance/test_kube_scheduler.py")
_ORCHESTRATOR = ("integration/test_orchestrator_*.py", "integration/test_facade.py")
# The tests that folder names do not find. A key is a pattern under k8slab/, and its values are patterns under tests/.
ALSO = {
    "analysis/frames/*": ("analysis/test_frames.py", "analysis/test_run_metrics.py"),
    "analysis/methods/*": ("**/test_methods*.py", "analysis/test_setting_clauses.py"),
    "application/*.py": _ORCHESTRATOR,
    "application/custom_controllers/*": ("simulation/test_custom_controllers.py", "*/test_controller_contract.py"),
    "cli/output/*": ("cli/test_*.py",),
    "conformance/controllers/*": ("conformance/test_controllers.py",),
    "conformance/raft/*": ("conformance/test_raft.py",),
    "coordination/*": _ORCHESTRATOR,
    "domain/*.py": ("state/test_*.py", "datasets/test_*.py", *_ORCHESTRATOR),
    "domain/ports/*": ("infrastructure/test_*.py", "**/test_*contract.py"),
    "domain/raft/*": ("conformance/test_raft.py",),
    "infrastructure/prometheus/*": ("infrastructure/test_prometheus_*.py",),
    "kernels/*.py": _PLACEMENT,
    "kernels/_numba/*": _PLACEMENT,
    "kernels/scheduling/*": _PLACEMENT,
    "kernels/utilization.py": ("analysis/test_utilization.py",),
    "policies/plugins/*": _PLACEMENT,
    "policies/selection/*": _PLACEMENT,
}
# These compare the placement paths with their references. If selected, they run before any cheaper file.
FIRST = (
    "tests/conformance/test_kube_scheduler.py",
    "tests/policies/engine/test_groups.py",
    "tests/policies/test_policies.py",
)
# The time that 25 minutes on two cores leave for the tests of the changed features.
BUDGET_S = 450
# The assumed time of a test file without a record.
NEW_FILE_S = 5
Seconds = dict[str, dict[str, float]]


def affected_tests(changed: Iterable[str], root: Path) -> set[str]:
    """Return the tests of each changed feature in all layers, and the changed tests and notebooks."""
    found = set()
    for path in map(PurePosixPath, changed):
        if path.suffix == ".ipynb" and (root / path).exists():
            found.add(f"{NOTEBOOK_TEST}[{path.stem}]")
        patterns = _patterns(path)
        for source, tests in ALSO.items():
            if path.match(f"k8slab/{source}"):
                patterns += [f"tests/{test}" for test in tests]
        found.update(file.relative_to(root).as_posix() for pattern in patterns for file in root.glob(pattern))
    return {test for test in found if not test.startswith((*ALWAYS, *NEVER))}


def _patterns(path: PurePosixPath) -> list[str]:
    """Return the patterns of the test files that the folder names of a changed file select."""
    match path.parts:
        case ["tests", *_] if path.match("test_*.py"):
            return [str(path)]
        case ["k8slab", _, feature, _, *_]:
            return [f"tests/*/{feature}/**/test_*.py"]
        case ["k8slab", layer, _]:
            return [f"tests/{layer}/test_*.py"]
        case ["k8slab", _]:
            return ["tests/test_*.py", "tests/integration/test_*.py"]
    return []


def cheapest(tests: Iterable[str], seconds: Mapping[str, float], budget_s: float) -> tuple[list[str], list[str]]:
    """Fill the budget with the tests in FIRST and then the cheapest ones. Return these tests, and the others."""
    chosen, omitted = [], []
    total_s = 0.0
    for test in sorted(tests, key=lambda test: (test not in FIRST, seconds.get(test, NEW_FILE_S), test)):
        total_s += seconds.get(test, NEW_FILE_S)
        (chosen if total_s <= budget_s else omitted).append(test)
    return sorted(chosen), sorted(omitted)


def recorded_seconds(report: Path, root: Path, earlier: Seconds) -> Seconds:
    """Update the times of the slow tests from a JUnit report. Tests that did not run keep their records."""
    paths = [file.relative_to(root) for folder in ("tests", "k8slab") for file in root.glob(f"{folder}/**/*.py")]
    files = {".".join(path.with_suffix("").parts): path.as_posix() for path in paths}
    seconds = {file: dict(earlier.get(file, {})) for file in files.values()}
    for case in ElementTree.parse(report).iter("testcase"):
        if (file := files.get(case.attrib["classname"])) and case.find("skipped") is None:
            seconds[file][case.attrib["name"]] = round(float(case.attrib["time"]), 2)
    slow = {file: {name: time for name, time in tests.items() if time > QUICK_S} for file, tests in seconds.items()}
    return {file: tests for file, tests in slow.items() if tests}


def total_seconds(seconds: Seconds) -> dict[str, float]:
    """Return the time of each file and of each test, by its argument for pytest."""
    by_test = {f"{file}::{name}": time for file, tests in seconds.items() for name, time in tests.items()}
    return by_test | {file: sum(tests.values()) for file, tests in seconds.items()}


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--record", type=Path, metavar="JUNIT_XML")
    seconds = json.loads(SECONDS_FILE.read_bytes())
    if report := parser.parse_args().record:
        text = json.dumps(recorded_seconds(report, ROOT, seconds), indent=0, sort_keys=True)
        SECONDS_FILE.write_text(text + "\n", encoding="utf-8")
        return
    chosen, omitted = cheapest(affected_tests(sys.stdin.read().splitlines(), ROOT), total_seconds(seconds), BUDGET_S)
    print(*ALWAYS, *chosen, sep="\n")
    if omitted:
        heading = "The long tests of these changed features DID NOT RUN. `.ci/run long` runs them:"
        print(heading, *omitted, sep="\n  ", file=sys.stderr)


if __name__ == "__main__":
    main()

"""The options `--small` and `--record`, and the figures and library versions in the benchmark JSON."""

import json
import os
from collections import Counter
from collections.abc import Generator
from pathlib import Path
from typing import Any

import numba
import numpy as np
import pytest

from tests.support.selection import select_named_tests
lazy from benchmarks.figures import FIGURES, checking_limits
lazy from benchmarks.sizes import ANSWER

# The hooks import the modules of this package, because those read the size that `pytest_configure` sets.

# A warm-up round must compile the kernels, however small its input is.
os.environ.setdefault("K8SLAB_INTERPRET", "0")

RECORDED = Path(__file__).with_name("small_answers.json")
# CI checks the answers of so many cases of each published benchmark. The others are marked `release`.
CI_CASES = 1
WALL_TIME = (
    "cluster_scheduler", "executor", "raft_processes", "repeated_runs", "startup", "storage", "utilization", "what_if",
)  # fmt: skip


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--small", action="store_true", help="check each benchmark's answer at a small size, untimed")
    parser.addoption("--record", action="store_true", help="with --small, record the answers instead of checking them")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "published: `python -m benchmarks` puts its figures into the manual")
    if config.getoption("record") and not config.getoption("small"):
        raise pytest.UsageError("--record needs --small")
    os.environ["K8SLAB_SMALL_BENCHMARKS"] = str(int(config.getoption("small")))
    if config.getoption("small"):
        config.option.benchmark_quiet = True


@pytest.fixture
def benchmark(benchmark: Any, pytestconfig: pytest.Config) -> Any:
    """The fixture of pytest-benchmark. At the small size, it runs one round without a warm-up."""
    pedantic = benchmark.pedantic
    if pytestconfig.getoption("small"):
        benchmark.pedantic = lambda target, args=(), kwargs=None, **rounds: pedantic(target, args, kwargs)
    return benchmark


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    """Fail a benchmark that misses a limit, or at the small size gives no answer or another one than the recorded."""
    ANSWER.clear()
    with checking_limits():
        yield
    if not item.config.getoption("small"):
        return
    assert ANSWER, "the benchmark gave no answer. Pass it to benchmarks.sizes.check_answer."
    name = f"{item.path.name}::{item.name}"
    answer = " ".join(ANSWER)
    recorded = json.loads(RECORDED.read_text())
    if item.config.getoption("record"):
        recorded[name] = answer
        RECORDED.write_text(json.dumps(recorded, indent=2, sort_keys=True) + "\n")
    assert answer == recorded.get(name), "the answer is new or has changed. If that is intended, run with --record."


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Add markers, and run the benchmarks that measure wall time last. Only they need an idle machine."""
    items.sort(key=lambda item: item.path.stem.removeprefix("test_") in WALL_TIME)
    cases = Counter[str]()
    for item in items:
        item.add_marker(pytest.mark.timeout(3600))
        function = item.nodeid.partition("[")[0]
        cases[function] += 1
        in_ci = CI_CASES if item.get_closest_marker("published") else 0
        if cases[function] > in_ci and function.startswith("benchmarks/"):
            item.add_marker(pytest.mark.release)
    select_named_tests(config, items)


@pytest.hookimpl(optionalhook=True)
def pytest_benchmark_update_json(output_json: dict[str, Any]) -> None:
    output_json["figures"] = FIGURES


@pytest.hookimpl(optionalhook=True)
def pytest_benchmark_update_machine_info(config: Any, machine_info: dict[str, Any]) -> None:
    machine_info.pop("node", None)
    machine_info.update(numpy=np.__version__, numba=numba.__version__)

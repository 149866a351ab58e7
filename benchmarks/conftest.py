"""Record the published figures and the library versions in the benchmark JSON, and omit the host name."""

from __future__ import annotations

import os
from typing import Any

import numba
import numpy as np
import pytest

from benchmarks.figures import FIGURES

# A warm-up round must compile the kernels, however small its input is.
os.environ.setdefault("K8SLAB_INTERPRET", "0")

WALL_TIME = ("cluster_scheduler", "executor", "raft_processes", "startup", "storage", "utilization", "what_if")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "published: `python -m benchmarks` puts its figures into docs/performance.md")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Run the benchmarks that measure wall time last. Only they need an idle machine."""
    items.sort(key=lambda item: item.path.stem.removeprefix("test_") in WALL_TIME)


@pytest.hookimpl(optionalhook=True)
def pytest_benchmark_update_json(output_json: dict[str, Any]) -> None:
    output_json["figures"] = FIGURES


@pytest.hookimpl(optionalhook=True)
def pytest_benchmark_update_machine_info(config: Any, machine_info: dict[str, Any]) -> None:
    machine_info.pop("node", None)
    machine_info.update(numpy=np.__version__, numba=numba.__version__)

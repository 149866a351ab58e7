"""What all tests share."""

from __future__ import annotations

import gc
import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import settings

# Pictures are drawn without a screen. Set before anything imports matplotlib.
os.environ["MPLBACKEND"] = "Agg"
# Another worker has the other core: long runs that nobody told how many processes to take stay in this one.
os.environ.setdefault("LOKY_MAX_CPU_COUNT", "1")

# No deadline: a kernel's first call compiles it. The default and CI profiles draw the same examples in every run.
# `--hypothesis-profile=random` searches for new failures.
settings.register_profile("developer", deadline=None, derandomize=True, database=None, max_examples=20)
settings.register_profile("ci", deadline=None, derandomize=True, database=None, max_examples=100, print_blob=True)
settings.register_profile("random", deadline=None, derandomize=False, max_examples=1000, print_blob=True)
settings.load_profile("ci" if os.environ.get("CI") else "developer")


@pytest.hookimpl(tryfirst=True)
def pytest_cmdline_main(config: pytest.Config) -> None:
    """A run of everything takes every core; one of named files stays in one process, as does `-n 0` or `--pdb`."""
    everything = config.args_source is pytest.Config.ArgsSource.TESTPATHS
    options = config.option
    # A worker comes here too, with the options as if nobody had asked for workers.
    several = os.name == "posix" and config.pluginmanager.hasplugin("xdist") and not hasattr(config, "workerinput")
    if everything and several and options.numprocesses is None and not options.usepdb:
        options.numprocesses = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count()
        # A file's tests mostly follow one another, so that what they share is made once.
        options.dist = "worksteal"


# All tests and what they import stay until the end: looking for garbage among a million objects, again and again,
# takes seconds a worker.
gc.disable()


def pytest_collection_finish() -> None:
    gc.freeze()
    gc.enable()


class _Doctests:
    """Leaves out modules without an example: to import them all, and look through them, takes seconds a worker."""

    @pytest.hookimpl
    def pytest_ignore_collect(self, collection_path: Path, config: pytest.Config) -> bool | None:
        package = config.rootpath / "k8slab"
        if collection_path.suffix == ".py" and package in collection_path.parents:
            return b">>>" not in collection_path.read_bytes() or None
        return None


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(_Doctests())


@pytest.fixture(autouse=True)
def _no_pictures_left() -> Iterator[None]:
    """pyplot keeps each figure until it is closed, and warns of the 21st: whose that is depends on the order."""
    yield
    if "matplotlib.pyplot" in sys.modules:
        sys.modules["matplotlib.pyplot"].close("all")


@pytest.fixture
def undrawn(monkeypatch: pytest.MonkeyPatch) -> None:
    """The report without its pictures, which take seconds: for tests of something else."""
    monkeypatch.setattr(
        "k8slab.analysis.scheduling.report_figures.embed_plot",
        lambda draw, height, alt, title="": {"alt": alt, "src": ""},
    )

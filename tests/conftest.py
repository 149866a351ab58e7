"""Shared pytest configuration and fixtures."""

import gc
import importlib
import os
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.bytecode import import_share_of_modules
from tests.support.kernel_cache import share_kernel_cache
from tests.support.selection import mark_tests, missing_from_ci, omit_models, select_named_tests
from tests.support.servers.control_plane import ControlPlane
from tests.support.servers.databases import Postgres, Redis
from tests.support.servers.prometheus import Prometheus

# These are not modules. `test_user_programs.py` and `test_programs.py` run them.
collect_ignore = ["integration/user_programs", "models/programs"]

# Use a headless backend. This must be set before matplotlib is imported.
os.environ["MPLBACKEND"] = "Agg"
# Other pytest workers use the remaining cores, so experiments run in one process by default.
os.environ.setdefault("LOKY_MAX_CPU_COUNT", "1")
share_kernel_cache()
# A shell starts background jobs with SIGINT ignored. k8slab respects that, but tests press Ctrl-C.
signal.signal(signal.SIGINT, signal.default_int_handler)
# A value from the caller applies to all tests. Otherwise, see `pytest_runtest_setup`.
_CHOSEN_MODE = os.environ.get("K8SLAB_INTERPRET")
_DEPRECATIONS = (
    "DeprecationWarning",
    "PendingDeprecationWarning",
    "FutureWarning",
    "numpy.exceptions.VisibleDeprecationWarning",
)

# No deadline: a kernel's first call compiles it. The default and CI profiles draw the same examples in every run.
# `--hypothesis-profile=random` searches for new failures.
settings.register_profile("developer", deadline=None, derandomize=True, database=None, max_examples=20)
settings.register_profile("ci", deadline=None, derandomize=True, database=None, max_examples=40, print_blob=True)
settings.register_profile("random", deadline=None, derandomize=False, max_examples=1000, print_blob=True)
settings.load_profile("ci" if os.environ.get("CI") else "developer")


@pytest.hookimpl(tryfirst=True)
def pytest_cmdline_main(config: pytest.Config) -> None:
    """Run the full suite on all cores. Named files, `-n 0` and `--pdb` run in one process."""
    everything = config.args_source is pytest.Config.ArgsSource.TESTPATHS
    options = config.option
    # xdist workers also call this hook, with `numprocesses` unset.
    several = os.name == "posix" and config.pluginmanager.hasplugin("xdist") and not hasattr(config, "workerinput")
    if everything and several and options.numprocesses is None and not options.usepdb:
        options.numprocesses = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count()
        # This keeps most tests of a file together, so shared fixtures are built once.
        options.dist = "worksteal"


# Collected tests and their imports live until exit. Repeated garbage collection over that many objects would cost
# seconds per worker.
gc.disable()


@pytest.hookimpl(tryfirst=True)
def pytest_collection(session: pytest.Session) -> None:
    worker = getattr(session.config, "workerinput", None)
    if worker and session.config.args_source is pytest.Config.ArgsSource.TESTPATHS:
        import_share_of_modules(int(worker["workerid"].removeprefix("gw")), worker["workercount"])


@pytest.hookimpl(trylast=True)
def pytest_sessionstart() -> None:
    """Let Hypothesis register its generators and NumPy's. It warns if their only referrers are frozen objects."""
    importlib.import_module("numpy.random")
    given(st.none())(lambda _: None)()


def pytest_collection_finish() -> None:
    gc.freeze()
    gc.set_threshold(50_000, 20, 100)
    gc.enable()


class _Doctests:
    """Skip source modules without doctests, because importing and scanning them costs seconds per worker."""

    @pytest.hookimpl
    def pytest_ignore_collect(self, collection_path: Path, config: pytest.Config) -> bool | None:
        package = config.rootpath / "k8slab"
        if collection_path.suffix == ".py" and package in collection_path.parents:
            return b">>>" not in collection_path.read_bytes() or None
        return None


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(_Doctests())
    # k8slab deprecates nothing, so these come from a new release of a dependency. That must not fail a user's run.
    if not os.environ.get("CI"):
        for category in _DEPRECATIONS:
            config.addinivalue_line("filterwarnings", f"default::{category}")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Add the markers that follow from others. This runs before `-m` selects tests."""
    mark_tests(items)
    if config.args_source is pytest.Config.ArgsSource.TESTPATHS and (missing := missing_from_ci(items)):
        raise pytest.UsageError(f"These tests need a case without the marker release: {', '.join(missing)}")
    omit_models(config, items)
    select_named_tests(config, items)
    for item in items:
        # Hypothesis draws weights and requests without regard to the nodes.
        if hasattr(getattr(item, "function", None), "hypothesis"):
            item.add_marker(pytest.mark.filterwarnings("ignore:.*, which no node has"))
        if item.get_closest_marker("long") or item.get_closest_marker("servers") or _CHOSEN_MODE == "0":
            item.add_marker(pytest.mark.timeout(1800))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Choose whether a test and its fixtures compile all kernels, or interpret each kernel that allows it.

    Neither the clock nor the cache decides. An everyday test always interprets, also in a file marked `compiled`.
    """
    markers = {marker.name for marker in item.iter_markers()}
    is_compiled = markers >= {"long", "compiled"} or markers & {"servers", "release"}
    os.environ["K8SLAB_INTERPRET"] = _CHOSEN_MODE or ("0" if is_compiled else "always")


@pytest.fixture(autouse=True, scope="session")
def _short_runs_in_numpy() -> Iterator[None]:
    """Keep the path of a short run independent of the tests that came before it."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("k8slab.policies.incremental.scan_cache.SHORT_RUNS_TOTAL", sys.maxsize)
        yield


@pytest.fixture(autouse=True, scope="session")
def _no_hurry_after_ctrl_c() -> Iterator[None]:
    """Keep what follows Ctrl-C independent of the speed of the machine."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("k8slab._interrupts.GRACE_S", 600.0)
        patch.setattr("k8slab._interrupts.WRAP_UP_S", 600.0)
        yield


@pytest.fixture(autouse=True)
def _close_figures() -> Iterator[None]:
    """Close figures after each test. Otherwise, pyplot warns in whichever test opens the 21st figure."""
    yield
    if "matplotlib.pyplot" in sys.modules:
        sys.modules["matplotlib.pyplot"].close("all")


@pytest.fixture(scope="module")
def control_plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    """A real Kubernetes control plane that the tests of one file share. They need the marker `servers`."""
    with ControlPlane(tmp_path_factory.mktemp("control-plane")) as started:
        yield started


@pytest.fixture(scope="session")
def postgres() -> Iterator[Postgres]:
    """A real PostgreSQL server. A test that stops it starts it again."""
    with Postgres() as started:
        yield started


@pytest.fixture
def postgres_url(postgres: Postgres) -> str:
    """The URL of an empty PostgreSQL database."""
    return postgres.new_database()


@pytest.fixture
def redis_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Redis]:
    """A real, empty Redis server without persistence."""
    with Redis(tmp_path_factory.mktemp("redis")) as started:
        yield started


@pytest.fixture
def redis_url(redis_server: Redis) -> str:
    """The URL of `redis_server`."""
    return redis_server.url()


@pytest.fixture
def prometheus_url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The URL of a real Prometheus server that holds a week of `http_requests_total`."""
    with Prometheus(tmp_path_factory.mktemp("prometheus")) as started:
        started.store_traffic()
        yield started.url()


@pytest.fixture
def undrawn(monkeypatch: pytest.MonkeyPatch) -> None:
    """Leave the pictures out of all reports, because they take seconds to render.

    The plots of a comparison are skipped. The other plots are still made, but matplotlib does not render them.
    """
    monkeypatch.setattr("k8slab.analysis.reports.page._save_svg", lambda figure, font_type: b"<svg/>")
    monkeypatch.setattr(
        "k8slab.experiments.scheduling.output.report_figures.embed_plot",
        lambda draw, height, alt, title="": {"alt": alt, "src": ""},
    )

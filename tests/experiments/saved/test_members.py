"""Every public member of a loaded result equals that of the fresh one, or raises NotSaved."""

import inspect
import pickle
from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from functools import cache, partial

import numpy as np
import pandas as pd
import pytest
from matplotlib import pyplot as plt
from matplotlib.figure import Figure

import k8slab
from docs.internal_names import internal_members
from k8slab import simulation as sim
from k8slab._results import NotSaved
from k8slab.analysis.explorer.view import Explorer
from k8slab.analysis.plotting.plot_namespace import PlotNamespace
from k8slab.analysis.runtime.record import RunRecord, recorded
from k8slab.analysis.runtime.run_data import RunData
from k8slab.errors import InputError
from k8slab.experiments.saved import loading
from tests.compat import pickled_results as made
from tests.compat.pickled_results import QUIET, SERIAL, nodes, pods

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")


class Doubling(k8slab.Reporter):
    def frames(self, run):
        return {"wait_causes": pd.DataFrame({"twice": 2 * run.frames.pods["pending_s"]})}

    def metrics(self, run):
        return {"twice": (2 * run.metrics["pending_max"][0], "s")}


def service():
    web = sim.Deployment("web", {"cpu": 1}, replicas=2, load=sim.RecordedLoad(pd.Series([1, 3], index=[0, 120])))
    return k8slab.Simulation(
        nodes(),
        [web, pods()],
        autoscalers=[sim.HorizontalAutoscaler("web", 1, 6, target=50)],
        faults=[sim.NodeFailures(mtbf="5m", repair="2m")],
        store=sim.Store(members=3),
        reporters=[Doubling()],
    ).run("10m", **QUIET)


def trace():
    count = np.arange(12)
    table = {"pod": [f"job-{n}" for n in count], "cpu": 3, "memory": "1Gi", "arrival_s": 10.0 * count}
    return k8slab.Workload.from_frame(table | {"duration_s": 300.0 - 20 * count})


def replay():
    return k8slab.replay(trace(), nodes(), ["fcfs", "srtf", "kubernetes"], warmup="30s", **QUIET)


def suite_of_loads():
    suite = k8slab.suite_from_loads({"step": pd.Series([2, 2, 4, 4], index=60 * np.arange(4))}, startup="1m")
    return k8slab.backtest(suite=suite, autoscalers={"HPA": sim.HorizontalAutoscaler("web", 1, 9)}, **SERIAL)


KINDS = {
    **{
        kind: made.RESULTS[kind]
        for kind in ("placement", "comparison", "sweep", "backtest", "suite of placements", "suite of queues")
    },
    "suite of loads": suite_of_loads,
    "run": service,
    "run to completion": lambda: k8slab.Simulation(nodes(), trace()).run("completion", **QUIET),
    "counterfactual": lambda: service().counterfactual(policy="most-allocated", seeds=2, **SERIAL),
    "replay": replay,
}
# The members that need a simulation, by class. No other member may raise NotSaved.
NEED_A_SIMULATION = {
    "Run": {
        "allocator", "assumed_usage", "at", "controllers", "counterfactual", "healing_events", "history", "job_metrics",
        "node_usage", "placement_paths", "pod_usage", "remedies", "simulation",
    },
    "Counterfactual": {"base", "other", "explore"},
    "QueueComparison": {"remedies"},
}  # fmt: skip
# Durations are not saved, and the explanations of a loaded run are short. `load` documents both.
DIFFERENT = {"seconds", "timings", "Run.explain", "Run.explain_job"}
# The arguments of the methods that need some, by name or by class and name.
ARGUMENTS = {
    "at": lambda result: ["30s"],
    "Placement.explain": lambda result: ["r"],
    "diff": lambda result: [made.placement("random")],
    "placement": lambda result: ["best-fit", 0],
    "heading": lambda result: result.main_metrics[:1],
    "evaluate": lambda result: [2],
    "replay": lambda result: [[0, 2]],
    "describe": lambda result: [1],
    "intervals": lambda result: result.main_metrics[:1],
    "position": lambda result: ["size", 2],
    "about": lambda result: result.policies[-1:],
    "doubts": lambda result: ["wait_mean"],
}


@cache
def fresh(kind):
    return KINDS[kind]()


def public_members(result):
    hidden = {*internal_members(type(result)), "from_assignment"}
    return [name for name in dir(result) if not name.startswith("_") and name not in hidden]


def entry(table, result, name):
    return next((key for key in (f"{type(result).__name__}.{name}", name) if key in table), None)


def read(result, name, folder):
    """Return an attribute, what a method returns, or what it writes."""
    member = getattr(result, name)
    if isinstance(member, PlotNamespace):
        return {plot: outcome(partial(drawn, getattr(member, plot))) for plot in ["__call__", *public_members(member)]}
    if not inspect.ismethod(member):
        return member
    if name == "cdf":
        return drawn(member)
    if name == "save":
        member(folder)
        return {file.name: file.read_bytes() for file in folder.iterdir()}
    if name == "to_html":
        return member(folder.with_suffix(".html")).read_text(encoding="utf-8")
    value = member(*ARGUMENTS[key](result)) if (key := entry(ARGUMENTS, result, name)) else member()
    # A generator may change an object between its steps.
    return list(map(repr, value)) if inspect.isgenerator(value) else value


def drawn(plot):
    """Return the texts and the data of a plot."""
    try:
        shown = plot()
        figure = shown if isinstance(shown, Figure) else np.ravel(shown)[0].figure
        return [
            [
                [text.get_text() for text in (ax.title, ax.xaxis.label, ax.yaxis.label, *ax.texts)],
                [line.get_xydata() for line in ax.lines],
                [patch.get_path().vertices for patch in ax.patches],
                ax.dataLim.bounds,
            ]
            for ax in figure.axes
        ]
    finally:
        plt.close("all")


def outcome(call):
    """Return the value, or the error of a member that does not apply to this result."""
    try:
        return call()
    except (InputError, TypeError) as error:
        return error


def assert_equal(loaded, fresh, where):
    assert type(loaded) is type(fresh) or {type(loaded), type(fresh)} <= {list, tuple} or np.isscalar(fresh), where
    if isinstance(fresh, pd.DataFrame):
        pd.testing.assert_frame_equal(loaded, fresh, obj=where, check_exact=True)
    elif isinstance(fresh, pd.Series):
        pd.testing.assert_series_equal(loaded, fresh, obj=where, check_exact=True)
    elif isinstance(fresh, Mapping):
        assert set(loaded) == set(fresh), where
        for key, value in fresh.items():
            assert_equal(loaded[key], value, f"{where}[{key!r}]")
    elif isinstance(fresh, list | tuple):
        for position, pair in enumerate(zip(loaded, fresh, strict=True)):
            assert_equal(*pair, f"{where}[{position}]")
    elif isinstance(fresh, np.ndarray | float):
        np.testing.assert_array_equal(loaded, fresh, where)
    elif isinstance(fresh, k8slab.Cluster | k8slab.Workload):
        assert loaded.content_hash() == fresh.content_hash(), where
    elif isinstance(fresh, k8slab.Policy):
        assert loaded.arguments() == fresh.arguments(), where
    elif isinstance(fresh, Explorer):
        assert loaded.html == fresh.html, where
    elif isinstance(fresh, str | bytes | int | set | frozenset | None):
        assert loaded == fresh, where
    elif hasattr(fresh, "text"):
        assert loaded.text == fresh.text, where
    elif is_dataclass(fresh):
        assert_equal(vars(loaded), vars(fresh), where)
    else:
        assert repr(loaded).partition(" at 0x")[0] == repr(fresh).partition(" at 0x")[0], where


def assert_same_members(loaded, fresh, folder):
    assert type(loaded) is type(fresh)
    assert repr(loaded) == repr(fresh)
    unavailable = set()
    for name in public_members(fresh):
        if entry(DIFFERENT, fresh, name):
            continue
        value = outcome(partial(read, loaded, name, folder / "loaded"))
        if isinstance(value, NotSaved):
            unavailable.add(name)
            continue
        assert not isinstance(value, TypeError), f"ARGUMENTS lacks {name}: {value}"
        expected = outcome(partial(read, fresh, name, folder / "fresh"))
        if name == "plot" and isinstance(fresh, k8slab.Run) and "jobs" not in loaded.frames:
            for plot in ("cdf", "gantt", "tenant_shares"):
                assert isinstance(value.pop(plot), NotSaved)
                del expected[plot]
        assert_equal(value, expected, name)
    assert unavailable == NEED_A_SIMULATION.get(type(fresh).__name__, set())


@pytest.fixture(autouse=True)
def interpreted(monkeypatch, undrawn):
    monkeypatch.setenv("K8SLAB_INTERPRET", "always")


@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS)
def test_loaded_result_has_the_members_of_the_fresh_one(kind, tmp_path):
    fresh(kind).save(tmp_path / "saved")
    assert_same_members(k8slab.load(tmp_path / "saved"), fresh(kind), tmp_path)


@pytest.mark.long
@pytest.mark.parametrize("queue", ["srtf", "kubernetes"])
def test_run_of_a_loaded_and_pickled_replay_has_the_members_of_the_fresh_one(queue, tmp_path):
    fresh("replay").save(tmp_path / "saved")
    loaded = pickle.loads(pickle.dumps(k8slab.load(tmp_path / "saved")))
    assert_same_members(loaded.runs[queue], fresh("replay").runs[queue], tmp_path)


def test_every_kind_that_load_opens_is_compared():
    only_tables = {"reproduction", "tables"}
    assert {*loading._LOADERS, *loading._READERS} - only_tables == {kind.split()[0] for kind in KINDS}


def test_each_recorded_property_of_a_run_is_a_field_of_its_data():
    properties = {name.removeprefix("_") for name, member in vars(RunRecord).items() if isinstance(member, recorded)}
    others = {"until_ns", "interrupted", "to_completion", "custom_metrics"}
    assert properties | others == {field.name for field in fields(RunData)}


def test_run_of_a_replay_of_release_0_16_says_what_was_not_saved():
    run = next(iter(k8slab.load(made.HERE / "v0_16/stored/replay").runs.values()))
    assert len(run.frames.jobs)
    assert repr(run).startswith("<Run ")
    for member in (run.summary, run.methods, run.answer, run.plot.timeline, run.explore):
        with pytest.raises(NotSaved):
            member()

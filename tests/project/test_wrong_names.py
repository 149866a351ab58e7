"""Public names are ordinary Python objects that tools can find, and a wrong member of a result gets a suggestion."""

import enum
import inspect
import marshal
import pickle
import re
import subprocess
import sys
import traceback
import warnings
from importlib import import_module

import pytest

import k8slab
from k8slab._public import public_modules
from k8slab._suggestions import SuggestsNames
from k8slab.errors import InputWarning, UnknownName
from tests.support.paths import ROOT
from tests.support.results import result_classes, returned_classes

CLUSTER = k8slab.Cluster.from_frame({"node": ["a"], "cpu": [4], "memory": ["8Gi"]})
PODS = k8slab.Workload.from_frame({"pod": ["p"], "cpu": [1], "memory": ["1Gi"], "duration_s": [60]})
# Raft and the ports use this name for different things.
AMBIGUOUS = "Change"


def exports():
    """Return the module, the name and the value of each export."""
    modules = map(import_module, public_modules())
    return [(one.__name__, name, getattr(one, name)) for one in modules for name in one.__all__ if name[0] != "_"]


def results_and_plots():
    results = {result for result in result_classes() if not issubclass(result, enum.Enum)}
    plots = [result.plot.fget for result in results if isinstance(getattr(result, "plot", None), property)]
    return results | {kind for plot in plots for kind in returned_classes(plot)}


@pytest.mark.long
def test_every_result_and_plot_suggests_attributes():
    kinds = results_and_plots()
    assert {"Run", "RunPlots", "LabPlots", "Elections"} <= {kind.__name__ for kind in kinds}
    assert [kind for kind in kinds if not issubclass(kind, SuggestsNames)] == []


@pytest.mark.long
def test_package_offers_every_public_name():
    found = [(name, value) for _, name, value in exports() if name != AMBIGUOUS]
    assert [name for name, value in found if getattr(k8slab, name) is not value] == []
    with pytest.raises(AttributeError, match=r"from k8slab.domain.ports import Change or: from k8slab.raft import"):
        getattr(k8slab, AMBIGUOUS)


@pytest.mark.long
def test_public_modules_offer_each_others_names_except_for_raft():
    names = {name for module, name, _ in exports() if module != "k8slab.raft"}
    for module in set(public_modules()) - {"k8slab", "k8slab.raft"}:
        assert [name for name in names if not hasattr(import_module(module), name)] == [], module


@pytest.mark.long
def test_tab_completion_offers_few_names_and_the_classes_of_the_guides():
    pages = [page.read_text("utf-8") for page in (ROOT / "docs" / "guides").glob("*.md")]
    code = "".join(block for page in pages for block in re.findall(r"```python(.*?)```", page, re.DOTALL))
    called = set(re.findall(r"\b([A-Z]\w+)(?:\.\w+)?\(", code))
    classes = {name for module, name, value in exports() if inspect.isclass(value) and module != "k8slab.envs"}
    offered = set(dir(k8slab))
    assert (called & classes) - offered == set()
    assert len(offered) <= 150
    assert offered.isdisjoint({"f1", "MS", "no_drains"})
    assert all(hasattr(k8slab, name) for name in offered)


def test_name_of_another_module_is_found():
    from k8slab import Deployment, load_trace
    from k8slab.simulation import Simulation

    assert Deployment is k8slab.simulation.Deployment
    assert load_trace is k8slab.datasets.load_trace
    assert Simulation is k8slab.Simulation
    assert "Deployment" in dir(k8slab)
    assert "Deployment" not in k8slab.__all__


def test_raft_name_is_not_taken_for_a_part_of_a_simulation():
    with pytest.raises(AttributeError, match=r"from k8slab\.raft import Crash"):
        _ = k8slab.simulation.Crash
    with pytest.raises(AttributeError, match="from k8slab import Cluster"):
        _ = k8slab.raft.Cluster


@pytest.mark.long
def test_failed_lookup_imports_nothing():
    code = """
import sys, k8slab, k8slab.simulation, k8slab.raft
before = set(sys.modules)
for module in (k8slab, k8slab.simulation, k8slab.raft):
    assert not hasattr(module, "unknown") and not hasattr(module, "UnknownEnv")
assert not hasattr(k8slab, "Change") and "Health" in dir(k8slab)
print(set(sys.modules) - before)
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, cwd=ROOT, check=True)
    assert done.stdout == "set()\n"


@pytest.mark.long
def test_editor_completes_every_public_name():
    import jedi

    script = jedi.Script(
        "import k8slab\nk8slab.", project=jedi.Project(ROOT), environment=jedi.InterpreterEnvironment()
    )
    assert set(dir(k8slab)) - {completion.name for completion in script.complete()} == set()


@pytest.mark.long
def test_type_checker_finds_public_names_and_rejects_others(tmp_path):
    program = tmp_path / "program.py"
    program.write_text("import k8slab\nreveal_type(k8slab.Health())\nreveal_type(k8slab.raft.Heal(1))\nk8slab.shedule")
    done = subprocess.run([sys.executable, "-m", "mypy", program], capture_output=True, text=True, cwd=ROOT)
    assert 'type is "k8slab.simulation.health.specs.Health"' in done.stdout
    assert 'type is "k8slab.simulation.raft.faults.Heal"' in done.stdout
    assert 'Module has no attribute "shedule"' in done.stdout


@pytest.mark.long
def test_public_functions_have_their_own_code_and_classes_no_metaclass():
    values = [value for _, _, value in exports()]
    functions = [inspect.unwrap(value) for value in values if inspect.isfunction(value)]
    assert len(functions) > 50
    assert [item for item in functions if item.__code__.co_filename != inspect.getmodule(item).__file__] == []
    assert [item for item in values if inspect.isclass(item) and type(item).__module__.startswith("k8slab")] == []


def test_inspect_and_tracebacks_see_a_public_function():
    assert inspect.getcallargs(k8slab.schedule, CLUSTER, PODS, seed=3)["seed"] == 3
    with pytest.raises(UnknownName, match="did you mean 'best-fit'") as caught:
        k8slab.schedule(CLUSTER, PODS, policy="bestfit")
    frame = traceback.extract_tb(caught.tb)[1]
    assert (frame.name, frame.filename) == ("schedule", inspect.getmodule(k8slab.schedule).__file__)


def test_wrong_keyword_gets_no_advice_for_another_setting():
    with pytest.raises(TypeError, match="unexpected keyword argument 'scale_up_window'") as caught:
        k8slab.HorizontalAutoscaler("web", max_replicas=5, scale_up_window="2m")
    assert "scale_down" not in str(caught.value)


def test_subclass_can_have_a_metaclass_and_a_mixin_that_supplies_attributes():
    class Registry(type):
        pass

    class Notes(metaclass=Registry):
        def __getattr__(self, name):
            if name != "author":
                raise AttributeError(name)
            return "me"

    class Study(k8slab.Simulation, Notes):
        pass

    study = Study(CLUSTER, PODS)
    assert study.author == "me"
    assert study.run("1m").metrics["pods_placed"][0] == 1


def test_warning_points_at_the_callers_line():
    metric = k8slab.simulation.Metric
    with warnings.catch_warnings(record=True, action="always", category=InputWarning) as caught:
        k8slab.simulation.HorizontalAutoscaler(
            "web", metrics=[metric(kind="ContainerResource", container="other", utilization=60)]
        )
    assert [warning.filename for warning in caught] == [__file__]


def test_wrong_attribute_and_plot_get_the_nearest_name():
    run = k8slab.Simulation(CLUSTER, PODS).run("2m")
    with pytest.raises(AttributeError, match="no attribute 'metric'; did you mean 'metrics'"):
        _ = run.metric
    assert "pending_mean" in run.metrics
    with pytest.raises(AttributeError, match=r"use run\.metrics\['pending_mean'\]"):
        _ = run.pending_mean
    with pytest.raises(AttributeError, match=r"use run\.frames\.pods"):
        _ = run.pods
    with pytest.raises(TypeError, match=r"choose one of .*plot\.utilization\(\)"):
        k8slab.schedule(CLUSTER, PODS).plot()


@pytest.mark.long
def test_metrics_are_a_plain_dict():
    metrics = k8slab.schedule(CLUSTER, PODS).metrics
    assert marshal.loads(marshal.dumps(metrics))["placed"] == 1
    run, replay = k8slab.Simulation(CLUSTER, PODS).run("2m"), k8slab.replay(PODS, CLUSTER, queues="fcfs")
    assert {type(one) for one in (metrics, run.metrics, replay.metrics["fcfs"])} == {dict}


def test_pickled_metrics_of_release_0_5_open_as_a_dict():
    stored = b"\x80\x02ck8slab._suggestions\nMetricDict\n)\x81X\x06\x00\x00\x00placedK\x02s."
    metrics = pickle.loads(stored)
    assert (type(metrics), metrics) == (dict, {"placed": 2})


def test_error_inside_a_property_is_not_hidden():
    class Broken(SuggestsNames):
        @property
        def text(self):
            return "".missing

    with pytest.raises(AttributeError, match="'str' object has no attribute 'missing'"):
        _ = Broken().text


def test_unknown_metric_lists_more_names_than_other_kinds():
    names = [f"m{number}" for number in range(60)]
    assert "m59" in str(UnknownName("metric", "latency", names))
    assert "m59" not in str(UnknownName("node", "latency", names))

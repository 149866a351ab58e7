"""The main classes and functions show a working call, and errors lead to it."""

import inspect
import os
import re
import subprocess
import sys
from dataclasses import dataclass

import pytest
lazy import jedi

import k8slab
from k8slab.errors import InputError, InputWarning
from tests.support.paths import ROOT

CLUSTER = k8slab.Cluster.from_frame({"node": ["node-1"], "cpu": 4, "memory": "8Gi"})
PODS = k8slab.Workload.from_frame({"pod": ["p"], "cpu": 1, "memory": "1Gi"})
WEB = k8slab.Deployment("web", {"cpu": 1})
CLASSES = [
    "Cluster", "Workload", "Policy", "Deployment", "HorizontalAutoscaler", "ClusterAutoscaler", "NodeGroup",
    "InstanceType", "Health", "Simulation", "RaftLab",
]  # fmt: skip


def shown_call(name):
    return re.search(r"``(.+?)``", inspect.getdoc(getattr(k8slab, name)).split("\n\n")[1], re.DOTALL)[1]


@pytest.mark.long
@pytest.mark.parametrize("name", [*CLASSES, "Crash", "schedule", "compare", "node_score"])
def test_call_in_the_docstring_works(name):
    call = shown_call(name)
    names = {word: getattr(k8slab, word) for word in re.findall(r"(?<![.\w])(\w+)[.(]", call) if hasattr(k8slab, word)}
    result = eval(call, {**names, "k8slab": k8slab, "cluster": CLUSTER, "workload": PODS})
    assert name.lower() in call.lower()
    assert type(result).__module__.startswith("k8slab.")


@pytest.mark.parametrize("name", CLASSES)
def test_arguments_that_do_not_fit_get_the_working_call(name):
    with pytest.raises(TypeError, match="unexpected keyword argument 'unknown'") as caught:
        getattr(k8slab, name)(unknown=1)
    assert str(caught.value).count(shown_call(name)) == 1


def test_other_type_errors_and_signatures_stay_as_they_are():
    class Failing(k8slab.Deployment):
        def __post_init__(self):
            raise TypeError("mine")

    @dataclass(frozen=True)
    class Owned(k8slab.Deployment):
        team: str = ""

    with pytest.raises(TypeError, match=r"^mine$"):
        Failing("web", {})
    assert Owned("web", {}, team="shop").team == "shop"
    assert list(inspect.signature(k8slab.Deployment).parameters)[:2] == ["name", "requests"]
    assert inspect.getfullargspec(k8slab.Deployment).args[:3] == ["self", "name", "requests"]


@pytest.mark.parametrize(
    ("guess", "advice"),
    [
        (lambda: k8slab.schedule(PODS, CLUSTER), "order of the arguments"),
        (lambda: k8slab.Simulation(WEB, CLUSTER), "order of the arguments"),
        (lambda: k8slab.schedule(CLUSTER, [WEB]), "A Deployment runs in a k8slab.Simulation"),
        (lambda: k8slab.schedule(10, PODS), "Cluster.synthetic(10)"),
        (lambda: k8slab.schedule(CLUSTER, {"apiVersion": "v1"}), "Workload.from_kubernetes"),
        (lambda: k8slab.Simulation(CLUSTER, PODS.to_frame()), "Workload.from_frame"),
        (lambda: k8slab.PodStream("s", PODS.to_frame(), k8slab.Poisson("1s"), "1m"), "Workload.from_frame"),
        (lambda: k8slab.placement_bound(CLUSTER.to_frame(), PODS), "Cluster.from_frame"),
        (lambda: k8slab.schedule(CLUSTER, PODS, ["best-fit", "first-fit"]), "k8slab.compare"),
        (lambda: k8slab.RaftLab().run(10), "until="),
        (lambda: k8slab.Simulation(CLUSTER, WEB, faults=[k8slab.Crash("1s", "node-1")]), "ListedFailures"),
        (
            lambda: k8slab.Simulation(CLUSTER, WEB, faults=[k8slab.NodeFailures(mtbf="1m", nodes="node-1")]).run(9),
            "nodes=['node-1']",
        ),
    ],
)
def test_advice_fits_the_value(guess, advice):
    with pytest.raises(InputError, match=re.escape(advice)) as caught:
        guess()
    assert ("from_frame" in str(caught.value)) == ("from_frame" in advice)


def test_member_of_a_frame_leads_to_the_frame():
    with pytest.raises(AttributeError, match=r"use to_frame\(\)\.to_csv\."):
        PODS.to_csv("pods.csv")


@pytest.mark.parametrize(("owner", "name"), [(CLUSTER, "copy"), (CLUSTER, "nodes"), (k8slab.RaftLab(), "head")])
def test_missing_member_gets_no_false_advice(owner, name):
    with pytest.raises(AttributeError, match=rf"no attribute '{name}'\. Known"):
        getattr(owner, name)


def test_time_without_a_unit_is_in_seconds():
    pod = {"pod": ["p"], "cpu": 1, "memory": "1Gi"}
    assert k8slab.Workload.from_frame({**pod, "Arrival": 5}).arrival_ns.tolist() == [5 * 10**9]
    with pytest.warns(InputWarning, match=r"color\. To keep"):
        k8slab.Workload.from_frame({**pod, "color": 5})
    assert k8slab.Workload.from_frame({**pod, "arrival_s": 5}).arrival_ns.tolist() == [5 * 10**9]


@pytest.mark.long
def test_report_takes_the_recipe_of_its_inputs(undrawn, tmp_path):
    comparison = k8slab.compare(CLUSTER, PODS, ["best-fit"], seeds=1)
    path = comparison.to_html(tmp_path / "out.html", recipe="cluster, workload = my_inputs()")
    assert "my_inputs" in path.read_text("utf-8")
    with pytest.raises(AttributeError, match="did you mean 'to_html'"):
        comparison.report()


@pytest.mark.long
def test_completion_offers_the_frames_and_no_internal_members():
    run = k8slab.Simulation(CLUSTER, WEB).run("1m")
    offered = {match.name for match in jedi.Interpreter("run.frames.", [{"run": run}]).complete()}
    assert {"utilization", *run.frames} <= offered
    assert "pod_intervals" in run.frames.__doc__
    assert [name for name in dir(run) if name.startswith("built_")] == ["built_in_metrics"]


WITHOUT_JIT = """
import os, k8slab

@k8slab.node_score
def largest(node, pod):
    return node.allocatable_cpu_milli

cluster = k8slab.Cluster.synthetic(100)
print(k8slab.schedule(cluster, k8slab.Workload.synthetic(5), "best-fit").to_frame()["node"].count())
os.environ["K8SLAB_INTERPRET"] = "0"
for policy in (largest, "kube-default"):
    try:
        k8slab.schedule(cluster, k8slab.Workload.synthetic(2000), policy)
    except k8slab.errors.K8slabError as error:
        print(error)
"""


@pytest.mark.long
def test_disabled_compiler_is_named_only_where_it_is_needed(tmp_path):
    program = tmp_path / "program.py"
    program.write_text(WITHOUT_JIT, encoding="utf-8")
    settings = {"NUMBA_DISABLE_JIT": "1", "NUMBA_CACHE_DIR": str(tmp_path), "K8SLAB_INTERPRET": "1"}
    environment = {**os.environ, **settings, "PYTHONPATH": str(ROOT)}
    done = subprocess.run([sys.executable, program], env=environment, capture_output=True, text=True, check=True)
    placed, *errors = done.stdout.splitlines()
    assert placed == "5"
    assert ["NUMBA_DISABLE_JIT" in error and "debug a plugin" in error for error in errors] == [True, True]

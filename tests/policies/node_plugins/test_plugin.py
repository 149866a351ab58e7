"""`node_score` and `node_filter` as users see them: inputs, parameters, errors, and the shipped policies."""

import inspect
import math
import pickle
import subprocess
import sys
from functools import partial
from types import SimpleNamespace

import numba
import numpy as np
import pytest
from numba.core import event

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError, PluginError, UnknownName
from k8slab.experiments.execution.executor import execute
from k8slab.experiments.scheduling.placement import build_columns
from k8slab.policies import plugin_policy_names
from k8slab.policies.node_plugins import compiler, shipped
from tests.policies.node_plugins import cases

FIRST_FIT = cases.FIRST_FIT
CLUSTER = k8slab.Cluster.from_frame(
    {"node": ["small", "large"], "cpu": [4, 16], "memory": ["8Gi", "64Gi"], "example.com/fpga": [0, 3]}
)
PODS = k8slab.Workload.from_frame(
    {"pod": ["a", "b"], "cpu": [1, 2], "memory": ["1Gi", "4Gi"], "priority": [7, 0], "array:iops": [120, 5]}
).with_times([0, 60 * 10**9], [90 * 10**9, 90 * 10**9])
SCALE = 1.0


def raw_scores(score, cluster=CLUSTER, pods=PODS):
    return FIRST_FIT.with_score(score).evaluate(*build_columns(cluster, pods), 0).raw[0].tolist()


@pytest.mark.long
def test_plugin_reads_amounts_as_unrounded_floats():
    score = k8slab.node_score(lambda node, pod: node.free_memory_bytes**2 / 3 + node.allocatable_example_com_fpga)
    assert raw_scores(score) == [2.0**66 / 3, 2.0**72 / 3 + 3]


@pytest.mark.long
def test_plugin_reads_pod_attributes():
    score = k8slab.node_score(lambda node, pod: pod.priority * 1e6 + pod.iops * 1e3 + pod.duration_s + node.time_s)
    assert raw_scores(score) == [7_120_090] * 2


@pytest.mark.long
def test_plugin_reads_the_free_share_of_each_gpu():
    cluster = k8slab.Cluster.from_frame({"node": ["x", "y"], "cpu": [8, 8], "memory": ["8Gi"] * 2, "gpu": [1, 2]})
    pods = k8slab.Workload.from_frame({"pod": [*"abc"], "cpu": [1] * 3, "memory": ["1Gi"] * 3, "gpu": ["300m"] * 3})
    score = k8slab.node_score(lambda node, pod: 10 * len(node.gpu_free) + node.gpu_free.min(), name="gpus")
    placement = k8slab.schedule(cluster, pods, FIRST_FIT.with_score(score))
    assert placement.node_rows.tolist() == [1, 1, 1]
    assert sorted(placement.explain("c").frame["total"]) == [11.0, 20.4]


@numba.njit
def _cpu_share(node, pod):
    return pod.cpu_milli / node.allocatable_cpu_milli


@pytest.mark.long
@pytest.mark.compiled
def test_plugin_can_pass_its_arguments_to_a_compiled_helper():
    assert raw_scores(k8slab.node_score(lambda node, pod: _cpu_share(node, pod))) == [1 / 4, 1 / 16]


@pytest.mark.long
def test_changed_global_takes_effect(monkeypatch):
    score = k8slab.node_score(lambda node, pod: SCALE * pod.cpu_milli)
    assert raw_scores(score) == [1000, 1000]
    monkeypatch.setitem(globals(), "SCALE", 2.0)
    assert raw_scores(score) == [2000, 2000]


@pytest.mark.long
@pytest.mark.compiled
def test_parameters_change_without_compiling():
    @k8slab.node_score
    def sized(node, pod, *, sign=1.0):
        return sign * node.allocatable_cpu_milli

    assert raw_scores(sized) == [4000, 16000]
    with event.install_recorder("numba:compile") as compiled:
        assert raw_scores(sized.with_parameters(sign=-2)) == [-8000, -32000]
        assert raw_scores(pickle.loads(pickle.dumps(sized))) == [4000, 16000]
    assert not compiled.buffer
    assert FIRST_FIT.with_score(sized.with_parameters(sign=-2)).name == "first-fit+sized(sign=-2)"
    with pytest.raises(UnknownName, match="did you mean 'sign'"):
        sized.with_parameters(sing=1)
    with pytest.raises(PluginError, match="not a finite number"):
        sized.with_parameters(sign="up")


@pytest.mark.long
def test_simulation_reports_measured_usage_and_time():
    @k8slab.node_filter
    def probe(node, pod):
        return node.pod_count == 0 or (node.usage_cpu_milli == 250 and node.time_s == 60 and pod.duration_s == 600)

    def placed(cpu):
        arrivals, shape = sim.Replay([0, 60 * 10**9]), PODS.take([0])
        pods = sim.PodStream("s", shape, arrivals, sim.Fixed("10m"), usage=sim.Usage(cpu=cpu))
        run = k8slab.Simulation(CLUSTER, pods, policy=FIRST_FIT.with_filter(probe)).run("2m")
        return run.frames["pods"]["node"].tolist()

    assert placed(0.25) == ["small", "small"]
    assert placed(0.5) == ["small", "large"]


@pytest.mark.long
def test_explain_names_the_filter():
    @k8slab.node_filter
    def large_only(node, pod):
        return node.allocatable_cpu_milli > 8000

    placement = k8slab.schedule(CLUSTER, PODS, FIRST_FIT.with_filter(large_only))
    assert placement.node_rows.tolist() == [1, 1]
    assert "refused by large_only" in str(placement.explain("a"))


@k8slab.node_score
def undefined_when_used(node, pod):
    return math.sqrt(node.allocatable_cpu_milli - 1e5 * node.pod_count) if node.pod_count < 9 else 0.0


@pytest.mark.long
@pytest.mark.parametrize("path", ["stepwise", "tree", "scan", "simulation"])
def test_nan_names_the_pod_and_the_node(path):
    policy = FIRST_FIT.with_score(undefined_when_used)
    run = partial(k8slab.schedule, CLUSTER, PODS, policy, path=path)
    if path == "simulation":
        run = partial(k8slab.Simulation(CLUSTER, PODS, policy=policy).run, "5m")
    with pytest.raises(PluginError, match=r"'undefined_when_used' returned NaN .*for pod 'b' on node 'large'"):
        run()


@pytest.mark.long
@pytest.mark.parametrize("path", ["stepwise", "tree", "scan"])
def test_nan_on_an_infeasible_node_is_ignored(path):
    pods = k8slab.Workload.from_frame({"pod": ["a"], "cpu": [1], "memory": ["1Gi"], "example.com/fpga": [1]})
    policy = FIRST_FIT.with_score(k8slab.node_score(_fpga_share))
    assert k8slab.schedule(CLUSTER, pods, policy, path=path).node_rows.tolist() == [1]


def _fpga_share(node, pod):
    return node.free_example_com_fpga / node.allocatable_example_com_fpga


@pytest.mark.long
@pytest.mark.parametrize("path", ["stepwise", "tree", "scan"])
def test_exception_in_a_filter_is_an_error(path):
    policy = FIRST_FIT.with_filter(k8slab.node_filter(_tenth_gpu))
    with (
        pytest.warns(k8slab.errors.InputWarning, match="the inputs have no GPUs"),
        pytest.raises(PluginError, match="raised an exception for pod 'a' on node 'small': IndexError: index 9"),
    ):
        k8slab.schedule(CLUSTER, PODS, policy, path=path)


@k8slab.node_score
def picky(node, pod, limit=0):
    if node.pod_count > limit and node.free[0] >= 0:
        raise ValueError("the node is in use")
    return 1.0


@pytest.mark.long
@pytest.mark.parametrize("path", ["stepwise", "tree", "scan", "simulation"])
def test_exception_in_a_score_keeps_its_message(path):
    policy = FIRST_FIT.with_score(picky)
    run = partial(k8slab.schedule, CLUSTER, PODS, policy, path=path)
    if path == "simulation":
        run = partial(k8slab.Simulation(CLUSTER, PODS, policy=policy).run, "5m")
    with pytest.raises(PluginError, match="for pod 'b' on node 'small': ValueError: the node is in use") as caught:
        run()
    assert isinstance(caught.value.__cause__, ValueError)


def _tenth_gpu(node, pod):
    return node.gpu_free[9] > 0


def test_compile_error_shows_the_line():
    @k8slab.node_score
    def broken(node, pod):
        free = node.free_cpu_milli
        return SimpleNamespace(value=free).value

    with pytest.raises(PluginError, match=r"(?s)cannot compile plugin 'broken'.*SimpleNamespace\(value=free\)"):
        raw_scores(broken)


def _misspelled_variable(node, pod):
    memory = node.free_memory_bytes
    return memory - memroy  # noqa: F821


def _misspelled_function(node, pod):
    memory = node.free_memory_bytes
    return np.abss(memory)


@pytest.mark.parametrize(
    ("function", "suggestion", "line"),
    [(_misspelled_variable, "memory", "return memory - memroy"), (_misspelled_function, "abs", "return np.abss(")],
)
def test_typo_shows_its_line_and_a_similar_name(function, suggestion, line):
    with pytest.raises(PluginError, match=f"Did you mean '{suggestion}'") as caught:
        raw_scores(k8slab.node_score(function))
    assert line in str(caught.value)
    assert "score_plugin" not in str(caught.value)


@pytest.mark.long
def test_location_in_a_notebook_names_the_cell(tmp_path, monkeypatch):
    monkeypatch.setenv("IPYTHONDIR", str(tmp_path))
    cell = "import k8slab\n@k8slab.node_score\ndef f(node, pod):\n    return 1\nprint(f.source.location())"
    program = "import sys, IPython; IPython.InteractiveShell.instance().run_cell(sys.argv[1], store_history=True)"
    command = [sys.executable, "-c", program, cell]
    assert "Cell In[1], line 3" in subprocess.run(command, capture_output=True, text=True, check=True).stdout


def test_unsupported_statement_shows_the_line():
    @k8slab.node_score
    def imports(node, pod):
        import os

        return os.getpid()

    with pytest.raises(PluginError, match=r"line \d+\n    import os"):
        raw_scores(imports)


def test_unknown_attribute_shows_the_line_and_a_suggestion():
    @k8slab.node_score
    def typo(node, pod):
        return node.free_cpu_mili

    with pytest.raises(UnknownName, match=r"(?s)did you mean 'free_cpu_milli'.*return node\.free_cpu_mili"):
        raw_scores(typo)


@pytest.mark.long
@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda: k8slab.node_score(lambda node: 0), "must take a node and a pod"),
        (lambda: k8slab.node_score(lambda node, pod, alpha: 0), "'alpha' needs a default"),
        (lambda: k8slab.node_score(lambda node, pod: 0, alpha=2), "alpha=2 is not an input"),
        (lambda: k8slab.node_score(lambda node, pod: 0, rack=k8slab.label("rack")), "never reads node.rack"),
        (lambda: raw_scores(k8slab.node_score(lambda node, pod: node.r, r=k8slab.label("rack"))), "is text"),
        (lambda: raw_scores(k8slab.node_score(lambda node, pod: None)), "every branch must return a number"),
        (lambda: k8slab.schedule(CLUSTER, PODS, FIRST_FIT.with_filter(k8slab.node_filter(_fpga_share))), "a bool"),
        (lambda: FIRST_FIT.with_score(cases.sparse), "not a score plugin"),
    ],
)
def test_invalid_plugin_is_rejected(make, message):
    with pytest.raises(PluginError, match=message):
        make()


def _schedule_rows(policy):
    return k8slab.schedule(CLUSTER, PODS, policy).node_rows.tolist()


@pytest.mark.long
def test_plugin_without_a_source_file_runs_in_worker_processes():
    cell = {"k8slab": k8slab, "__name__": "__main__"}
    exec("@k8slab.node_score\ndef sized(node, pod, sign=1):\n    return sign * node.free_cpu_milli", cell)
    policies = [FIRST_FIT.with_score(cell["sized"].with_parameters(sign=sign)) for sign in (1, -1)]
    assert dict(execute(_schedule_rows, policies, workers=2)) == {0: [1, 1], 1: [0, 0]}


@pytest.mark.long
def test_rerun_rebuilds_shipped_policies_and_checks_custom_ones():
    rng = np.random.default_rng(0)
    cluster, workload = cases.cluster(rng, 8), cases.workload(rng, 30)
    custom = FIRST_FIT.with_score(cases.mixed).with_filter(cases.sparse)
    policies = ["tetris", k8slab.policy("trimaran", target=0.7), custom]
    result = k8slab.compare(cluster, workload, policies, seeds=range(2))
    manifest = result.manifest()
    assert k8slab.rerun(manifest, cluster, workload, policies=[custom]).content_hash() == result.content_hash()
    with pytest.raises(InputError, match="custom plugin 'sparse'"):
        k8slab.rerun(manifest, cluster, workload)
    changed = custom.with_score(cases.mixed.with_parameters(power=1)).renamed(custom.name)
    with pytest.raises(InputError, match="does not match the manifest"):
        k8slab.rerun(manifest, cluster, workload, policies=[changed])


def test_shipped_policies_are_not_compared_by_default():
    assert plugin_policy_names() == ("tetris", "l2-norm", "cosine", "trimaran", "least-stranded", "least-stranded-0.2")
    assert len(k8slab.policy_names()) == 10
    with pytest.raises(InputError, match="between 0 and 1"):
        k8slab.policy("trimaran", target=40)


@pytest.mark.long
def test_shipped_scores_match_their_formulas():
    request = np.array([[1 / 4, 1 / 8, 0], [1 / 16, 1 / 64, 0]])
    free = np.array([[1, 1, 0], [1, 1, 1]])
    dot = (request * free).sum(axis=1)
    assert raw_scores(shipped.tetris) == pytest.approx(dot)
    assert raw_scores(shipped.l2_norm) == pytest.approx(-((free - request) ** 2).sum(axis=1))
    assert raw_scores(shipped.cosine) == pytest.approx(dot / np.linalg.norm(request, axis=1) / np.sqrt([2, 3]))
    load = shipped.target_load_packing.with_parameters(target=0.125)
    assert raw_scores(load) == pytest.approx([12.5 * 0.75 / 0.875, 12.5 + 87.5 / 2])


@pytest.mark.long
def test_generated_callback_claims_no_line_of_the_shipped_file():
    """Numba tokenizes these lines when it caches a callback. A part of a docstring fails there."""
    raw_scores(shipped.tetris)
    generated = [callback._compiled._pyfunc for callback in compiler._CALLBACKS.values()]
    in_file = [function for function in generated if function.__code__.co_filename == shipped.__file__]
    assert in_file
    for function in in_file:
        with pytest.raises(OSError, match="out of bounds"):
            inspect.getsourcelines(function)


@pytest.mark.long
@pytest.mark.compiled
def test_compiled_function_equals_plain_python():
    rng = np.random.default_rng(1)
    cluster, workload = cases.cluster(rng, 20), cases.workload(rng, 1)
    pod = SimpleNamespace(cpu_milli=workload.requests[0, 0], priority=0)
    nodes = [
        SimpleNamespace(requested_cpu_milli=0, allocatable_cpu_milli=cpu, pod_count=0, watts=watts, spot=spot == "true")
        for cpu, watts, spot in cluster.to_frame()[["cpu_milli", "array:watts", "label:spot"]].to_numpy()
    ]
    assert raw_scores(cases.mixed, cluster, workload) == [cases.mixed(node, pod) for node in nodes]


def test_workload_arrays_survive_selection_and_storage(tmp_path):
    assert PODS.take([1, 1, 0]).arrays["iops"].tolist() == [5, 5, 120]
    PODS.save(tmp_path / "pods.csv")
    assert k8slab.Workload.load(tmp_path / "pods.csv").content_hash() == PODS.content_hash()
    assert PODS.with_arrays(iops=[1, 2]).content_hash() != PODS.content_hash()
    with pytest.raises(InputError, match="each of 2 pods"):
        PODS.with_arrays(iops=[1])


def test_pod_arrays_follow_their_pods_through_compaction():
    state = CLUSTER.new_state()
    rows = PODS.add_to(state)
    state.add_pods(["plain"], [[1, 1, 1, 0]])
    state.remove_pods(rows[:1])
    state.compact()
    np.testing.assert_array_equal(state.pod_columns().arrays["iops"], [5, np.nan])


@pytest.mark.long
def test_orchestrator_starts_with_a_plugin_whose_inputs_its_sample_node_lacks():
    @k8slab.node_score(watts=k8slab.array("watts"))
    def frugal(node, pod):
        return -node.watts

    policy = k8slab.policy("first-fit").with_score(frugal)
    assert k8slab.KubernetesOrchestrator(policy=policy).scheduler.policy.name == policy.name

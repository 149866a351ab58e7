"""Array parameters, `prepare`, the choice of GPU and the expected ends of pods."""

import pickle
from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab.domain.cluster.columns import Codes
from k8slab.errors import InputWarning, PluginError, UnknownName
from k8slab.infrastructure.clocks import VirtualClock
from k8slab.policies.node_plugins.lifetimes import ESTIMATE_LABEL, remaining_times
from tests.policies.node_plugins import cases

FIRST_FIT = k8slab.policy("first-fit")
CLUSTER = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 8, "memory": "32Gi", "gpu": 2})


def pods(count, **columns):
    return k8slab.Workload.from_frame({"pod": [f"p{i}" for i in range(count)], "cpu": 1, "memory": "1Gi", **columns})


def scores(plugin, workload, pod=0):
    return k8slab.schedule(CLUSTER, workload, FIRST_FIT.with_score(plugin)).evaluate(pod).raw[0].tolist()


@k8slab.node_score
def lookup(node, pod, offset=0.5, table=((1, 2, 3), (4, 5, 6)), extra=(10,)):
    return table[1, int(node.pod_count)] + extra.sum() + offset


@pytest.mark.long
def test_array_parameters_change_in_shape_and_value():
    assert scores(lookup, pods(2), pod=1) == [15.5, 14.5]
    changed = lookup.with_parameters(table=[[0, 0], [7, 9]], extra=np.arange(4))
    assert scores(changed, pods(2), pod=1) == [15.5, 13.5]
    assert changed.arguments()["parameters"]["table"] != lookup.arguments()["parameters"]["table"]
    with pytest.raises(PluginError, match="IndexError: index 2 is out of bounds"):
        scores(changed, pods(3))


@pytest.mark.parametrize("value", [[1.0, np.nan], ["a"], [[1], [2, 3]], None])
def test_invalid_array_parameter_raises(value):
    with pytest.raises(PluginError, match="array of finite numbers"):
        lookup.with_parameters(table=value)


def echo(node, pod, total):
    return total


@pytest.mark.long
def test_prepare_sees_the_workload_and_its_own_parameters():
    plugin = k8slab.node_score(echo, prepare=lambda workload, scale=1.0: {"total": scale * workload.gpu_request.sum()})
    workload = pods(3, gpu_milli=[500, 250, 1000])
    assert scores(plugin, workload) == [1.75, 1.75]
    assert scores(pickle.loads(pickle.dumps(plugin.with_parameters(scale=2))), workload) == [3.5, 3.5]


@pytest.mark.parametrize(
    ("prepare", "error", "message"),
    [
        (lambda workload: {"sum": 1}, PluginError, r"the keys \['sum'\]; expected .*\['total'\]"),
        (lambda workload: 1, PluginError, "expected a dict"),
        (lambda workload: {"total": np.nan}, PluginError, "not a finite number"),
        (lambda workload: 1 / 0, PluginError, "raised ZeroDivisionError"),
        (lambda workload: workload.cpu_mili, UnknownName, "cpu_milli"),
    ],
)
def test_invalid_prepare_raises(prepare, error, message):
    with pytest.raises(error, match=message):
        scores(k8slab.node_score(echo, prepare=prepare), pods(1))


@pytest.mark.long
def test_simulation_prepares_with_past_pods_only():
    seen = []
    plugin = k8slab.node_score(echo, prepare=lambda workload: seen.append(workload.cpu_milli.tolist()) or {"total": 0})
    workload = pods(12, cpu=[f"{i}m" for i in range(1, 13)], arrival_ns=np.arange(12) * 10**9)
    k8slab.Simulation(CLUSTER, workload, policy=FIRST_FIT.with_score(plugin)).run("20s")
    assert seen == [list(range(1, count + 1)) for count in (1, 2, 3, 4, 6, 8, 11)]


def test_estimate_is_renewed_for_the_first_gpu_pod_and_after_compaction():
    state = CLUSTER.new_state()
    workload = pods(102, gpu_milli=[0] * 101 + [500])
    first = workload.take(range(100)).add_to(state)
    assert state.node_columns().pods_seen() is None
    state.estimate_workload()
    workload.take([100]).add_to(state)
    assert len(state.node_columns().pods_seen()) == 100
    workload.take([101]).add_to(state)
    assert len(state.node_columns().pods_seen()) == 102
    state.remove_pods(first)
    state.compact()
    assert list(state.node_columns().pods_seen().names) == ["p100", "p101"]


@k8slab.node_score(chooses_gpu=True)
def fixed_gpu(node, pod, index=1):
    return 0, index


@pytest.mark.long
@pytest.mark.parametrize("path", ["stepwise", "tree", "scan"])
def test_chosen_gpu_is_used_and_must_fit(path):
    workload, policy = pods(3, gpu_milli=[400, 1000, 400]), FIRST_FIT.with_score(fixed_gpu)
    assert k8slab.schedule(CLUSTER, workload, policy, path=path).devices.tolist() == [[0, 400], [1000, 0], [0, 400]]
    with pytest.raises(PluginError, match=r"chose GPU 1 for pod 'p2' on node 'a'; expected .* \[0\]"):
        k8slab.schedule(CLUSTER, pods(3, gpu_milli=400), policy, path=path)
    for index in (2, -2, 0.5):
        with pytest.raises(PluginError, match="chose GPU"):
            k8slab.schedule(CLUSTER, workload, policy.with_score(fixed_gpu.with_parameters(index=index)), path=path)


@pytest.mark.long
def test_result_must_match_chooses_gpu():
    with pytest.raises(PluginError, match="chooses_gpu=True"):
        scores(k8slab.node_score(lambda node, pod: (1.0, 0)), pods(1))
    with pytest.raises(PluginError, match="chooses_gpu=True"):
        scores(k8slab.node_score(lambda node, pod: 1.0, chooses_gpu=True), pods(1))


def test_only_one_plugin_chooses_gpus():
    with pytest.raises(PluginError, match="both 'fixed_gpu' and 'LeastStranded' choose"):
        k8slab.schedule(CLUSTER, pods(1), FIRST_FIT.with_score(fixed_gpu).with_score(cases.STRANDED.scores[0][0]))


def test_remaining_time_prefers_estimates_and_counts_down():
    clock = VirtualClock()
    state = CLUSTER.new_state(clock=clock)
    workload = pods(5).with_arrays(estimate_s=[100, np.nan, np.nan, 20, np.nan])
    workload = replace(workload, labels={ESTIMATE_LABEL: Codes.of(["5", "50.5", None, None, None])})
    state.bind(workload.add_to(state), np.array([0, 1, 0, 1, 0]))
    clock.advance(30)
    assert remaining_times(state.node_columns()).tolist() == [[70, 20.5], [2, 0]]
    clock.advance(30)
    assert remaining_times(state.node_columns()).tolist() == [[40, 0], [2, 0]]
    state.update_pod(1, labels={ESTIMATE_LABEL: "1h"})
    with pytest.warns(InputWarning, match="expected a number of seconds"):
        assert remaining_times(state.node_columns())[1].tolist() == [2, 1]


@pytest.mark.long
@pytest.mark.parametrize("path", ["stepwise", "tree", "scan", "simulation"])
def test_lifetime_score_separates_long_and_short_pods(path):
    workload = pods(6, duration_ns=[10**9] * 6).with_arrays(estimate_s=[10, 500, 400, 8, 450, 9])
    policy = FIRST_FIT.with_score(cases.similar_end)
    if path == "simulation":
        nodes = k8slab.Simulation(CLUSTER, workload, policy=policy).run("1m").frames.pods["node"]
    else:
        nodes = k8slab.schedule(CLUSTER, workload, policy, path=path).to_frame()["node"]
    assert "".join(nodes) == "abbaba"


@pytest.mark.long
def test_own_inputs_hide_those_of_the_same_name():
    plugin = k8slab.node_score(lambda node, pod: pod.gpu_request + node.remaining_s, remaining_s=k8slab.array("x"))
    policy, cluster = FIRST_FIT.with_score(plugin), CLUSTER.with_arrays(x=[1, 2])
    assert k8slab.schedule(cluster, pods(1).with_arrays(gpu_request=[7]), policy).evaluate(0).raw[0].tolist() == [8, 9]

"""Batch policies and `with_order`: the checks of an answer, stored assignments, and the routes that refuse them."""

import pickle
import re
from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.errors import InputError, PluginError
from k8slab.policies.routing import RoutedPolicy
from tests.support.batch_algorithms import first_fit

NODES = k8slab.Cluster.from_frame({"node": [*"abc"], "cpu": 4, "memory": "8Gi", "taints": ["", "", "x:NoSchedule"]})
PODS = k8slab.Workload.from_frame({"pod": [*"pqr"], "cpu": [1, 3, 3], "memory": "1Gi", "duration_s": 10})
PLAIN = k8slab.policy("first-fit")
DECREASING = PLAIN.with_order(lambda pods: -pods.cpu_milli, name="FFD")


def answering(answer, **options):
    return k8slab.batch_policy(lambda: answer, name="mine", **options)


def with_spec(**fields):
    return replace(PODS, specs=Codes.constant(PodSpec(**fields), 3))


@pytest.mark.parametrize(
    ("answer", "problem"),
    [
        ([0, 0, 0], "exceeds the capacity"),
        ([2, 0, 1], "taint"),
        ([3, 0, 1], "row from 0 to 2"),
        ([0, 1], "each of 3 pods"),
        (None, "returned None"),
        (pd.Series([0, 0, 1], index=[0, 0, 7]), "label 0 more than once"),
    ],
)
def test_wrong_answer_is_refused(answer, problem):
    with pytest.raises(PluginError, match=f"batch policy 'mine'.*{problem}"):
        k8slab.schedule(NODES, PODS, answering(answer))


def test_gated_pod_gets_no_node():
    assert k8slab.schedule(NODES, with_spec(gates=("wait",)), first_fit).placed == 0
    with pytest.raises(InputError, match="scheduling gates"):
        k8slab.Placement.from_assignment(NODES, with_spec(gates=("wait",)), [0, 0, 1])


def test_users_filter_checks_each_pod():
    @k8slab.filter_plugin
    def q_on_b(nodes, pod, feasible):
        feasible[:] = (nodes.name == "b") | (pod.name != "q")

    assert k8slab.schedule(NODES, PODS, first_fit.with_filter(q_on_b)).node_rows.tolist() == [0, 1, 0]
    with pytest.raises(PluginError, match="'q' cannot run on node 'a': refused by q_on_b"):
        k8slab.schedule(NODES, PODS, answering([0, 0, 1]).with_filter(q_on_b))


def test_explanation_tells_an_omitted_pod_from_one_without_room():
    placement = k8slab.schedule(NODES, PODS, answering({"q": "b"}))
    assert placement.explain("q").text.startswith("The batch policy mine assigned q to b. 2/3 nodes")
    assert placement.explain("r").text.startswith("The batch policy mine assigned r to no node. 1/3 nodes")
    assert "needs no change" in placement.explain("r").smallest_change().text
    assert "gave it no node" in placement.unschedulable().to_csv()
    assert "gave it no node" not in k8slab.schedule(NODES, PODS.take([1] * 3), first_fit).unschedulable().to_csv()
    assert placement.evaluate(0).chosen == 1
    assert "assigned all pods at once" in placement.diff(k8slab.schedule(NODES, PODS, PLAIN)).text


@pytest.mark.long
def test_solver_is_called_once_for_each_run(tmp_path, undrawn):
    calls = []

    @k8slab.batch_policy
    def solver(pods):
        calls.append(len(pods))
        return {"p": "b", "q": "a", "r": "b"}

    given = k8slab.Placement.from_assignment(NODES, PODS, [1, 0, 1], name="milp")
    result = k8slab.compare(NODES, PODS, [solver, given], 3, workers=1)
    result.save(tmp_path)
    for copy in result, k8slab.load(tmp_path), pickle.loads(pickle.dumps(result)):
        assert [copy.placement(name, 2).node_rows.tolist() for name in ("solver", "milp")] == [[1, 0, 1]] * 2
    assert "not measured: batch policy" in result._report_html()
    assert calls == [3, 3, 3]
    with pytest.raises(InputError, match=r"Placement\.from_assignment"):
        k8slab.rerun(result.manifest(), NODES, PODS, policies=[solver])


@pytest.mark.long
def test_each_run_starts_from_its_own_copy_of_a_solver_object():
    class Alternating:
        calls = 0

        def __call__(self):
            self.calls += 1
            return {"p": self.calls % 2}

    result = k8slab.compare(NODES, PODS, [k8slab.batch_policy(Alternating())], 2, workers=1)
    assert [result.placement("Alternating", seed).node_rows[0] for seed in (0, 1)] == [1, 1]


@pytest.mark.long
@pytest.mark.parametrize("policy", [first_fit, DECREASING], ids=["batch", "order"])
def test_routes_for_single_pods_refuse_by_name(policy):
    routes = {
        "score_nodes": lambda: k8slab.score_nodes(NODES, PODS, policy),
        "removable_nodes": lambda: k8slab.removable_nodes(k8slab.schedule(NODES, PODS).state(), policy=policy),
        "orchestrator": lambda: k8slab.KubernetesOrchestrator(cluster=NODES, policy=policy, background=False),
        "one pod": lambda: policy.place(NODES.new_state().node_columns(), PODS.columns(PODS.schema)),
    }
    for route, call in routes.items():
        with pytest.raises(InputError, match=f"{route} cannot use .*'{policy.name}'"):
            call()
    with pytest.raises(InputError, match=policy.name):
        k8slab.Simulation(NODES, PODS, policy=policy, queue="easy").run("1m")
    with pytest.raises(InputError, match=policy.name):
        k8slab.schedule(NODES, PODS, policy, departures=[1, -1, -1])
    with pytest.raises(InputError, match="share one queue"):
        RoutedPolicy.of([replace(PLAIN, scheduler_name="a"), replace(policy, scheduler_name="b")])


@pytest.mark.parametrize(
    ("method", "argument"),
    [("with_score", "BestFit"), ("sampled", 10), ("with_order", len), ("without", "NodeResourcesFit")],
)
def test_batch_policy_refuses_a_change_that_it_would_ignore(method, argument):
    with pytest.raises(InputError, match="batch policy 'first_fit'"):
        getattr(first_fit, method)(argument)


@pytest.mark.long
def test_only_feasible_is_limited_by_pods_times_nodes():
    inputs = k8slab.Cluster.synthetic(20_000), k8slab.Workload.synthetic(10_001)
    assert k8slab.schedule(*inputs, answering({0: 0})).placed == 1
    with pytest.raises(InputError, match=r"`feasible`.*limit of 200,000,000"):
        k8slab.schedule(*inputs, first_fit)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore")
def test_run_to_completion_does_not_await_rounds_for_pods_that_match_no_node():
    pods = with_spec(node_selector=(("disk", "ssd"),))
    assert k8slab.Simulation(NODES, pods, policy=answering({}, every="1m")).run("completion").until_ns < 7200e9


@pytest.mark.long
def test_shares_are_fitted_around_those_that_run():
    node = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 8, "memory": "8Gi", "gpu": 2})
    # The GPUs have 600 and 300 free, so 200 + 400 and 300 fit. The tightest GPU for 200 is the wrong one.
    shares = {"count": 1, "cpu": 1, "memory": "1Gi", "gpu_milli": [400, 700, 200, 300, 400]}
    pods = k8slab.Workload.from_frame(shares | {"submit_s": [0, 0, 5, 5, 5]})
    run = k8slab.Simulation(node, pods, policy=k8slab.batch_policy(lambda pods: [0] * len(pods))).run("1m")
    assert run.frames.pods["bound_s"].tolist() == [0, 0, 5, 5, 5]


def test_order_is_stable_and_takes_several_keys():
    assert k8slab.schedule(NODES, PODS, DECREASING).order.tolist() == [1, 2, 0]
    placement = k8slab.schedule(NODES, PODS, PLAIN.with_order(lambda pods: (-pods.cpu_milli, pods.name != "r")))
    assert placement.order.tolist() == [2, 1, 0]
    assert "different orders" in placement.diff(k8slab.schedule(NODES, PODS, PLAIN)).text


def test_orders_have_distinct_names_and_are_no_filters():
    names = [PLAIN.with_order(lambda pods, sign=sign: sign * pods.cpu_milli).name for sign in (1, -1, 1)]
    assert names[0] == names[2] != names[1]
    assert PLAIN.with_order(lambda pods: pods.name).name != PLAIN.with_order(lambda pods: pods.priority).name
    assert repr(DECREASING).startswith("<Policy FFD: order FFD; filters")
    assert DECREASING.plugin_names == first_fit.plugin_names == PLAIN.plugin_names


@pytest.mark.parametrize(
    ("keys", "problem"), [([1, np.nan, 2], "NaN for pod 'q'"), (1, "shape ()"), (["a", None, "b"], "cannot be sorted")]
)
def test_invalid_keys_are_refused(keys, problem):
    with pytest.raises(PluginError, match=re.escape(problem)):
        k8slab.schedule(NODES, PODS, PLAIN.with_order(lambda pods: keys))

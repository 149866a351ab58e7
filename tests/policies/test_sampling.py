"""Node sampling: the scan matches the stepwise path and the reference scheduler."""

import json
from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import k8slab
from k8slab import Cluster, Workload, policies
from k8slab.errors import InputError
from k8slab.experiments.scheduling.placement import build_columns
from k8slab.policies.engine.stepwise import PlacementRun, place_stepwise
from k8slab.policies.sampling import Sampling, node_order
from tests.reference.kube.objects import Cluster as ReferenceCluster
from tests.reference.kube.objects import Pod
from tests.reference.kube.sampling import Search
from tests.reference.kube.scenario import step
from tests.support.scheduling.constrained_pods import inputs_of
from tests.support.scheduling.constrained_pods import node as node_of
from tests.support.scheduling.constrained_pods import pod as pod_of
from tests.support.scheduling.scenarios import cluster_of, policy_of, sequences, workload_of
from tests.support.strategies import examples

# A generated profile may ignore a resource.
pytestmark = pytest.mark.filterwarnings("ignore:.*requests exceed the capacity of nodes")

PERCENTAGES = st.sampled_from([0, 1, 30, 50, 70, 100])
AT_LEAST = st.integers(1, 4)
BETA_ZONE, REGION = "failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/region"


@pytest.mark.long
@settings(max_examples=examples(25))
@given(sequences(), PERCENTAGES, AT_LEAST, st.integers(0, 2**63 - 1), st.sampled_from(["lowest", "random"]), st.data())
def test_sampled_scan_matches_stepwise(scenario, percentage, at_least, seed, ties, data):
    policy = policy_of(scenario).sampled(percentage, at_least=at_least)
    inputs = build_columns(cluster_of(scenario), workload_of(scenario))
    given = {"seed": seed, "ties": ties, "search_start": data.draw(st.integers(0, 20))}
    slow = policy.place(*inputs, path="stepwise", **given)
    fast = policy.place(*inputs, **given, path=None if narrows(scenario) else "scan")
    assert fast.node_rows.tolist() == slow.node_rows.tolist()
    assert fast.evictions == slow.evictions
    assert (fast.starts is None) or fast.starts.tolist() == slow.starts.tolist()
    assert fast.next_start == slow.next_start


@pytest.mark.long
@settings(max_examples=examples(10))
@given(sequences(), PERCENTAGES, AT_LEAST, st.data())
def test_sampled_scan_matches_stepwise_with_departures(scenario, percentage, at_least, data):
    policy = replace(policy_of(scenario).sampled(percentage, at_least=at_least), post_filter=None)
    inputs = build_columns(cluster_of(scenario), workload_of(scenario))
    pods = len(inputs[1])
    leave = [data.draw(st.sampled_from([-1, *range(pod + 1, pods)])) for pod in range(pods)]
    slow, fast = (
        policy.place(*inputs, path=path, departures=np.array(leave, dtype=np.int64))
        for path in ("stepwise", None if narrows(scenario) else "scan")
    )
    assert fast.node_rows.tolist() == slow.node_rows.tolist()
    assert fast.next_start == slow.next_start


@pytest.mark.long
@settings(max_examples=examples(10))
@given(sequences(), PERCENTAGES, AT_LEAST, st.integers(0, 6))
def test_search_start_resumes_previous_call(scenario, percentage, at_least, first):
    """Placing in two calls, with the search position passed on, equals placing in one."""
    policy = replace(policy_of(scenario).sampled(percentage, at_least=at_least), post_filter=None)
    cluster, workload = cluster_of(scenario), workload_of(scenario)
    nodes, pods = build_columns(cluster, workload)
    once = policy.place(nodes, pods, path="stepwise", ties="lowest")
    run = PlacementRun(policy, policy.snapshot(nodes, pods), 0, "lowest")
    part = min(first, len(pods))
    for pod in range(part):
        run.place(pod)
    start = run.snapshot.search_start
    run = PlacementRun(policy, policy.snapshot(nodes, pods), 0, "lowest")
    placed = np.flatnonzero(once.node_rows[:part] >= 0)
    run.snapshot.assume_all(placed, once.node_rows[placed])
    run.snapshot.search_start = start
    again = place_stepwise(run, lambda done: None, part)
    assert again.node_rows[part:].tolist() == once.node_rows[part:].tolist()
    # The start position is irrelevant if all nodes are examined.
    assert once.starts is None or again.next_start == once.next_start


def narrows(scenario) -> bool:
    return "metadata.name" in json.dumps(scenario["pending"])


@pytest.mark.long
@pytest.mark.compiled
@settings(max_examples=examples(10))
@given(sequences(), PERCENTAGES, AT_LEAST, st.data())
def test_sampling_matches_reference_scheduler(scenario, percentage, at_least, data):
    for item in scenario["nodes"]["items"]:
        for key, values in ((REGION, ["r1", "r2", None]), (BETA_ZONE, [None, None, "b"])):
            found = data.draw(st.sampled_from(values))
            item["metadata"]["labels"] |= {} if found is None else {key: found}
    policy = replace(policy_of(scenario).sampled(percentage, at_least=at_least), post_filter=None)
    reference = ReferenceCluster(scenario)
    search = Search(len(reference.nodes), percentage, at_least)
    steps = [step(reference, Pod(item), search) for item in scenario["pending"]["items"]]
    chosen = [int(told["chosen"][1:]) if "chosen" in told else -1 for told in steps]
    inputs = build_columns(cluster_of(scenario), workload_of(scenario))
    assert policy.place(*inputs, path="stepwise", ties="lowest").node_rows.tolist() == chosen


def test_nodes_to_find_matches_kube_scheduler() -> None:
    reference = Search(0, 0, 100)
    for nodes in (0, 1, 99, 100, 101, 199, 250, 1_000, 3_000, 5_000, 5_625, 6_000, 15_000, 100_000):
        assert Sampling().nodes_to_find(nodes) == reference.num_nodes_to_find(nodes)
    assert [Sampling(10).nodes_to_find(nodes) for nodes in (99, 500, 5_000)] == [99, 100, 500]


def test_node_order_interleaves_zones() -> None:
    nodes, _ = inputs_of([node_of(f"n{i}", zone) for i, zone in enumerate("aabbbac")], pod_of("p"))
    assert node_order(nodes).tolist() == [0, 2, 6, 1, 3, 5, 4]
    gone = replace(nodes, alive=np.array([False, *[True] * 6]))
    assert node_order(gone).tolist() == [1, 2, 6, 5, 3, 4]
    assert node_order(replace(nodes, alive=np.zeros(7, dtype=np.bool_))).tolist() == []


@pytest.mark.long
def test_each_search_begins_where_the_last_one_ended() -> None:
    """Each search stops at two feasible nodes. n1 is full, so the first search examines three."""
    existing = [node_of(f"n{i}") for i in range(5)] + [pod_of("old", "n1", cpu="4")]
    inputs = inputs_of(existing, *[pod_of(f"p{i}") for i in range(4)])
    policy = policies.policy("least-allocated").sampled(1, at_least=2)
    for path in ("scan", "stepwise"):
        decisions = policy.place(*inputs, path=path)
        assert decisions.starts.tolist() == [0, 3, 0, 3]
        assert decisions.next_start == 0
        assert decisions.node_rows.tolist() == [0, 3, 2, 4]


@pytest.mark.long
def test_search_stops_at_first_surplus_feasible_node() -> None:
    """kube-scheduler counts the rejected nodes before that one as examined, so the next search starts after them."""
    existing = [node_of(f"n{i}") for i in range(5)] + [pod_of("old", "n2", cpu="4")]
    inputs = inputs_of(existing, *[pod_of(f"p{i}") for i in range(3)])
    policy = policies.policy("least-allocated").sampled(1, at_least=2)
    for path in ("scan", "stepwise"):
        decisions = policy.place(*inputs, path=path)
        assert decisions.starts.tolist() == [0, 3, 0]
        assert decisions.next_start == 3
        assert decisions.node_rows.tolist() == [0, 3, 1]


@pytest.mark.long
def test_exhaustive_search_keeps_start_position() -> None:
    """Only n1 fits the large pod, so its search wraps around all five nodes."""
    existing = [node_of(f"n{i}", cpu="2" if i != 1 else "4") for i in range(5)]
    inputs = inputs_of(existing, *[pod_of(f"p{i}", cpu=cpu) for i, cpu in enumerate(["1", "9", "3", "3", "1"])])
    policy = policies.policy("least-allocated").sampled(1, at_least=2)
    for path in ("scan", "stepwise"):
        decisions = policy.place(*inputs, path=path, search_start=9)
        assert decisions.starts.tolist() == [9, 1, 1, 1, 1]
        assert decisions.node_rows.tolist() == [0, -1, 1, -1, 2]


@pytest.mark.long
def test_sampled_scan_matches_stepwise_on_large_cluster() -> None:
    """At least 400 of 1,000 nodes are examined, with many ties, in an order that differs from row order."""
    cluster = Cluster.synthetic(1_000, zones=7)
    inputs = build_columns(cluster, Workload.synthetic(150, 10, cluster=cluster))
    for policy in (policies.policy(name).sampled() for name in ("kube-default", "first-fit")):
        for ties in ("lowest", "random"):
            slow, fast = (policy.place(*inputs, path=path, ties=ties, seed=3) for path in ("stepwise", "scan"))
            assert fast.node_rows.tolist() == slow.node_rows.tolist()
            assert fast.starts.tolist() == slow.starts.tolist()


def test_explanation_marks_unexamined_nodes() -> None:
    existing = {"kind": "List", "items": [node_of(f"n{i}") for i in range(4)]}
    waiting = {"kind": "List", "items": [pod_of(f"p{i}") for i in range(3)]}
    policy = policies.policy("kube-default").with_ties("lowest").sampled(1, at_least=2)
    placement = k8slab.schedule(Cluster.from_kubernetes(existing), Workload.from_kubernetes(waiting), policy)
    assert placement.node_rows.tolist() == [0, 2, 1]
    told = placement.explain("default/p1")
    assert told.frame["reason"][:2].tolist() == ["not evaluated: sampling had found enough feasible nodes"] * 2
    assert told.frame["reason"][2:].isna().all()
    assert told.frame["feasible"].tolist() == [False, False, True, True]
    assert [judged.chosen for judged in placement.replay(range(3))] == [0, 2, 1]
    assert placement.manifest()["policy"]["sampling"] == {"percentage": 1, "at_least": 2}


@pytest.mark.long
def test_sample_of_all_nodes_uses_tree_path() -> None:
    cluster, workload = Cluster.synthetic(90), Workload.synthetic(2_000, 10, cluster=Cluster.synthetic(90))
    policy = policies.policy("most-allocated")
    whole, sampled = (k8slab.schedule(cluster, workload, each) for each in (policy, policy.sampled()))
    assert sampled.path == whole.path == "tree"
    assert sampled.node_rows.tolist() == whole.node_rows.tolist()


@pytest.mark.long
def test_sampled_comparison_reruns_from_manifest() -> None:
    cluster = Cluster.synthetic(120)
    workload = Workload.synthetic(300, cluster=cluster)
    chosen = ["best-fit", policies.policy("best-fit").sampled(5, at_least=10)]
    result = k8slab.compare(cluster, workload, chosen, range(2), progress=False)
    again = k8slab.rerun(result.manifest(), cluster, workload, progress=False)
    assert again.content_hash() == result.content_hash()
    assert result.frame["policy"].unique().tolist() == ["best-fit", "best-fit+sampled(5%)"]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"percentage": 101}, "sampled: percentage is 101; expected an integer, 0 to 100"),
        ({"percentage": 2.5}, "sampled: percentage is 2.5; expected an integer, 0 to 100"),
        ({"at_least": 0}, "sampled: at_least is 0; expected an integer, 1 or more"),
    ],
)
def test_invalid_sampling_arguments_raise(arguments, message) -> None:
    with pytest.raises(InputError, match=message):
        policies.policy("best-fit").sampled(**arguments)


def test_tree_and_groups_paths_reject_sampling() -> None:
    inputs = inputs_of([node_of(f"n{i}") for i in range(4)], pod_of("p"))
    policy = policies.policy("best-fit").sampled(1, at_least=2)
    for path in ("tree", "groups"):
        with pytest.raises(InputError, match=f"cannot use path '{path}': it samples nodes"):
            policy.place(*inputs, path=path)

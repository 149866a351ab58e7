"""`consolidate`: valid plans, true bounds, blockers, prices and other requests."""

import ctypes
import itertools
import random

import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputError
from k8slab.operations.plans import bounds, effort
from tests.support.kubernetes.packed import (
    HOST,
    RECORDED,
    ZONE,
    app,
    case_of,
    catalogue_of,
    destinations,
    is_valid,
    job,
    nodes_of,
    what_if,
)
from tests.support.kubernetes.plan_text import drained, said

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
WEB = {"matchLabels": {"app": "web"}}
HALF_EMPTY = case_of("xxxx", app("web", 1900, "abcd"))


def budget(name, allowed):
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": name},
        "spec": {"selector": WEB, "maxUnavailable": allowed},
        "status": {"disruptionsAllowed": allowed},
    }


def removable_by_enumeration(case):
    pods = {f"default/{one['name']}-{index}": node for one in case["apps"] for index, node in enumerate(one["nodes"])}
    names = list(nodes_of(case))
    for count in range(len(names) - 1, 0, -1):
        for removed in itertools.combinations(names, count):
            kept = nodes_of(case, removed)
            moving = [pod for pod, node in pods.items() if node in removed]
            placements = itertools.product(kept, repeat=len(moving))
            if any(is_valid(case, dict(zip(moving, nodes, strict=True)), kept) for nodes in placements):
                return count
    return 0


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize("count", [1, pytest.param(len(RECORDED), marks=pytest.mark.release)])
def test_recorded_clusters_reach_the_optimum_with_valid_plans(count):
    for case in RECORDED[:count]:
        cluster = what_if(case)
        plan = cluster.consolidate()
        assert is_valid(case, destinations(plan.moves), nodes_of(case, plan.removed))
        assert set(plan.moves["from_node"]) <= set(plan.removed)
        assert plan.bound >= len(plan.removed) == case["removable"]
        assert cluster.drain(plan.drainable).ok
        assert len(plan.drainable) == case["removable"]


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(3)
@pytest.mark.parametrize("seed", range(8))
@pytest.mark.usefixtures("one_order")
def test_plan_and_bound_equal_an_enumeration(seed):
    rng = random.Random(seed)
    pairs = [rng.sample("abcd", 4) for _ in range(2)]
    apps = [
        app(
            f"app{number}",
            rng.choice([500, 900, 1400, 2000]),
            pairs[number // 2][number % 2 :: 2],
            apart=rng.random() < 0.4,
        )
        for number in range(4)
    ]
    case = case_of("xxyy", *apps)
    plan = what_if(case).consolidate(effort=0.2)
    assert is_valid(case, destinations(plan.moves), nodes_of(case, plan.removed))
    assert plan.bound == len(plan.removed) == removable_by_enumeration(case)


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
@pytest.mark.usefixtures("one_order")
def test_plan_leads_with_the_drain_and_has_commands_a_report_and_a_plot(tmp_path):
    plan = what_if(HALF_EMPTY).consolidate(catalogue_of(HALF_EMPTY))
    assert plan.ok
    assert plan.text.startswith("2 of 4 nodes can be drained together, which saves 0.380 per hour (277 per month).")
    assert plan.bound == pytest.approx(plan.saving_per_hour) == 0.38
    assert drained(plan) == plan.drainable
    assert plan.limits[["nodes", "reason"]].to_numpy().tolist() == [[2, "the other nodes have too little free cpu"]]
    assert plan.usage.groupby("when")["requested_cpu_milli"].agg(["size", "sum"]).to_numpy().tolist() == [
        [2, 7600],
        [4, 7600],
    ]
    assert "kubectl drain" in plan._repr_html_()
    assert plan.to_html(tmp_path / "plan.html").read_text().count("<figure>") == 2


@pytest.mark.long
@pytest.mark.usefixtures("one_order")
def test_prices_prefer_one_expensive_node_to_two_cheap_ones():
    case = case_of("xxx", app("web", 1500, "abc"))
    case["nodes"][0] |= {"type": "large", "size": [8000, 32000]}
    case["nodes"][2] |= {"type": "small", "size": [2000, 8000]}
    assert what_if(case).consolidate().removed == ["b", "c"]
    assert what_if(case).consolidate(catalogue_of(case)).removed == ["a"]
    assert what_if(case).consolidate(catalogue_of({"types": case["types"][:2]})).removed == ["b", "c"]


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("fields", "more", "reason"),
    [
        ({"bare": True}, [], "no built-in controller"),
        ({"apart": True}, [], "need a node each"),
        ({"spec": {"volumes": [{"name": "data", "emptyDir": {}}]}}, [], "local storage"),
        ({}, [budget("one", 0)], "allows no disruption"),
        ({}, [budget("one", 1), budget("two", 1)], "several budgets"),
        (
            {"spec": {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}},
            [],
            "the dump has no",
        ),
    ],
)
def test_limits_name_what_keeps_the_nodes(fields, more, reason):
    plan = what_if(case_of("xx", app("web", 100, "ab", **fields)), *more).consolidate(effort=0.1)
    assert plan.removed == plan.drainable == plan.commands == []
    assert plan.limits["nodes"].sum() == 2
    assert reason in plan.limits["reason"][0]


@pytest.mark.long
def test_budget_that_allows_one_eviction_only_slows_the_drain():
    assert len(what_if(case_of("xxx", app("web", 100, "abc")), budget("one", 1)).consolidate().drainable) == 2


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.usefixtures("one_order")
def test_hard_spread_keeps_a_node_in_each_zone():
    spread = {"topologyKey": ZONE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": WEB}
    case = case_of("xxyyzz", app("web", 100, "abcdef", spec={"topologySpreadConstraints": [spread]}))
    plan = what_if(case).consolidate(effort=0.1)
    assert sorted(zone for _, zone in nodes_of(case, plan.removed).values()) == ["x", "y", "z"]
    assert plan.limits["reason"].str.contains("spread").all()


@pytest.mark.long
@pytest.mark.compiled
def test_pod_follows_the_pod_that_it_needs():
    term = {"topologyKey": HOST, "labelSelector": WEB}
    near = {"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}
    case = case_of("xx", app("cache", 1000, "a", spec=near), app("web", 500, "a"), app("job", 100, "b", bare=True))
    assert what_if(case).consolidate().moves["pod"].tolist() == ["default/web-0", "default/cache-0"]


@pytest.mark.long
@pytest.mark.usefixtures("one_order")
def test_filter_that_the_search_does_not_know_is_still_respected():
    @k8slab.filter_plugin
    def at_most_two_replicas(used_cpu_milli, feasible):
        feasible[:] = used_cpu_milli <= 200

    policy = k8slab.policy("kube-default").with_filter(at_most_two_replicas)
    plan = what_if(case_of("xxxx", app("web", 100, "abcd")), policy=policy).consolidate()
    assert plan.removed
    assert plan.moves["to_node"].is_unique
    assert "the filter at_most_two_replicas rejects the nodes that stay" in plan.limits["reason"].tolist()


@pytest.mark.long
def test_pod_that_tolerates_the_cordon_does_not_count_as_drained():
    case = case_of(
        "xx", app("web", 100, "a", spec={"tolerations": [{"operator": "Exists"}]}), app("job", 3000, "b", bare=True)
    )
    plan = what_if(case).consolidate()
    assert (plan.removed, plan.drainable) == (["a"], [])
    assert "rejected, because in its simulation default/web-0 returns to a drained node." in said(plan)


@pytest.mark.long
@pytest.mark.compiled
def test_plan_is_not_confirmed_if_a_replacement_cannot_be_evaluated():
    case = case_of(
        "xxx",
        app("web", 100, "a", spec={"schedulerName": "volcano"}),
        app("api", 100, "b"),
        app("job", 100, "c", bare=True),
    )
    plan = what_if(case).consolidate()
    assert (plan.removed, plan.drainable, plan.ok) == (["a", "b"], ["b"], False)
    assert "not confirmed" in plan.headline
    assert "passes the scheduler's filters" not in said(plan)


@pytest.mark.long
@pytest.mark.usefixtures("one_order")
def test_ctrl_c_returns_a_verified_plan(monkeypatch):
    def interrupt(*arguments):
        raise KeyboardInterrupt

    monkeypatch.setattr(effort, "anneal", interrupt)
    case = RECORDED[0]
    plan = what_if(case).consolidate()
    assert plan.interrupted
    assert plan.removed
    assert is_valid(case, destinations(plan.moves), nodes_of(case, plan.removed))


@pytest.mark.long
@pytest.mark.compiled
def test_seed_determines_the_plan():
    first, second = (what_if(RECORDED[1], seed=3).consolidate(effort=0.05).to_dict() for _ in range(2))
    assert first == second


def test_output_of_the_solver_is_discarded(capfd):
    with bounds._silent_stdout():
        ctypes.CDLL(None).puts(b"a message of HiGHS")
    ctypes.CDLL(None).fflush(None)
    assert capfd.readouterr().out == ""


@pytest.mark.long
@pytest.mark.usefixtures("one_order")
def test_recommendations_are_told_as_nodes_and_money():
    autoscaler = {
        "apiVersion": "autoscaling.k8s.io/v1",
        "kind": "VerticalPodAutoscaler",
        "metadata": {"name": "web"},
        "spec": {"targetRef": {"kind": "ReplicaSet", "name": "web"}, "updatePolicy": {"updateMode": "Off"}},
        "status": {"recommendation": {"containerRecommendations": [{"containerName": "main", "target": {"cpu": "1"}}]}},
    }
    plan = what_if(HALF_EMPTY, autoscaler).consolidate(catalogue_of(HALF_EMPTY), requests="vpa")
    assert (len(plan.drainable), plan.ok) == (3, True)
    assert "With the current requests, 2 nodes can be drained, which saves 0.380 per hour" in said(plan)
    assert plan.resized[["old_cpu_milli", "cpu_milli"]].to_numpy().tolist() == [[1900, 1000]]


@pytest.mark.long
@pytest.mark.usefixtures("one_order")
def test_output_of_kubectl_top_gives_the_highest_usage_of_a_workload(tmp_path):
    path = tmp_path / "top.txt"
    path.write_text(
        "NAMESPACE  NAME  CPU(cores)  MEMORY(bytes)\ndefault web-0 900m 50Mi\ndefault web-1 20m 70Mi\nold gone 1m 1Mi\n"
    )
    plan = what_if(HALF_EMPTY).consolidate(requests=path)
    assert plan.resized[["cpu_milli", "memory_bytes"]].to_numpy().tolist() == [[900, 70 * 2**20]]
    assert "Skipped 1 row" in said(plan)


@pytest.mark.long
@pytest.mark.usefixtures("one_order")
def test_usage_table_may_have_a_title_and_semicolons(tmp_path):
    path = tmp_path / "usage.csv"
    path.write_bytes(b"Usage in May;;\r\r;;\rWorkload;CPU;Memory\rweb;900m;70Mi\r")
    plan = what_if(HALF_EMPTY).consolidate(requests=path)
    assert plan.resized[["cpu_milli", "memory_bytes"]].to_numpy().tolist() == [[900, 70 * 2**20]]


@pytest.mark.long
@pytest.mark.parametrize(
    ("row", "message"),
    [("web,1,5", "line 2: the row has 3 cells"), ("web,much", "cpu is 'much'; exp"), ("web,n/a", "has no sample")],
)
def test_decimal_comma_or_unknown_usage_is_an_error(tmp_path, row, message):
    path = tmp_path / "usage.csv"
    path.write_text(f"workload,cpu\n{row}\n")
    with pytest.raises(InputError, match=message):
        what_if(HALF_EMPTY).consolidate(requests=path)


@pytest.mark.long
def test_requests_that_outgrow_their_nodes_are_left_alone():
    plan = what_if(HALF_EMPTY).consolidate(requests=pd.DataFrame({"workload": ["web"], "cpu": [5]}))
    assert (plan.patches, len(plan.drainable)) == ([], 2)
    assert plan.left_alone[["cpu_milli", "reason"]].to_numpy().tolist() == [[5000, "fits no node"]]


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("requests", "message"),
    [
        ("vpa", "no VerticalPodAutoscaler"),
        (pd.DataFrame({"workload": ["web"], "weight": [1]}), "expected rows with"),
        (pd.DataFrame({"workload": ["web"], "memory": [512]}), "less than 1Mi"),
        (pd.DataFrame({"workload": ["api"], "cpu": [1]}), "no row"),
    ],
)
def test_unusable_requests_are_an_error(requests, message):
    with pytest.raises(InputError, match=message):
        what_if(HALF_EMPTY).consolidate(requests=requests)


@pytest.mark.long
def test_pod_stays_if_its_eviction_fails_its_job():
    plan = what_if(case_of("xx"), *job("ab", backoffLimit=0)).consolidate()
    assert plan.removed == []
    assert plan.limits["reason"].tolist() == ["the eviction makes its Job fail"]
    ignore = {"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]}]}
    plan = what_if(case_of("xx"), *job("ab", backoffLimit=0, podFailurePolicy=ignore)).consolidate()
    assert (len(plan.drainable), plan.ok) == (1, True)


@pytest.mark.long
def test_no_more_pods_of_a_job_move_than_it_retries():
    plan = what_if(case_of("xxx"), *job("abc", backoffLimit=1)).consolidate()
    assert (len(plan.removed), len(plan.drainable), plan.ok) == (1, 1, True)
    assert "default/train: the eviction makes its Job fail" in said(plan)


@pytest.mark.long
@pytest.mark.usefixtures("one_order")
def test_picture_has_a_row_for_the_drain():
    labels = [label.get_text().split("\n") for label in what_if(HALF_EMPTY).consolidate().plot().get_yticklabels()]
    assert labels == [
        ["before", "4 nodes", "48% requested"],
        ["after the drain", "2 nodes", "95% requested"],
    ]

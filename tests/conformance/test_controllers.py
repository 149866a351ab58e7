"""The controller conformance suite: the recorded cases, the comparison rules and the case adapters."""

import json

import pytest

from k8slab.conformance.controllers import KINDS, ControllersSuite
from k8slab.conformance.controllers.compare import differences
from k8slab.conformance.controllers.defaults import fill_defaults
from k8slab.conformance.runner import Case, conform
from k8slab.errors import InputError
from tests.support.paths import SHARED

RECORDED = SHARED / "conformance" / "controllers"
FILES = (
    "hpa_cases", "hpa_extra_cases", "pdb_cases", "nodelifecycle_cases", "backoff_cases", "clusterautoscaler_cases",
    "vpa_cases", "quota_cases",
)  # fmt: skip
RESTART = {"id": "r-1", "input": {"kind": "restart", "restart_policy": "Never", "container": "exited_0"}}


SUITE = ControllersSuite()


def check_case(given):
    """Return the outcome of a case given as a dict."""
    return SUITE.run_case(Case("few_cases", given["id"], given))


@pytest.mark.skipif(not RECORDED.is_dir(), reason="the recorded cases are not part of the project")
@pytest.mark.parametrize("name", FILES)
def test_recorded_cases_pass(name):
    found = conform("controllers", [RECORDED / f"{name}.jsonl"], progress=False)
    assert found.ok, "\n".join(f"{case}: {difference}" for case, difference in found.differences(5))
    assert list(found.categories()) == [name]


def test_difference_shows_expected_and_actual_values():
    outcome = check_case({**RESTART, "expect": {"restart": True}})
    assert not outcome.passed
    assert outcome.actual == {"restart": False}
    assert [*map(str, outcome.differences)] == ["restart: expected true, got false"]
    assert check_case({**RESTART, "expect": {"restart": False}}).passed


def test_unknown_kind_exception_or_missing_value_fails_the_case(tmp_path):
    path = tmp_path / "few_cases.jsonl"
    broken = {**RESTART, "input": {**RESTART["input"], "restart_policy": "Often"}, "expect": {}}
    given = [{"id": "x", "input": {"kind": "weather"}, "expect": {}}, broken, {**RESTART, "expect": {"colour": 1}}]
    path.write_text("".join(f"{json.dumps(case)}\n" for case in given))
    found = conform("controllers", [path], progress=False)
    assert found.lines() == ["few_cases: 0/3", "0 passed, 3 failed"]
    reported = [difference.got for _, difference in found.differences()]
    assert reported[0].startswith("UnknownName: unknown case kind 'weather'")
    assert reported[1].startswith("UnknownName: unknown restart policy 'Often'")
    assert reported[2] == "nothing"


def test_unexpected_error_is_a_difference():
    (reported,) = differences({}, {"error": "missing_request"}, "x")
    assert str(reported) == "error: expected none, got missing_request"
    assert list(differences({"error": "a"}, {"error": "a"}, "x")) == []


@pytest.mark.parametrize(
    ("expected", "actual", "kind", "same"),
    [
        ({"ratio": 1.0}, {"ratio": 1.0 + 1e-7}, "utilization_ratio", True),
        ({"ratio": 1.0}, {"ratio": 1.0 + 1e-5}, "utilization_ratio", False),
        ({"utilization": 1.0}, {"utilization": 1.005}, "utilization", True),
        ({"utilization": 1.0}, {"utilization": 1.02}, "utilization", False),
        ({"usage": {"memory": "1Gi"}}, {"usage": {"memory": "1024Mi"}}, "usage", True),
        ({"usage": {"memory": "1Gi"}}, {"usage": {"memory": "1G"}}, "usage", False),
        ({"usage": {"memory": "1Gi"}}, {"usage": {"memory": "1Gi", "cpu": "1"}}, "usage", False),
        ({"no_execute": ["a", "b"]}, {"no_execute": ["b", "a"]}, "no_execute_taint", True),
        ({"log": [1, 2]}, {"log": [2, 1]}, "stabilize_with_behavior", False),
        ({"restart": True}, {"restart": 1}, "restart", False),
        ({"replicas": None}, {"replicas": 0}, "x", False),
        ({"replicas": 3}, {"replicas": 3, "more": 1}, "x", True),
    ],
)
def test_comparison_applies_the_tolerance_of_each_kind(expected, actual, kind, same):
    assert (list(differences(expected, actual, kind)) == []) is same


def test_pod_without_container_metrics_counts_as_missing():
    pods = [
        {
            "name": name,
            "phase": "Running",
            "ready": "True",
            "ready_since": None,
            "start": -900,
            "deleted": False,
            "containers": [{"name": "c", "requests": {"cpu": 1000}}],
            "init_containers": [],
        }
        for name in ("a", "b")
    ]
    rows = [
        {"pod": "a", "ts": 0, "window": 60, "containers": {"c": {"cpu": 900}}},
        {"pod": "b", "ts": 0, "window": 60, "containers": {}},
    ]
    asked = {
        "kind": "resource_utilization",
        "current_replicas": 2,
        "resource": "cpu",
        "container": None,
        "target_utilization": 30,
        "tolerance": {"down": 0.1, "up": 0.1},
        "cpu_initialization_s": 300,
        "initial_readiness_delay_s": 30,
        "pods": pods,
        "metrics": rows,
    }
    assert KINDS["resource_utilization"](asked) == {
        "replicas": 3,
        "utilization_percent": 90,
        "raw_average_milli": 900,
    }


def test_queue_returns_tried_items_and_keeps_retries():
    added = [{"op": "add", "value": name} for name in ("a", "b", "c")]
    tries = [{"op": "try", "answers": {"b": "retry_later"}}, {"op": "order"}, {"op": "try", "answers": {}}]
    asked = {"kind": "queue", "operations": [*added, *tries, {"op": "order"}]}
    assert KINDS["queue"](asked) == {"results": [["a", "b", "c"], ["b"], ["b"], []]}


@pytest.mark.parametrize("op", ["negatives", "is_negative"])
def test_negative_resources_are_listed_by_name(op):
    asked = {"op": op, "a": {"pods": "-1", "memory": "1Mi", "cpu": "-5m", "services": "0"}, "b": None}
    assert KINDS["lists"](asked) == {"result": ["cpu", "pods"]}


@pytest.mark.parametrize(
    ("allowed", "reason"), [(0, "InsufficientPods"), (1, "InsufficientPods"), (2, "SufficientPods")]
)
def test_budget_condition_after_eviction_follows_remaining_disruptions(allowed, reason):
    budget = {"disruptions_allowed": allowed, "current_healthy": 4, "desired_healthy": 2, "selector": "matching"}
    asked = {"policy": None, "pod": {"phase": "Running", "ready": "True"}, "budget": budget}
    assert KINDS["eviction"](asked)["condition_reason_after"] == reason


def test_invalid_expander_priorities_prefer_no_group():
    asked = {"kind": "expander", "expander": "priority", "options": [{"group": "a"}, {"group": "b"}]}
    for priorities in ({"10": ["a", "("]}, {"high": ["a"]}):
        assert KINDS["expander"]({**asked, "priorities": priorities}) == {"best": ["a", "b"]}


def test_deletion_budget_combines_ranges_of_one_group():
    case = {
        "kind": "deletion_budget",
        "max_scale_down_parallelism": 10,
        "max_drain_parallelism": 1,
        "atomic_target_sizes": {"slice": 4},
        "empty": [["slice", 0, 2], ["web", 1, 3], ["slice", 3, 5], ["web", 3, 4]],
    }
    assert KINDS[case["kind"]](fill_defaults(case))["empty"] == [["slice", 0, 2], ["slice", 3, 5], ["web", 1, 4]]


def test_uncomputable_budget_allows_no_disruptions():
    asked = {"kind": "status", "min_available": "50%", "pods": [{"name": "p", "owner": "gone", "ready": True}]}
    nothing = {"disruptions_allowed": 0, "current_healthy": 0, "desired_healthy": 0, "expected_pods": 0}
    for given in (asked, {**asked, "min_available": "half", "pods": []}):
        assert check_case({"id": "x-1", "input": given, "expect": nothing}).passed


def test_zone_with_only_excluded_nodes_keeps_its_initial_eviction_rate():
    nodes = [
        {"name": "a", "zone": "y", "ready": "True"},
        {"name": "b", "zone": "z", "ready": "Unknown", "excluded": True},
    ]
    asked = {
        "kind": "zone_disruption",
        "unhealthy_zone_threshold": 0.55,
        "nodes_before": nodes,
        "nodes_after": nodes,
    }
    states = {"y": "Normal"}
    found = {"zone_states_before": states, "zone_states_after": states, "evicts": True}
    assert KINDS["zone_disruption"](asked) == found


@pytest.mark.parametrize(("heartbeat_after", "changed"), [(None, True), (3600, False)])
def test_late_heartbeat_prevents_unknown_status(heartbeat_after, changed):
    asked = {
        "kind": "node_status",
        "grace_s": 40,
        "startup_grace_s": 60,
        "created": -3600,
        "then_advance_s": 3600,
        "heartbeat_after": heartbeat_after,
    }
    assert check_case({"id": "x-1", "input": asked, "expect": {"changed": changed}}).passed


def test_simultaneous_events_are_applied_in_order():
    seen = {"t": 0, "event": "pod", "pod": "p", "node": "n"}
    events = [
        {"t": 0, "event": "node_taints", "node": "n", "no_execute": [1]},
        {**seen, "tolerations": [{"taint": 1, "seconds": 1}]},
        {**seen, "tolerations": [{"taint": 1, "seconds": 100}]},
    ]
    asked = {"kind": "taint_eviction", "events": events, "horizon_s": 2}
    assert KINDS["taint_eviction"](asked) == {"deleted_at": {"p": 1}}


@pytest.mark.parametrize(
    ("given", "expect"),
    [
        (
            {
                "kind": "status",
                "min_available": 1,
                "pods": [{"name": "p", "ready": True}, {"name": "q", "ready": True}],
            },
            {"disruptions_allowed": 1, "current_healthy": 2, "desired_healthy": 1, "expected_pods": 2},
        ),
        (
            {
                "kind": "eviction",
                "pod": {"phase": "Running"},
                "budget": {
                    "disruptions_allowed": 0,
                    "current_healthy": 1,
                    "desired_healthy": 1,
                    "selector": "matching",
                },
            },
            {"outcome": "deleted"},
        ),
        ({"kind": "admission", "object": {"type": "Pod", "containers": []}}, {"admitted": True, "used_after": {}}),
        (
            {
                "kind": "deletion_budget",
                "max_scale_down_parallelism": 10,
                "max_drain_parallelism": 1,
                "drain": [["ng", 0, 2]],
            },
            {"empty": [], "drain": [["ng", 0, 1]]},
        ),
        ({"kind": "limiter", "thresholds": [{"max_nodes": 1}], "operations": ["allow", "deny"]}, {"node_count": 1}),
        (
            {
                "kind": "expander",
                "expander": "price",
                "node_price": {"a": None, "b": 2.0},
                "pod_price": {},
                "options": [{"group": "a", "node_cpu_milli": 4000}, {"group": "b", "node_cpu_milli": 4000}],
            },
            {"best": ["b"]},
        ),
        ({"kind": "lists", "op": "max", "a": {"cpu": "1"}}, {"result": {"cpu": "1"}}),
        (
            {"kind": "external_value", "current_replicas": 3, "target_value_milli": 5, "values_milli": []},
            {"error": "no_metrics_returned"},
        ),
    ],
)
def test_omitted_input_fields_are_unset(given, expect):
    assert check_case({"id": "x-1", "input": given, "expect": expect}).passed


def test_probe_warning_counts_as_success():
    asked = {
        "kind": "probe",
        "probe": "readiness",
        "success_threshold": 1,
        "failure_threshold": 1,
        "steps": [{"probe_returns": "Warning"}, {"probe_returns": "Unknown"}, {"probe_returns": "Warning"}],
    }
    assert KINDS["probe"](asked)["states"] == ["Success", "Failure", "Success"]


def reconcile(*metrics):
    pod = {"name": "p", "ready": "True", "start": -900, "containers": [{"name": "c", "requests": {"cpu": 1000}}]}
    return KINDS["reconcile"](
        fill_defaults(
            {
                "kind": "reconcile",
                "spec_replicas": 1,
                "status_replicas": 1,
                "min": 1,
                "max": 5,
                "metrics": metrics,
                "pods": [pod],
                "cpu_initialization_s": 300,
                "initial_readiness_delay_s": 30,
                "external_values_milli": [9],
                "resource_metrics": [{"pod": "p", "ts": 0, "window": 60, "containers": {"c": {"cpu": 500}}}],
            }
        )
    )


def test_metric_without_a_target_deactivates_scaling():
    for metric in ({"type": "Resource", "resource": "cpu"}, {"type": "External", "target_milli": None}):
        assert reconcile(metric)["conditions"]["ScalingActive"] == ["False", f"FailedGet{metric['type']}Metric"]


def test_cpu_utilization_comes_from_the_utilization_metric():
    cpu = {"type": "Resource", "resource": "cpu"}
    average = {**cpu, "target_type": "AverageValue", "target_milli": 500}
    assert reconcile(average, {**cpu, "target": 50})["cpu_utilization_percent"] == 50


def test_limit_admission_does_not_default_requests_from_limits():
    limits, pod = [{"type": "Container", "min": {"cpu": "1"}}], {"containers": [{"limits": {"cpu": "2"}}]}
    asked = {"kind": "limit_admission", "limits": limits, "pod": pod}
    assert check_case({"id": "x-1", "input": asked, "expect": {"admitted": False}}).passed


def test_null_input_fields_are_unset():
    lists = dict.fromkeys(("pods", "controllers", "disrupted_pods"))
    asked = {"kind": "status", "min_available": 1, "selector": "empty", **lists}
    nothing = {"disruptions_allowed": 0, "current_healthy": 0, "desired_healthy": 1, "expected_pods": 0}
    assert check_case({"id": "x-1", "input": asked, "expect": nothing}).passed


def test_case_category_is_the_file_stem(tmp_path):
    path = tmp_path / "few_cases.jsonl"
    case = {**RESTART, "expect": {"restart": False}}
    path.write_text(f"{json.dumps(case)}\n\n{json.dumps({**case, 'id': 'r-2'})}\n")
    assert [(case.category, case.id) for case in SUITE.cases([path])] == [
        ("few_cases", "r-1"),
        ("few_cases", "r-2"),
    ]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("{", r"bad\.jsonl, line 2: not JSON"),
        ("{}", r'bad\.jsonl, line 2: expected an object with an "id"'),
        ('{"id": "x", "input": {}, "expect": {}}', r"bad\.jsonl, line 2: case 'x' has no"),
        ('{"id": "x", "input": {"kind": "restart"}}', r"bad\.jsonl, line 2: case 'x' has no"),
    ],
)
def test_invalid_line_error_names_file_and_line(tmp_path, line, message):
    path = tmp_path / "bad.jsonl"
    path.write_text(f"{json.dumps({**RESTART, 'expect': {}})}\n{line}\n")
    with pytest.raises(InputError, match=message):
        list(SUITE.cases([path]))


def test_missing_file_is_reported(tmp_path):
    with pytest.raises(InputError, match=r"cannot read cases from .*none\.jsonl"):
        list(SUITE.cases([tmp_path / "none.jsonl"]))


def test_suite_has_70_case_kinds():
    assert len(KINDS) == 70

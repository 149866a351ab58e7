"""The Raft core against cases recorded from a reference implementation, and tests of the suite itself."""

import copy
import json
import random

import pytest

from k8slab.conformance import runner
from k8slab.conformance.raft.codec import (
    decode_message,
    decode_state,
    encode_message,
    encode_progress,
    encode_state,
    name,
    override_state,
)
from k8slab.conformance.raft.member import deliver
from k8slab.conformance.raft.suite import RaftSuite
from k8slab.conformance.runner import Case, conform, suite
from k8slab.domain.raft import Raft
from k8slab.errors import InputError
from tests.support.paths import SHARED

RECORDED = SHARED / "conformance" / "raft"
recorded = pytest.mark.skipif(not RECORDED.is_dir(), reason="the recorded cases are not part of the project")
CATEGORIES = (
    "confchange", "log", "network", "node", "paper", "progress", "quorum", "schedule", "script", "statistical",
    "transition",
)  # fmt: skip


SUITE = RaftSuite()


def check_case(given):
    """Return the outcome of a case given as a dict."""
    return SUITE.run_case(Case(given["id"].split("/")[0], given["id"], given))


def recorded_cases(category):
    return list(SUITE.cases([RECORDED / f"{category}.json"]))


@pytest.mark.long
@recorded
@pytest.mark.parametrize(
    "category",
    [
        pytest.param(name, marks=[pytest.mark.release] if name in ("schedule", "statistical") else [])
        for name in CATEGORIES
    ],
)
def test_recorded_cases_pass(category):
    found = conform("raft", [RECORDED / f"{category}.json"], progress=False)
    assert found.ok, "\n".join(f"{case}: {difference}" for case, difference in found.differences(5))
    assert list(found.categories()) == [category]


@pytest.mark.long
@recorded
def test_actual_output_is_a_valid_expectation():
    for case in recorded_cases("transition"):
        outcome = SUITE.run_case(case)
        parts = {key: value for key, value in case.given.items() if key not in ("after", "out", "out_persist", "error")}
        assert check_case({**parts, **outcome.actual}).passed, case.id


@pytest.mark.mostly_long
@recorded
@pytest.mark.parametrize(
    ("category", "spoil"),
    [
        ("quorum", lambda case: case.update(expect="no such thing")),
        ("confchange", lambda case: case.update(expect=None)),
        ("log", lambda case: case.update(expect=-1)),
        ("paper", lambda case: case["expect"].update(dict.fromkeys(case["expect"], "no such thing"))),
        ("transition", lambda case: case["after"].update(term=77)),
        ("node", lambda case: case["steps"][-1].update(expect={"term": 77})),
        ("network", lambda case: case["steps"][-1].update(expect={"1": {"term": 77}})),
        ("script", lambda case: case["steps"][0]["expect"]["nodes"]["1"].update(term=77)),
        ("schedule", lambda case: case["steps"][-1].update(leader=77)),
    ],
)
def test_wrong_expectation_fails(category, spoil):
    case = next(case for case in recorded_cases(category) if category != "confchange" or "steps" not in case.given)
    wrong = copy.deepcopy(dict(case.given))
    spoil(wrong)
    outcome = check_case(wrong)
    assert not outcome.passed, case.id
    assert outcome.differences, case.id


@recorded
def test_existing_read_state_is_kept_when_one_is_added():
    read = next(case for case in recorded_cases("transition") if "read_states" in case.given["after"])
    case = copy.deepcopy(dict(read.given))
    case["before"]["read_states"] = [[1, "old"]]
    case["after"]["read_states"].insert(0, [1, "old"])
    assert check_case(case).passed


# Statistical cases that the public recordings lack: the probability that the first two of five election timeouts
# coincide (23 %: 1 - sum of (j/10)^4 / 2), a bound given as text, variable delays, and a range for a tail quantile.
CONFLICT = {"role": "candidate", "election_tick": 10, "voters": 5, "rounds": 5000}
WIDE_AREA_SETUP = {
    "failed": 1,
    "one_way_ms": [30, 40],
    "election_timeout_ms": [300, 600],
    "logs": "identical",
    "trials": 2500,
}


def test_rule_is_checked_by_its_request_and_no_reply_grants_no_vote():
    given = {"voters": [1, 2], "term": 3, "log": []}
    old = {"type": "vote", "from": 2, "term": 2, "last_log_term": 1, "last_log_index": 1}
    case = {"id": "paper/Any/00", "rule": "whatever_it_is_called", "given": given, "request": old}
    assert check_case({**case, "expect": {"granted": False, "term": 3}}).passed
    assert not check_case({**case, "expect": {"granted": True, "term": 3}}).passed


DUPLICATE_VOTER = {"voters": [1, 1, 2], "outgoing": [], "learners": [], "learners_next": [], "auto_leave": False}


@pytest.mark.parametrize(
    "case",
    [
        {"id": "quorum/twice", "op": "committed", "voters": [1, 1, 2], "outgoing": [], "acked": {"1": 5}, "expect": 0},
        {
            "id": "quorum/vote",
            "op": "vote",
            "voters": [1, 1, 2],
            "outgoing": [],
            "votes": {"1": True},
            "expect": "pending",
        },
        {
            "id": "confchange/more",
            "op": "equivalent",
            "a": DUPLICATE_VOTER,
            "b": {**DUPLICATE_VOTER, "voters": [1, 2]},
            "expect": False,
        },
        {
            "id": "confchange/same",
            "op": "equivalent",
            "a": DUPLICATE_VOTER,
            "b": {**DUPLICATE_VOTER, "voters": [1, 2, 1]},
            "expect": True,
        },
    ],
    ids=lambda case: case["id"],
)
def test_duplicate_voter_votes_once_but_changes_the_configuration(case):
    assert check_case(case).passed


def test_read_without_context_is_forwarded_and_never_answered():
    raft = Raft(name(1), [name(1), name(2)])
    raft.become_follower(1, name(2))
    deliver(raft, {"type": "read_index"})
    assert list(map(encode_message, raft.messages)) == [{"type": "read_index", "from": 1, "to": 2}]
    answer = {"type": "read_index_resp", "from": 2, "to": 1, "term": 1, "index": 3}
    for entries in ([], [[0, 0, "x"], [0, 0, "y"]], [[0, 0, "z"]]):
        deliver(raft, {**answer, "entries": entries})
    assert [(read.index, read.context) for read in raft.read_states] == [(3, "z")]


@pytest.mark.parametrize("context", ["text", {"hex": "01ff"}, {"hex": "0100000000000000"}])
def test_heartbeat_context_round_trips(context):
    heartbeat = decode_message({"type": "heartbeat", "from": 1, "to": 2, "term": 1, "context": context})
    assert encode_message(heartbeat)["context"] == context


def test_progress_override_keeps_inflights_and_sent_commit():
    raft = Raft(name(1), [name(1), name(2)])
    progress = raft.tracker.progress[name(2)]
    progress.become_replicate()
    progress.record_append(2, 10)
    progress.record_commit(1)
    override_state(raft, {"progress": {"2": {**encode_progress(progress), "recent_active": True}}})
    progress = raft.tracker.progress[name(2)]
    assert (progress.recent_active, progress.sent_commit, progress.inflights.bytes) == (True, 1, 10)


def test_log_can_be_compacted_before_apply_is_acknowledged():
    node, nodes = {"node": 1}, {"nodes": [1]}
    work = [{"op": op, **nodes} for op in ("process_ready", "process_append_thread", "process_apply_thread")]
    hear = {"op": "deliver", "to": [1], "drop_to": []}
    steps = [
        {"op": "add_nodes", "count": 1, "voters": [1], "boot_index": 2, "async_storage": True},
        {"op": "campaign", **node},
        *[*work[:2], hear] * 2,
        work[0],
        work[2],
        {"op": "compact", **node, "index": 3},
    ]
    strict = {"progress": {}, "in_flight": [], "has_ready": []}
    given = [{**step, "expect": {"nodes": {}, "quiet": False}, "strict": strict} for step in steps]
    outcome = check_case({"id": "script/cut-early", "steps": given})
    assert outcome.passed
    seen = outcome.actual[-1]["expect"]["nodes"]["1"]
    assert (seen["log_base"], seen["disk"]["first_index"]) == ([3, 1], 4)


@pytest.mark.long
@pytest.mark.parametrize(
    ("case", "passes"),
    [
        ({"id": "statistical/nonconflict/a", **CONFLICT, "expect": "P(conflict) <= 0.3"}, True),
        ({"id": "statistical/nonconflict/b", **CONFLICT, "expect": 0.3}, True),
        ({"id": "statistical/nonconflict/c", **CONFLICT, "expect": 0.233, "tolerance": 0.02}, True),
        ({"id": "statistical/nonconflict/d", **CONFLICT, "expect": "at most 20% of the rounds"}, False),
        ({"id": "statistical/nonconflict/e", **CONFLICT, "role": "follower", "expect": "at least 0.2"}, True),
        (
            {
                "id": "statistical/split/u",
                "setup": {"cluster": 5, "failed": 1, "one_way": [0.1, 0.2]},
                "expect": 0.16,
                "tolerance_abs": 0.02,
            },
            True,
        ),
        (
            {
                "id": "statistical/variable/u",
                "setup": {"cluster": 5, "failed": 2, "one_way": "U(0.1, 0.2)"},
                "expect": 0.395,
                "tolerance_abs": 0.02,
            },
            True,
        ),
        (
            {
                "id": "statistical/split/v",
                "setup": {"cluster": 5, "failed": 1, "one_way": {"uniform": [0.1, 0.2]}},
                "expect": 0.25,
                "tolerance_abs": 0.02,
            },
            False,
        ),
        (
            {
                "id": "statistical/paper/x",
                "setup": WIDE_AREA_SETUP,
                "expect": {"mean": 468.6},
                "range_p999": [None, 1500],
            },
            True,
        ),
        (
            {
                "id": "statistical/paper/y",
                "setup": WIDE_AREA_SETUP,
                "expect": {"mean": 468.6},
                "range_p999": [1500, None],
            },
            False,
        ),
        (
            {"id": "statistical/paper/z", "setup": WIDE_AREA_SETUP, "expect": {"mean": 600.0}, "tolerance_mean": 0.05},
            False,
        ),
    ],
    ids=lambda value: value["id"] if isinstance(value, dict) else "",
)
def test_statistical_cases_pass_or_fail_as_expected(case, passes):
    outcome = check_case(case)
    assert (outcome.passed, bool(outcome.differences)) == (passes, not passes)


def test_unknown_statistical_kind_error_lists_the_known_kinds():
    with pytest.raises(InputError, match="no check for 'weather'; known: past_timeout, randomized"):
        check_case({"id": "statistical/weather/1", "expect": 1})


def test_case_category_is_the_id_prefix(tmp_path):
    file = tmp_path / "some.json"
    given = {"id": "quorum/x/1", "op": "vote", "voters": [1, 2, 3], "outgoing": None, "votes": {}, "expect": "pending"}
    file.write_text(json.dumps([given]))
    (case,) = suite("raft").cases([file])
    assert (case.category, case.id) == ("quorum", "quorum/x/1")
    outcome = SUITE.run_case(case)
    assert (outcome.passed, outcome.actual) == (True, "pending")
    assert outcome.compared == outcome.equal == {("everything: functions and rules", "cases"): 1}


def test_unknown_category_is_rejected(tmp_path):
    file = tmp_path / "some.json"
    file.write_text(json.dumps([{"id": "poker/1"}]))
    with pytest.raises(
        InputError, match=r"some\.json, item 0: id is 'poker/1'; expected CATEGORY/NAME with one of quorum"
    ):
        conform("raft", [file], progress=False)


def test_malformed_case_fails_alone(tmp_path):
    file = tmp_path / "some.json"
    good = {"id": "quorum/x/1", "op": "vote", "voters": [1, 2, 3], "outgoing": None, "votes": {}, "expect": "pending"}
    file.write_text(json.dumps([{"id": "schedule/timed/1", "tier": "timed"}, good]))
    found = conform("raft", [file], progress=False)
    assert found.lines() == ["schedule: 0/1", "quorum: 1/1", "1 passed, 1 failed"]
    ((case, difference),) = found.differences()
    assert (case, difference.got[:18]) == ("schedule/timed/1", "KeyError: 'config'")


def perturbed(case, rng, steps):
    """Return a recorded schedule with random options, extra members, and steps from other schedules."""
    case = copy.deepcopy(case)
    case["config"]["pre_vote"], case["config"]["check_quorum"] = (rng.random() < 0.5 for _ in range(2))
    case["nodes"] += rng.randrange(3)
    for _ in range(rng.randrange(8)):
        step = {**copy.deepcopy(rng.choice(steps)), "expect": {}}
        if step.get("node", 1) <= case["nodes"]:
            case["steps"].insert(rng.randrange(len(case["steps"]) + 1), step)
    return case


@recorded
@pytest.mark.long
def test_perturbed_schedules_run_to_completion():
    """Parameters beyond the recorded ones must not make the core or the suite raise."""
    rng, cases = random.Random(0), [copy.deepcopy(dict(case.given)) for case in recorded_cases("schedule")]
    # Which entries can be compacted depends on the rest of the schedule.
    for case in cases:
        case["steps"] = [step for step in case["steps"] if step["op"] != "compact"]
    steps = [step for case in cases for step in case["steps"]]
    for _ in range(300):
        case = perturbed(rng.choice(cases), rng, steps)
        played = check_case(case)
        assert isinstance(played.actual, list)
        assert len(played.actual) == len(case["steps"])


def test_restored_leader_sends_no_append_after_snapshot_is_acknowledged():
    follower = {"match": 0, "next": 8, "state": "snapshot", "pending_snapshot": 7}
    state = encode_state(Raft(name(1), [name(1), name(2)])) | {
        "role": "leader",
        "lead": 1,
        "term": 2,
        "log_base": [7, 2],
        "commit": 7,
        "applied": 7,
        "stable": 7,
        "progress": {"1": {"match": 7, "next": 8, "state": "replicate"}, "2": follower},
    }
    raft = decode_state(state, {"election_tick": 10, "heartbeat_tick": 1})
    deliver(raft, {"type": "append_resp", "from": 2, "to": 1, "term": 2, "index": 7})
    assert raft.tracker.progress[name(2)].state == "replicate"
    assert raft.messages == []


@pytest.mark.parametrize(("suite", "pattern", "cases"), [("raft", "*.json", 3), ("controllers", "*.jsonl", 6)])
def test_regression_cases_match_their_recordings(suite, pattern, cases):
    files = sorted((SHARED / "conformance" / "differences").glob(pattern))
    if not files:
        pytest.skip("the recorded cases are absent")
    result = runner.conform(runner.suite(suite), files)
    assert (result.passed, result.failed) == (cases, 0)

"""The verdict, sentences, figures and tables that an answer derives from its rows."""

import pickle
from dataclasses import replace

import pandas as pd
import pytest

from k8slab.domain.notices import Notice
from k8slab.operations.what_if.answers import ChangeAnswer, RemovalAnswer, ReplicasAnswer
from k8slab.operations.what_if.applying.descheduling import LaterCycles
from k8slab.operations.what_if.applying.kueue import Decision, decisions_table
from k8slab.operations.what_if.autoscaling import Autoscaling, NodeRow
from k8slab.operations.what_if.findings.table import Finding
from k8slab.operations.what_if.losses import loss_answer
from k8slab.operations.what_if.outcomes import Outcome, outcome_table
from k8slab.operations.what_if.reasons import Cause, Reason, released_reason
from k8slab.operations.what_if.rollouts import RolloutRow, as_table
from k8slab.operations.what_if.tables import WorkloadRow

# One notice for each effect on a verdict.
UNKNOWN = Notice("unknown-kind", "Unknown.")
REFUSED = Notice("refused-manifest", "Refused.")
CAVEAT = Notice("stale-dump", "Caveat.")
ASSUMED = Notice("injected", "Assumed.")
ROUTINE = Notice("cron-job", "Routine.")
NOTE = Notice("unchanged-object", "Note.")

MOVED = Outcome("web-0", "web", "moved", "a", "b", reason=Reason.of(Cause.NODE_DRAINED))
PENDING = Outcome("db-0", "db", "pending", "a", reason=Reason("no room", (Cause.PENDING,)))
BLOCKED = Outcome("db-0", "db", "blocked", "a")
INTERRUPTED = WorkloadRow("web", 1, 1, ready_before=1, ready_after=1, outage=True)
STUCK = RolloutRow("api", "stuck", True, 2, 0, 2, reason="no room")
COMPLETE = RolloutRow("cart", "complete", True, 0, 0, 3)
OTHER_OS = {Finding("web", "other os", 1, "b", "Windows"): Reason("Windows")}
OTHER_ARCHITECTURE = {Finding("web", "other architecture", 1, "b", "arm64"): Reason("arm64")}
NO_FAILURE = "The change leaves no pod Pending."
NOT_CONFIRMED = "The change is not confirmed as safe."


def change(*outcomes, workloads=(), rollouts=(), **fields):
    answer = ChangeAnswer(
        question="What if?",
        inputs={"seed": 3},
        notices=(),
        pods=outcome_table(list(outcomes)),
        workloads=pd.DataFrame(workloads, columns=WorkloadRow._fields),
        nodes=pd.DataFrame({"node": ["a", "b"]}),
        settled_s=0.0,
        rollouts=as_table(rollouts),
        pod_outcomes=outcomes,
    )
    return replace(answer, **fields)


def replicas(count, **fields):
    nodes = pd.DataFrame({"node": ["a"], "new_pods": [count]})
    return replace(ReplicasAnswer("How many?", {}, (), "web", 4, count, "no room.", nodes), **fields)


def removal(*removable, **fields):
    nodes = pd.DataFrame({"node": list("abc"), "removable": [name in removable for name in "abc"]})
    return replace(RemovalAnswer("Which?", {}, (), nodes, pd.DataFrame()), **fields)


def test_safe_change_has_only_the_basic_sentences_figures_and_tables():
    answer = change(MOVED)
    assert answer.text == f"{NO_FAILURE} 1 pod moves."
    assert answer.headline == f"Safe. {answer.text}"
    assert (answer.ok, answer._answer_notes, answer.commands) == (True, [], [])
    assert {name: value for name, value in answer.summary.items() if value != 0} == {"moved": 1}
    assert len(answer.summary) == 10  # Nine outcomes and settled_s.
    assert list(answer.tables) == ["pods", "workloads", "rollouts", "nodes", "findings"]
    assert answer.to_frame()["pod"].tolist() == ["web-0"]


def test_outcomes_are_counted_with_the_failures_first():
    answer = change(MOVED, MOVED._replace(pod="web-1"), PENDING, Outcome("cart-0", "cart", "blocked"))
    assert answer.text == "1 pod stays Pending. 1 pod blocks the drain. 2 pods move."
    assert answer.headline == f"Unsafe. {answer.text}"
    assert answer.moved["pod"].tolist() == ["web-0", "web-1"]
    assert answer.pending["pod"].tolist() == ["db-0"]
    assert answer.failed["pod"].tolist() == ["db-0", "cart-0"]


def test_one_failing_finding_among_harmless_ones_makes_a_change_unsafe():
    answer = change(PENDING, workloads=[INTERRUPTED], unevaluated=(UNKNOWN,))
    assert answer.headline == "Unsafe. 1 pod stays Pending. There is an outage of web."
    assert replace(answer, unevaluated=()).headline == answer.headline
    assert answer.findings[["finding", "fails"]].to_numpy().tolist() == [["pending", True], ["outage", False]]


def test_accepted_failure_is_safe_but_still_named():
    assert change(PENDING, fail_on=("outage",)).headline == "Safe. 1 pod stays Pending."


def test_part_that_is_not_evaluated_is_not_confirmed_and_a_refused_one_is_unsafe():
    unknown = change(unevaluated=(UNKNOWN,))
    assert unknown.headline == f"Not evaluated. {NOT_CONFIRMED}"
    assert unknown.text == f"{NOT_CONFIRMED} Unknown."
    refused = change(unevaluated=(UNKNOWN, REFUSED))
    assert refused.headline.startswith("Unsafe. The cluster refuses")
    assert (unknown.ok, refused.ok) == (False, False)


def test_only_a_change_that_is_not_evaluated_says_how_it_can_pass():
    answer = change(unevaluated=(UNKNOWN,), scope="Checked: all.")
    assert answer._answer_notes == ["No value of --accept lets it pass."]
    (note,) = replace(answer, accept_to_pass=("Cache/a", "Cache/b"))._answer_notes
    assert note.endswith("--accept Cache/a,Cache/b.")
    assert replace(answer, scope="")._answer_notes == []
    assert replace(answer, unevaluated=())._answer_notes == []


def test_caveats_leave_out_routine_unevaluated_and_unrelated_notices():
    shortened = replace(ASSUMED, message="Assumed for web.")
    answer = change(notices=(UNKNOWN, CAVEAT, ASSUMED, ROUTINE, NOTE), unevaluated=(UNKNOWN,))
    assert answer.caveats() == [CAVEAT.message, ASSUMED.message]
    assert answer.text.startswith("Caveat. The change")
    assert answer._answer_notes == ["Note."]
    assert replace(answer, unrelated={CAVEAT: None, ASSUMED: shortened}).caveats() == [shortened.message]


def test_json_has_the_optional_keys_only_if_they_have_a_value():
    found = change(MOVED, notices=(CAVEAT, ROUTINE), unevaluated=(UNKNOWN,), accepted=("Cache a",)).to_dict()
    assert (found["version"], found["ok"], found["verdict"]) == (1, False, "not evaluated")
    assert (found["notices"], found["caveats"]) == (["Caveat.", "Routine."], ["Caveat."])
    assert (found["accepted"], found["unevaluated"]) == (["Cache a"], ["Unknown."])
    assert found["pods"][0]["reason"] == "node drained"
    assert found.keys().isdisjoint({"scope", "accept_to_pass"})


def test_outage_alone_is_safe_and_named_once():
    answer = change(workloads=[INTERRUPTED])
    assert answer.headline == f"Safe, except for an outage of web. {NO_FAILURE}"
    assert answer.text.endswith("with no ready pod of web.")
    assert (answer.outages, answer.summary["outages"]) == (["web"], 1)


def test_workload_is_down_only_if_it_ran_before_and_has_no_pod_left():
    down = WorkloadRow("db", 1, 0, ready_before=1, outage=True)
    answer = change(workloads=[down, WorkloadRow("idle", 0, 0), WorkloadRow("shrunk", 2, 1), INTERRUPTED])
    assert "No pod of db runs afterward." in answer.text
    assert answer.text.endswith("no ready pod of web.")


@pytest.mark.parametrize(("names", "listed"), [("abcde", "a, b, c, d and e"), ("abcdef", "6 workloads")])
def test_up_to_five_workloads_are_named(names, listed):
    answer = change(workloads=[INTERRUPTED._replace(workload=name) for name in names])
    assert f"outage of {listed}." in answer.headline


def test_stuck_rollout_comes_before_the_pods_and_a_complete_one_after_them():
    stuck = change(MOVED, rollouts=[STUCK, STUCK._replace(workload="old", is_new=False), COMPLETE])
    assert stuck.stuck["workload"].tolist() == ["api"]
    assert stuck.summary["stuck_rollouts"] == 1
    assert stuck.headline == "Unsafe. 1 rollout is stuck. 1 pod moves."
    assert stuck.text.startswith("The rollout of api is stuck")
    assert [note.split()[3] for note in stuck._answer_notes] == ["old", "cart"]
    assert "1 pod moves. The rollout of cart" in change(MOVED, rollouts=[COMPLETE]).text
    assert "2 rollouts are stuck" in change(rollouts=[STUCK, STUCK._replace(workload="db")]).headline


def test_rollout_whose_pods_never_become_ready_is_not_called_complete():
    never_ready = {Finding("cart", "never ready", 1, "", "no such port"): Reason("no such port")}
    answer = change(rollouts=[COMPLETE, COMPLETE._replace(workload="web")], other_findings=never_ready)
    assert [note.split()[3] for note in answer._answer_notes] == ["web"]


@pytest.mark.parametrize(
    ("later", "ending"),
    [(None, "node a."), ("", "node a."), ("bbcdef", "at b, c, d, e and f."), ("bcdefg", "at 6 later nodes.")],
)
def test_stopped_drain_names_up_to_five_later_nodes(later, ending):
    blockers = None if later is None else outcome_table([BLOCKED._replace(from_node=name) for name in later])
    answer = change(BLOCKED, stopped_at="a", later_blockers=blockers)
    assert answer.text.startswith("The drain stops at node a.")
    assert answer.text.endswith(f"{ending} 1 pod blocks the drain.")
    assert answer.headline == f"Unsafe. {answer.text}"
    assert answer.summary["stopped_at"] == "a"
    shown = answer.tables.get("later_blockers")
    assert shown is None if blockers is None else shown.equals(blockers)


def test_time_is_stated_only_if_a_pod_moves():
    answer = change(MOVED, settled_s=90.0)
    assert answer.text.endswith("scheduled within 1m 30s.")
    assert answer._answer_notes[0].endswith("within 1m 30s.")
    assert change(PENDING, settled_s=90.0)._answer_notes == []


def test_side_effects_name_each_workload_of_the_moved_pods_once():
    loses_data = MOVED._replace(reason=Reason.of(Cause.NODE_DRAINED, Cause.LOSES_LOCAL_DATA))
    preempted = PENDING._replace(reason=PENDING.reason.after(Cause.PREEMPTED))
    answer = change(MOVED, preempted, loses_data, loses_data, loses_data._replace(pod="bare", workload=""))
    assert answer._answer_notes == ["Local data is lost: 3 pods of web and bare."]
    assert preempted.reason[:2] == ("preempted; no room", (Cause.PREEMPTED, Cause.PENDING))


def test_reason_of_an_earlier_release_is_read_from_its_text():
    lacking = released_reason('preempted; persistentvolumeclaim "data" not found')
    assert (lacking.causes, [kind.name for kind in lacking.rejections]) == ((Cause.PREEMPTED,), ["MISSING_VOLUME"])
    assert released_reason("no room") == Reason("no room")


def test_autoscaler_adds_its_figures_table_and_sentence():
    autoscaling = Autoscaling("Karpenter", pd.DataFrame(columns=NodeRow._fields), 2.0, 2.0, 2.0, ())
    answer = change(autoscaling=autoscaling)
    assert answer._answer_notes == ["Karpenter launches and removes no node."]
    assert answer.text == f"{NO_FAILURE} {answer._answer_notes[0]}"
    assert answer.tables["autoscaling"] is autoscaling.nodes
    figures = answer.summary
    assert (figures["moved"], figures["cost_per_hour_after"], figures["autoscaled_s"]) == (0, 2, 0)


def test_descheduler_fails_only_if_it_keeps_evicting():
    evictions = pd.DataFrame({"pod": ["web-0", "web-1"], "strategy": "RemoveDuplicates", "returns": False})
    answer = change(evictions=evictions, later_cycles=LaterCycles(10, 18, ("web",)))
    assert answer.headline == "Unsafe. The descheduler does not stop evicting."
    assert (answer.summary["descheduled"], answer.summary["evicted_without_end"]) == (2, 1)
    assert next(iter(answer.tables)) == "evictions"
    assert "evicts 2 pods" in answer._answer_notes[0]
    assert answer.text == " ".join(answer._answer_notes)
    assert replace(answer, later_cycles=LaterCycles()).headline == f"Safe. {NO_FAILURE}"


def test_refusal_of_kueue_is_in_the_headline_and_an_admission_in_the_notes():
    decisions = [Decision("small", "team", "admitted"), Decision("large", "team", "not admitted", reason="No quota.")]
    answer = change(admissions=decisions_table(decisions))
    assert answer.headline == "Unsafe. Kueue does not admit large."
    assert answer._answer_notes == ["Kueue admits small to ClusterQueue team."]
    assert next(iter(answer.tables)) == "admissions"


def test_other_findings_have_a_sentence_for_each_kind():
    answer = change(other_findings=OTHER_ARCHITECTURE | OTHER_OS)
    assert answer.text.startswith("Pods of web land on another operating system.")
    assert answer.text.endswith("system. Pods of web land on another architecture.")
    assert answer.headline == f"Unsafe. {answer.text}"


def test_remedies_are_searched_only_for_findings_and_survive_pickling():
    searches = []

    def find_remedies(findings):
        searches.append([item.workload for item in findings])
        return [item._replace(remedy="1 more node") for item in findings]

    assert change(MOVED, find_remedies=find_remedies).findings.empty
    loaded = pickle.loads(pickle.dumps(change(PENDING, find_remedies=find_remedies)))
    assert loaded.findings["remedy"].tolist() == ["1 more node"]
    assert (loaded.verdict, searches) == ("unsafe", [["db"]])


def test_replicas_answer_states_the_count_and_the_limit():
    answer = replicas(1)
    assert answer.text.startswith("1 more replica of web fits ")
    assert answer.text.endswith("current 4. The next one fails: no room.")
    assert (answer.headline, list(answer.tables)) == (answer.text, ["nodes"])
    assert answer.summary == {"workload": "web", "replicas": 4, "more_replicas": 1, "limit": "no room."}
    assert replicas(2).text.startswith("2 more replicas of web fit ")


def test_replicas_answer_fails_only_for_a_selected_finding():
    answer = replicas(2, other_findings=OTHER_ARCHITECTURE | OTHER_OS)
    assert answer.headline.startswith("Unsafe. Apart from")
    assert answer.tables["findings"]["fails"].tolist() == [False, True]
    assert replicas(2, other_findings=OTHER_ARCHITECTURE).ok


def test_removal_answer_warns_only_about_several_nodes_or_unevaluated_pods():
    one = removal("b")
    assert one.text == one.headline == "1 of 3 nodes can be removed."
    assert (one.removable, one.summary) == (["b"], {"removable": 1, "not_removable": 2})
    assert "considered separately" in removal("a", "b").text
    unknown = removal("b", notices=(CAVEAT, ROUTINE), unevaluated=(UNKNOWN,))
    assert "removed. Caveat. Removing a node" in unknown.text
    assert unknown.text.endswith("not confirmed as safe. Unknown.")


def losses(**answers):
    return loss_answer("Can any one node be lost?", "node", answers.items())


def test_losses_are_listed_with_the_unsafe_ones_and_the_failing_findings_first():
    answer = losses(
        a=change(MOVED, workloads=[INTERRUPTED], notices=(CAVEAT,)),
        b=change(unevaluated=(UNKNOWN,), notices=(CAVEAT, ROUTINE)),
        c=change(PENDING, Outcome("cart-0", "cart", "terminating")),
        d=change(),
    )
    assert answer.losses.to_numpy().tolist() == [
        ["c", "unsafe", 2, 0, 0],
        ["b", "not evaluated", 0, 0, 0],
        ["a", "safe", 0, 1, 1],
        ["d", "safe", 0, 0, 0],
    ]
    assert answer.findings.iloc[:, 0].to_dict() == {0: "c", 1: "c", 2: "a"}
    assert (answer.verdict, answer.unsafe) == ("unsafe", ["c"])
    assert answer.summary == {"unsafe": 1, "not_evaluated": 1, "safe": 2}
    assert (answer.notices, answer.unevaluated) == ((CAVEAT, ROUTINE), (UNKNOWN,))
    assert "1 more is not confirmed." in answer.headline
    assert answer.headline.endswith("1 of the 4 nodes causes an outage.")
    assert answer._answer_notes[0].startswith("For remedies")


def test_safe_losses_mention_only_their_outages():
    answer = losses(a=change(), b=change())
    assert (answer.ok, answer.text, answer._answer_notes) == (True, "Safe. Any one of 2 nodes can be lost.", [])
    assert answer.summary == {"unsafe": 0, "not_evaluated": 0, "safe": 2}
    assert losses(a=change(workloads=[INTERRUPTED])).headline.endswith("1 of them causes an outage.")


def test_losses_can_be_accepted_only_if_each_of_them_can():
    hopeless = change(unevaluated=(UNKNOWN,))
    first = replace(hopeless, accept_to_pass=("Cache/a",))
    second = replace(hopeless, accept_to_pass=("Cache/b",))
    answer = losses(a=first, b=second, c=change())
    assert answer.headline.startswith("Not evaluated. The loss of 2 of 3 nodes")
    assert answer.accept_to_pass == ("Cache/a", "Cache/b")
    assert losses(a=hopeless, b=first).accept_to_pass == ()

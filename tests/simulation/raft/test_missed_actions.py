"""An action that hits no member is reported."""

import pytest

from k8slab import raft
from k8slab.errors import InputWarning
from k8slab.raft import LEADER

NO_LEADER = "there was no leader at that time"


@pytest.mark.parametrize(
    ("actions", "reason"),
    [
        ([raft.Crash(100 * raft.MS, LEADER)], f"Crash at 100ms hit no member: {NO_LEADER}"),
        ([raft.Crash("900ns", LEADER)], "Crash at 900ns hit no member"),
        ([raft.Isolate("1ms", LEADER)], NO_LEADER),
        ([raft.Partition("1ms", ((LEADER, "n1"),))], f"did not work as written: {NO_LEADER}"),
        ([raft.CutOneWay("1ms", "n1", LEADER)], NO_LEADER),
        ([raft.SlowDisk("1ms", LEADER, 2)], NO_LEADER),
        ([raft.Transfer("1ms", "n1")], NO_LEADER),
        ([raft.ChangeMembers("1ms", (raft.Change("remove", "n1"),))], NO_LEADER),
        ([raft.Crash("1ms", "n1"), raft.Crash("2ms", "n1")], "n1 was down"),
        ([raft.Restart("1ms", "n1")], "n1 was not down"),
        ([raft.Compact("1ms", "n1")], "nothing to compact"),
        ([raft.Heal("1ms")], "no link was cut"),
        ([raft.Partition("1ms", (("n1", "n2", "n3"),))], "all members are in one group"),
        ([raft.CutOneWay("1ms", "n1", "n1")], "the same member"),
        ([raft.SlowDisk("1ms", "n1", 10)], "syncs take no time"),
        ([raft.Transfer("500ms", LEADER)], "was already the leader"),
        ([raft.ChangeMembers("500ms", ())], "the change was invalid"),
        ([raft.Isolate("600ms", "n1")], "all faults are repaired at that time"),
    ],
)
def test_action_that_hits_no_member_warns_and_is_in_the_text(actions, reason):
    with pytest.warns(InputWarning, match=reason) as caught:
        run = raft.RaftLab(3, seed=1).run(*actions, until="600ms")
    assert caught[0].filename == __file__
    assert reason in run.text
    assert [missed.action for missed in run.missed_actions] == actions[-1:]


def test_schedule_reports_unknown_members_and_actions_after_its_end():
    actions = (raft.Crash("1ms", "c"), raft.Crash("1m", "a"))
    with pytest.warns(InputWarning) as caught:
        raft.RaftLab().run_schedule(raft.Schedule(("a", "b"), actions=actions, faults_until="100ms"))
    unknown, late = (str(warning.message) for warning in caught)
    assert "there is no member 'c'" in unknown
    assert "at 1m hit no member: the run ended at" in late


def test_actions_that_hit_are_not_reported():
    actions = [raft.Crash("500ms", LEADER), raft.Isolate("510ms", "n1"), raft.Heal("520ms")]
    run = raft.RaftLab(3, seed=1).run(*actions, until="600ms")
    assert run.missed_actions == ()
    assert run.to_frame().query("event == 'action'")["detail"].tolist() == ["Crash", "Isolate", "Heal"]


@pytest.mark.long
def test_random_schedule_lists_its_misses_without_a_warning():
    runs = [raft.RaftLab().run_schedule(raft.random_schedule(seed)) for seed in range(4)]
    assert any("hit no member" in run.text for run in runs)

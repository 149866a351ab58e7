"""The PreVote and CheckQuorum ablation, against the object-based Raft core and known properties."""

import math

import numpy as np
import pytest

from k8slab.domain.raft import RaftConfig
from k8slab.errors import InputError, UnknownName
from k8slab.experiments.raft.ablation import CONDITIONS, DEFAULT_SETUP, LEVELS, SWITCHES, ablate_elections
from k8slab.simulation.raft.elections import ElectionSetup, run_elections
from k8slab.simulation.raft.faults import MS, SECOND, ClockModel, NetworkModel, Schedule
from k8slab.simulation.raft.rng import RandomStream
from k8slab.simulation.raft.world import SimulatedCluster
from tests.support.simulation.distributions import ks_p_value

SECONDS = 20


class _HeterogeneousCluster(SimulatedCluster):
    """A simulated cluster with a loss rate per link and a rate per clock.

    Most ticks only advance a counter. A member therefore gets its ticks when a message arrives or a timer expires.
    """

    def __init__(self, schedule, config, loss, rates):
        self.loss, self.link_random = loss.tolist(), RandomStream(schedule.seed, "links")
        self.rates = dict(zip(schedule.members, rates, strict=True))
        self.place = {name: number for number, name in enumerate(schedule.members)}
        self.period_ns, self.next_tick_ns, self.alarm_ns = {}, {}, {}
        super().__init__(schedule, config, check_invariants=False)

    def _send(self, member, message):
        if not self.link_random.chance(self.loss[self.place[message.source]][self.place[message.target]]):
            super()._send(member, message)

    def _start_clock(self, member):
        period_ns = self.period_ns[member.name] = round(self.schedule.clocks.tick_ns * self.rates[member.name])
        self.next_tick_ns[member.name] = self.now + self._streams["clocks"].between(0, period_ns)
        self._set_alarm(member)

    def _set_alarm(self, member):
        raft, name = member.raft, member.name
        ticks = raft.election_timeout - raft.election_elapsed
        if raft.role == "leader":
            ticks = min(
                raft.config.election_ticks - raft.election_elapsed, raft.config.heartbeat_ticks - raft.heartbeat_elapsed
            )
        due_ns = self.next_tick_ns[name] + max(ticks - 1, 0) * self.period_ns[name]
        if due_ns < self.alarm_ns.get(name, math.inf):
            self.alarm_ns[name] = due_ns
            self._schedule_event(due_ns, self._on_alarm, member)

    def _catch_up(self, member):
        ticks = range(self.next_tick_ns[member.name], self.now + 1, self.period_ns[member.name])
        for _ in ticks:
            member.raft.tick()
        self.next_tick_ns[member.name] += len(ticks) * ticks.step

    def _on_alarm(self, member):
        if self.alarm_ns[member.name] == self.now:  # otherwise, an earlier alarm has replaced this one
            del self.alarm_ns[member.name]
            self._catch_up(member)
            self._process_ready(member)

    def _on_sync_done(self, member, incarnation):
        self._catch_up(member)
        super()._on_sync_done(member, incarnation)

    def deliver(self, message, data=None):
        self._catch_up(self.members[message.target])
        super().deliver(message, data)

    def _process_ready(self, member):
        super()._process_ready(member)
        self._set_alarm(member)


def object_leaders(runs, setup):
    """Yield the number of leaders that the object-based core elects in each run, with ticks of 2 ms."""
    config = RaftConfig(election_ticks=75, heartbeat_ticks=25, pre_vote=setup.pre_vote, check_quorum=setup.check_quorum)
    names = tuple(f"n{number}" for number in range(setup.members))
    loss = np.broadcast_to(setup.loss, (setup.members, setup.members))
    rates = setup.clock_rate or (1.0,) * setup.members
    for run in range(runs):
        # Adjacent seeds give the same timeouts shifted by one draw, which would correlate the runs.
        seed = 1000 * run
        schedule = Schedule(names, seed, NetworkModel((1 * MS, 5 * MS)), clocks=ClockModel(tick_ns=2 * MS))
        world = _HeterogeneousCluster(schedule, config, loss, rates)
        world.run_until(SECONDS * SECOND)
        yield sum(change.role == "leader" for change in world.record.roles)


@pytest.mark.long
@pytest.mark.parametrize(
    ("condition", "level", "switches", "runs"),
    [
        ("loss", 0.3, "both", 10),
        *(("loss", 0.3, switches, 20) for switches in SWITCHES if switches != "both"),
        *(("deaf member", level, switches, 20) for level in (0.6, 1.0) for switches in SWITCHES),
        *(("cut link", level, switches, 20) for level in (0.6, 1.0) for switches in SWITCHES),
        *(("clock drift", 0.4, switches, 20) for switches in SWITCHES),
    ],
)
@pytest.mark.ci_cases(1)
def test_leader_counts_match_the_object_core(condition, level, switches, runs):
    """Two-sample Kolmogorov-Smirnov on the number of leaders."""
    pre_vote, check_quorum = SWITCHES[switches]
    parts = {
        **vars(DEFAULT_SETUP),
        **CONDITIONS[condition](5, level),
        "pre_vote": pre_vote,
        "check_quorum": check_quorum,
    }
    slow = list(object_leaders(runs, ElectionSetup(**parts)))
    fast = run_elections(ElectionSetup(**parts), trials=2000, seed=3, until="horizon", horizon=1000 * SECONDS).leaders
    assert ks_p_value(slow, fast) > 0.01, (np.mean(slow), fast.mean())
    if (condition, switches) in (("loss", "neither"), ("loss", "both")):
        # The test has enough power to distinguish the configurations.
        others = ElectionSetup(**{**parts, "pre_vote": not pre_vote, "check_quorum": not check_quorum})
        other = run_elections(others, trials=2000, seed=3, until="horizon", horizon=1000 * SECONDS).leaders
        assert ks_p_value(slow, other) < 0.01


@pytest.mark.long
@pytest.mark.parametrize("condition", CONDITIONS)
def test_first_leader_stays_without_faults(condition):
    ablation = ablate_elections(condition, [0.0], trials=20, minutes=0.2, progress=False)
    for switches in SWITCHES:
        mean, low, high = ablation.value("unserved_percent", switches, 0.0)
        assert low <= mean <= high < 5.0
        if condition != "clock drift":
            assert ablation.value("leaders_per_minute", switches, 0.0)[0] == pytest.approx(5.0, abs=0.01)


def leaders_per_minute(condition, level):
    ablation = ablate_elections(condition, [level], trials=50, minutes=0.3, progress=False)
    return {switches: ablation.value("leaders_per_minute", switches, level)[0] for switches in SWITCHES}


@pytest.mark.long
def test_pre_vote_or_check_quorum_stops_disruption_by_a_deaf_member():
    leaders = leaders_per_minute("deaf member", 1.0)
    assert leaders["neither"] > 20 * max(leaders["pre-vote"], leaders["check-quorum"], leaders["both"])


@pytest.mark.long
def test_member_cut_off_from_the_leader_cannot_replace_it():
    """Raft §5.4.1: members that have the leader's entry do not vote for a log without it."""
    leaders = leaders_per_minute("cut link", 1.0)
    assert leaders["pre-vote"] == leaders["check-quorum"] == leaders["both"] < leaders["neither"]
    # Over a lossy link the member receives the entry too, so PreVote alone does not stop it from taking over.
    leaders = leaders_per_minute("cut link", 0.6)
    assert leaders["pre-vote"] > 2 * leaders["both"]


def test_results_are_determined_by_the_seed():
    one, same, other = (
        ablate_elections("loss", [0.2], trials=5, minutes=0.1, seed=seed, progress=False).frame for seed in (1, 1, 2)
    )
    assert one.equals(same)
    assert not np.array_equal(one["mean"], other["mean"])


@pytest.mark.long
def test_default_loss_levels_range_from_0_to_30_percent():
    assert LEVELS["loss"][0] == 0.0
    assert LEVELS["loss"][-1] == 0.3
    ablation = ablate_elections("loss", trials=2, minutes=0.01, progress=False)
    assert len(ablation.frame) == len(LEVELS["loss"]) * len(SWITCHES) * 3
    assert "<table" in ablation._repr_html_()


@pytest.mark.long
def test_invalid_arguments_are_rejected():
    with pytest.raises(UnknownName, match="did you mean 'clock drift'"):
        ablate_elections("clock drifts", progress=False)
    with pytest.raises(InputError, match="from 0 to 1"):
        ablate_elections("loss", [1.5], progress=False)
    with pytest.raises(InputError, match="at least two trials"):
        ablate_elections("loss", trials=1, progress=False)
    ablation = ablate_elections("loss", [0.1], trials=2, minutes=0.01, progress=False)
    with pytest.raises(InputError, match=r"level=0\.2 was not simulated; known: 0\.1"):
        ablation.value("unserved_percent", "both", 0.2)
    with pytest.raises(UnknownName, match="switches"):
        ablation.value("unserved_percent", "all", 0.1)

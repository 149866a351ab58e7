"""A user's subclass of `Raft` in the lab, the search, the soak test and a sweep."""

import pytest
from typer.testing import CliRunner

import k8slab
from k8slab import raft
from k8slab.cli import app
from k8slab.errors import InputError, InputWarning, PluginError, StateConflict


class Rewritten(raft.Raft):
    def draw_election_timeout(self):
        return self.draw_ticks(self.config.election_ticks, 2 * self.config.election_ticks)

    def grants_vote(self, request):
        is_free = request.term > self.term or self.vote == request.source or not (self.vote or self.leader)
        return is_free and (request.log_term, request.index) >= (self.log.last_term, self.log.last_index)


class VotesForAll(raft.Raft):
    def grants_vote(self, request):
        return True


def prefers(member):
    class Prefers(raft.Raft):
        def draw_election_timeout(self):
            return 10 if self.member_id == member else 50

    return Prefers


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_rewritten_rules_give_the_built_in_run(seed):
    own, plain = (next(raft.RaftLab(protocol=kind).search(range(seed, seed + 1))) for kind in (Rewritten, raft.Raft))
    assert own.record == plain.record
    assert own.metrics == pytest.approx(plain.metrics, nan_ok=True)


@pytest.mark.parametrize("member", ["n1", "n3"])
def test_own_timeout_decides_the_elections_also_after_a_restart(member):
    lab = raft.RaftLab(protocol=prefers(member))
    run = lab.run(raft.Crash("500ms", raft.LEADER, down="50ms"), until="1s")
    assert run.elections()["leader"].tolist() == [member, member]
    assert "drawn by Prefers" in lab._repr_html_()


@pytest.mark.long
def test_unsound_variant_is_found_and_shrunk(undrawn):
    run = next(run for run in raft.RaftLab(protocol=VotesForAll).search(range(30)) if run.violation)
    short = raft.RaftLab().shrink(run)  # The run knows its protocol.
    assert short.violation.rule == run.violation.rule
    assert len(short.schedule.actions) < len(run.schedule.actions) / 2
    soak = raft.soak_raft(1, seed=run.schedule.seed, protocol=VotesForAll, workers=1)
    assert soak.violations[0].shortest == tuple(map(str, short.schedule.actions))
    assert all("the variant VotesForAll" in result._report_html() for result in (short, soak))
    command = ["raft", "soak", "-n", "1", "--seed", str(run.schedule.seed), "--protocol", f"{__file__}:VotesForAll"]
    assert run.violation.rule in CliRunner().invoke(app, command).output


@pytest.mark.long
def test_class_that_cannot_be_imported_runs_on_several_workers():
    def trial(protocol, seed):
        return int(raft.RaftLab(seed=seed, protocol=protocol).run(until="1s").elections()["leader"][0][1])

    result = k8slab.sweep(trial, {"protocol": {name: prefers(name) for name in ("n1", "n2")}}, 2, workers=2)
    assert result.frame.groupby("protocol")["value"].mean().to_dict() == {"n1": 1, "n2": 2}


def test_mistakes_in_a_variant_are_reported():
    with pytest.raises(InputError, match="expected a subclass"):
        raft.RaftLab(protocol=raft.Raft("a"))
    for method, hint in ("election_timeout", "Did you mean draw_election_timeout"), ("on_message", "lists the methods"):
        with pytest.raises(InputError, match=hint):
            raft.RaftLab(protocol=type("Mine", (raft.Raft,), {method: lambda self: 1}))
    with pytest.raises(InputError, match=r"low < high\nIn Mine, at .* seed 4"):
        raft.RaftLab(seed=4, protocol=type("Mine", (raft.Raft,), {"tick": lambda self: self.draw_ticks(3, 3)})).run()


def test_own_message_carries_a_copy_of_its_content_and_its_data():
    received = []

    class Pings(raft.Raft):
        def tick(self):
            if self.member_id == "n1" and self.clock_ns() <= 20e6:
                content = [self.clock_ns()]
                self.send(raft.Message("ping", target="n2", context=content))
                content.clear()
            super().tick()

        def data_to_send(self, message):
            return ["data"] if message.kind == "ping" else None

        def data_received(self, message, data):
            received.append((message.source, self.clock_ns() - message.context[0], data.pop()))

    run = raft.RaftLab(2, protocol=Pings, network=raft.NetworkModel(delay="7ms", duplicate=1)).run(until="100ms")
    assert received == [("n1", 7e6, "data")] * 2
    assert sum(message.kind == "ping" for message in run.record.messages) == 2


@pytest.mark.parametrize(("target", "message"), [("", "with a target"), ("n7", "n7")])
def test_own_message_needs_a_known_target(target, message):
    class Astray(raft.Raft):
        def tick(self):
            self.send(raft.Message("ping", target=target))

    with pytest.raises(InputError, match=message):
        raft.RaftLab(protocol=Astray).run()


def test_clock_drifts_with_the_ticks_and_restarts_at_zero():
    lives = []

    class Timed(raft.Raft):
        def __init__(self, *args, **keywords):
            lives.append([self.clock_ns()])
            super().__init__(*args, **keywords)

        def tick(self):
            lives[-1].append(self.clock_ns())
            assert self.ticks_in(41e6) == 3
            super().tick()

    lab = raft.RaftLab(1, protocol=Timed, clocks=raft.ClockModel(drift=0.3))
    assert lab.run(raft.Crash("100ms", "n1", down="50ms"), until="300ms").violation is None
    assert [(life[0], life[2] - life[1]) for life in lives] == [(0, 20e6)] * 2
    with pytest.raises(k8slab.errors.StateConflict, match="RaftLab"):
        raft.Raft("a").clock_ns()


class ByName(raft.Raft):
    def __new__(cls, member_id, *args, **kwargs):
        return super().__new__(Eager if member_id == "n2" else cls)

    def draw_election_timeout(self):
        return self.ticks_in(500e6)


class Eager(ByName):
    def __init__(self, *args, **kwargs):
        self.wait_ns = 100e6
        super().__init__(*args, **kwargs)

    def draw_election_timeout(self):
        return self.ticks_in(self.wait_ns)


class ChoosesClass(type):
    def __call__(cls, member_id, *args, **kwargs):
        return ByName(member_id, *args, **kwargs)


class ByMetaclass(raft.Raft, metaclass=ChoosesClass):
    def draw_election_timeout(self):
        raise AssertionError("the metaclass creates no member of this class")


@pytest.mark.parametrize("protocol", [ByName, ByMetaclass])
def test_lab_creates_a_member_by_calling_its_class_with_the_clock_ready(protocol):
    roles = raft.RaftLab(3, protocol=protocol).run(until="300ms").roles()
    assert set(roles.loc[roles["role"] == "leader", "member"]) == {"n2"}
    with pytest.raises(StateConflict, match="no clock"):
        ByName("n1", ["n1"])


def test_negative_election_timeout_warns():
    class WrongSign(raft.Raft):
        def draw_election_timeout(self):
            return -3

    with pytest.warns(InputWarning, match=r"WrongSign\.draw_election_timeout returned a negative"):
        raft.RaftLab(3, protocol=WrongSign).run(until="10ms")


@pytest.mark.parametrize(
    ("method", "meant"),
    [("setp", "step"), ("on_tick", "tick"), ("campain", "campaign"), ("_grant_vote", "grants_vote")],
)
def test_misspelled_override_is_refused_beside_a_correct_one(method, meant):
    with pytest.raises(InputError, match=f"never calls Mine.{method}. Did you mean {meant}"):
        raft.RaftLab(protocol=type("Mine", (prefers("n1"),), {method: lambda self, *arguments: None}))


def test_helper_with_a_similar_name_is_no_misspelled_override():
    class Helped(raft.Raft):
        def ticks(self):
            return 10 if self.member_id == "n2" else 50

        def draw_election_timeout(self):
            return self.ticks()

    assert raft.RaftLab(protocol=Helped).run(until="200ms").elections()["leader"].tolist() == ["n2"]


class Watching(raft.Raft):
    def step(self, message):
        super().step(message)


def test_step_without_return_keeps_the_answers_to_requests():
    member = Watching("a", ["a"], config=raft.RaftConfig(pre_vote=False))
    assert (member.propose("x"), member.read(1), member.transfer_leadership("b")) == (False, False, False)
    member.campaign()
    member.advance(member.ready())
    assert member.propose("x") is True


@pytest.mark.long
def test_step_without_return_gives_the_built_in_run():
    own, plain = (next(raft.RaftLab(protocol=kind).search(range(1))) for kind in (Watching, raft.Raft))
    assert own.violation is None
    assert (own.record, own.history) == (plain.record, plain.history)


@pytest.mark.parametrize("method", ["grants_vote", "is_quorum", "draw_election_timeout"])
def test_decision_without_return_names_the_missing_value(method):
    with pytest.raises(PluginError, match=f"Mine.{method} returned None"):
        raft.RaftLab(protocol=type("Mine", (raft.Raft,), {method: lambda self, *arguments: None})).run(until="1s")


@pytest.mark.mostly_long
@pytest.mark.parametrize(("drawn", "configured"), [(5, "400ms"), (20, "100ms")])
def test_drawn_timeouts_give_the_run_of_the_same_configured_ones(drawn, configured):
    class Drawn(raft.Raft):
        def draw_election_timeout(self):
            return self.draw_ticks(drawn, 2 * drawn)

    def roles(**settings):
        actions = raft.Crash("900ms", raft.LEADER), raft.Crash("1700ms", raft.LEADER)
        lab = raft.RaftLab(5, heartbeat="20ms", **settings)
        return lab.run(*actions, until="2500ms").record.roles

    assert roles(election_timeout=configured, protocol=Drawn) == roles(election_timeout=f"{20 * drawn}ms")


@pytest.mark.long
def test_lease_follows_the_short_timeout_that_one_member_assigns():
    class Deputy(raft.Raft):
        def tick(self):
            if self.member_id == "n3" and self.leader not in ("", "n3"):
                self.election_timeout = 8
            super().tick()

        def draw_election_timeout(self):
            return 50 if self.member_id == "n1" else 200

    config = raft.RaftConfig(pre_vote=True)
    lab = raft.RaftLab(3, heartbeat="20ms", election_timeout="1s", config=config, protocol=Deputy)
    roles = lab.run(raft.Crash("1500ms", "n1", down="1s"), until="1900ms").roles()
    assert roles.loc[roles["role"] == "leader", "member"].tolist() == ["n1", "n3"]

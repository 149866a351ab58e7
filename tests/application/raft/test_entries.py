"""No entry of a caller is mistaken for a command, a snapshot or a tag, in any stored or sent form."""

import pytest
from hypothesis import given

from k8slab.application import ConsensusManager
from k8slab.application.raft.entries import MAX_ENTRY_NESTING, Command, from_stored, to_stored
from k8slab.domain.raft.membership import MembershipChange
from k8slab.errors import InputError
from k8slab.infrastructure import RedisConsensus, SqlStorage
from k8slab.infrastructure.raft import codec
from tests.support.orchestrator.durable import Lab
from tests.support.orchestrator.markers import EXHAUSTIVE_ENTRIES, MARKERS, json_entries, unlisted
from tests.support.orchestrator.orchestrators import Trio, entities, pod
from tests.support.raft.raft_logs import take_snapshots, trio_in

DELETE_WEB = {"intent": "delete_pod", "arguments": ("web",), "named": {}, "at_ns": 0, "by": ("a", 1)}
LOOKALIKES = [DELETE_WEB, to_stored(DELETE_WEB), {**DELETE_WEB, "resources": ("gpu",)}]
LABELS = {name: name for name in MARKERS}


def nested(levels):
    entry = 0
    for _ in range(levels):
        entry = {"inner": entry}
    return entry


def assert_ends_with(state, entries):
    listed = [item for item in state.log if item.get("intent") != "save_node"][-len(entries) :]
    assert [unlisted(item, entry) for item, entry in zip(listed, entries, strict=True)] == entries


@pytest.mark.long
@given(json_entries)
def test_entry_of_markers_is_read_back_as_a_callers_entry(entry):
    for original in (entry, {**DELETE_WEB, **entry}, to_stored(entry)):
        copy = from_stored(codec.round_trip(to_stored(original)))
        assert copy == original
        assert not isinstance(copy, Command)


def test_command_is_read_back_as_a_command():
    copy = from_stored(codec.round_trip(to_stored(Command(DELETE_WEB))))
    assert (type(copy), copy) == (Command, DELETE_WEB)


@pytest.mark.long
def test_entries_and_labels_of_markers_survive_messages_restarts_and_snapshots(tmp_path):
    entries = [*EXHAUSTIVE_ENTRIES, *LOOKALIKES, nested(MAX_ENTRY_NESTING)]
    with trio_in(tmp_path, snapshot_every=10_000) as trio:
        assert trio.leader().schedule_pod(pod("web", labels=LABELS))
        assert all(trio.leader().append_log_entry(entry) for entry in entries)
    with trio_in(tmp_path, snapshot_every=10_000) as trio:
        for member in trio.members.values():
            assert_ends_with(member.get_raft_state(), entries)
        assert trio.leader().schedule_pod(pod("later"))
        take_snapshots(trio)
    with trio_in(tmp_path, snapshot_every=10_000) as trio:
        for member in trio.members.values():
            assert {one.pod_id: one.labels for one in entities(member)[0]} == {"web": LABELS, "later": {}}


@pytest.mark.long
@pytest.mark.parametrize(
    "entry", [{"image": "nginx:1.28"}, *LOOKALIKES, "image", ["intent"], 5, None, MembershipChange((), "auto")]
)
def test_no_entry_changes_or_blocks_the_cluster(entry):
    trio = Trio()
    leader = trio.leader()
    assert leader.schedule_pod(pod("web"))
    assert leader.append_log_entry(entry)
    assert leader.consensus.append_log_entry(entry)
    assert leader.schedule_pod(pod("later"))
    trio.run(1)
    for member in trio.members.values():
        assert [one.pod_id for one in entities(member)[0]] == ["web", "later"]
        assert member.get_raft_state().log


def test_apply_callback_receives_the_callers_entries():
    applied = []
    manager = ConsensusManager("a", apply=applied.append)
    manager.start_consensus_protocol()
    assert all(manager.append_log_entry(entry) for entry in LOOKALIKES)
    assert applied == LOOKALIKES


def test_entry_that_is_too_deep_for_a_message_is_rejected_before_it_is_logged():
    leader = Trio().leader()
    before = leader.consensus.log_indices
    with pytest.raises(InputError, match="nested more than 100 levels"):
        leader.append_log_entry(nested(MAX_ENTRY_NESTING + 1))
    assert leader.consensus.log_indices == before
    circular = {}
    circular["itself"] = circular
    assert leader.append_log_entry(circular)


@pytest.mark.servers
def test_redis_keeps_entries_of_markers(redis_url):
    with RedisConsensus(redis_url, "term lease", lease_s=3600) as consensus:
        consensus.conduct_election()
        assert all(consensus.append_log_entry(entry) for entry in EXHAUSTIVE_ENTRIES)
        assert_ends_with(consensus.get_raft_state(), EXHAUSTIVE_ENTRIES)
        assert consensus.get_raft_state().commit_index == len(EXHAUSTIVE_ENTRIES)


@pytest.mark.long
@pytest.mark.parametrize("database", ["sqlite", pytest.param("postgres", marks=pytest.mark.servers)])
def test_database_keeps_names_and_labels_of_markers(database, request, tmp_path):
    url = f"sqlite:///{tmp_path}/lab.db" if database == "sqlite" else request.getfixturevalue("postgres_url")
    with SqlStorage(url) as storage, Lab().open(storage) as orchestrator:
        for name in MARKERS:
            orchestrator.pods.save_pod(pod(name, labels=LABELS))
            orchestrator.deploy(name, pod(name, labels=LABELS), 0)
        saved = orchestrator.pods.list_pods()
    with SqlStorage(url) as storage, Lab().open(storage) as restarted:
        assert restarted.pods.list_pods() == saved
        assert {restarted.apply(name, pod(name, labels=LABELS)) for name in MARKERS} == {"unchanged"}

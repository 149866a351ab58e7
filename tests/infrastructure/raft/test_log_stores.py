"""The contract of LogStorePort, and what SqliteLogStore adds to it."""

import sqlite3
from contextlib import closing

import numpy as np
import pytest

from k8slab import KubernetesOrchestrator
from k8slab.application import ConsensusManager
from k8slab.domain.raft import Entry, HardState, Membership, MemoryLogStore, Ready, Snapshot
from k8slab.domain.raft.errors import LogConflict, MemberStopped, StoreCorrupted
from k8slab.errors import InputError, OutputError, StateConflict
from k8slab.infrastructure import LocalNetwork, SqliteLogStore, VirtualClock

MEMBERS = Membership.of("abc")


def batch(*entries, state=None, snapshot=None):
    return Ready(state, bool(entries or snapshot), snapshot, tuple(Entry(*entry) for entry in entries), *[()] * 6)


def contents(store):
    state, log = store.load()
    return state, log.base_index, log.base_term, log.entries, log.snapshot, log.applied, store.tail()


@pytest.fixture
def path(tmp_path):
    return tmp_path / "raft.db"


@pytest.fixture(params=["memory", "sqlite"])
def store(request, path):
    if request.param == "memory":
        yield MemoryLogStore()
    else:
        with SqliteLogStore(path) as opened:
            yield opened


def test_new_store_is_empty(store):
    assert contents(store) == (HardState(), 0, 0, [], None, 0, (HardState(), 0, 0))


def test_first_entry_of_a_batch_truncates_the_log(store):
    store.save(batch((1, 1, "x"), (2, 1, "y"), (3, 1, None), state=HardState(1, "a", 1)))
    store.save(batch((2, 2, {"z": (1, 2)}), state=HardState(2, "b", 1)))
    assert store.load()[1].entries == [Entry(1, 1, "x"), Entry(2, 2, {"z": (1, 2)})]
    assert store.tail() == (HardState(2, "b", 1), 2, 2)


def test_gap_is_rejected(store):
    with pytest.raises(LogConflict, match="entry 2 would leave a gap"):
        store.save(batch((2, 1, "x")))


def test_snapshot_from_the_leader_replaces_the_log(store):
    snapshot, state = Snapshot(5, 2, MEMBERS, {"pods": 3}), HardState(2, "", 5)
    store.save(batch((1, 1, "x")))
    store.save(batch(snapshot=snapshot, state=state))
    assert contents(store) == (state, 5, 2, [], snapshot, 5, (state, 5, 2))


def test_compaction_keeps_later_entries_and_the_latest_snapshot(store):
    store.save(batch((1, 1, "x"), (2, 2, "y"), (3, 3, "z")))
    store.keep_snapshot(Snapshot(3, 3, MEMBERS, "new"))
    store.keep_snapshot(Snapshot(2, 2, MEMBERS, "old"))
    store.compact(2)
    assert contents(store)[1:6] == (2, 2, [Entry(3, 3, "z")], Snapshot(3, 3, MEMBERS, "new"), 3)
    for index in (2, 4):
        with pytest.raises(InputError, match="entries 3 to 3 are stored"):
            store.compact(index)


def random_operation(rng, model):
    term = model.hard_state.term + int(rng.integers(2))
    kind = rng.choice(["append", "append", "commit", "install", "compact"])
    if kind == "commit":
        return "save", batch(state=HardState(term, "b", model.last_index))
    if kind == "install":
        return "save", batch(snapshot=Snapshot(model.last_index + 3, term, MEMBERS, term))
    if kind == "compact" and model.entries:
        return "compact", int(rng.integers(model.base_index, model.last_index)) + 1
    first = max(model.last_index + 1 - int(rng.integers(3)), 1)
    entries = [(first + offset, term, rng.random()) for offset in range(rng.integers(1, 5))]
    return "save", batch(*entries, state=HardState(term, "a", 0))


@pytest.mark.long
def test_reopened_file_matches_the_memory_store(path):
    rng, model = np.random.default_rng(0), MemoryLogStore()
    for _ in range(10):
        with SqliteLogStore(path) as store:
            assert contents(store) == contents(model)
            for _ in range(10):
                method, argument = random_operation(rng, model)
                getattr(model, method)(argument)
                getattr(store, method)(argument)
                assert store.tail() == model.tail()


def test_failed_batch_stores_nothing(path):
    with SqliteLogStore(path) as store:
        store.save(batch((1, 1, "x"), state=HardState(1, "a", 0)))
        before = contents(store)
        with pytest.raises(InputError):
            store.save(batch((1, 2, "y"), (2, 2, object()), state=HardState(2, "b", 0)))
        assert contents(store) == before


def execute(path, statement):
    with closing(sqlite3.connect(path)) as db, db:
        db.execute(statement)


def test_file_in_use_is_rejected_until_it_is_closed(path):
    for _ in ("new", "existing"):
        with SqliteLogStore(path), pytest.raises(StateConflict, match=r"raft\.db: the Raft log is in use"):
            SqliteLogStore(path, timeout_s=0.01)


def test_newer_format_is_rejected_and_left_unchanged(path):
    SqliteLogStore(path).close()
    execute(path, "PRAGMA user_version = 99")
    before = path.read_bytes()
    with pytest.raises(InputError, match=r"has format 99, .* Upgrade k8slab"):
        SqliteLogStore(path)
    assert path.read_bytes() == before


@pytest.mark.parametrize(
    "write", [lambda path: path.write_text("notes " * 99), lambda path: execute(path, "CREATE TABLE t (a)")]
)
def test_other_file_is_rejected_and_left_unchanged(path, write):
    write(path)
    before = path.read_bytes()
    with pytest.raises(InputError, match="is not a k8slab Raft log"):
        SqliteLogStore(path)
    assert path.read_bytes() == before


def test_unwritable_file_is_an_output_error(path):
    with pytest.raises(OutputError, match="Create its folder first"):
        SqliteLogStore(path / "raft.db")
    SqliteLogStore(path).close()
    # SQLite treats a file with this write version as read-only, even for root.
    path.write_bytes(path.read_bytes()[:18] + b"\x03" + path.read_bytes()[19:])
    with pytest.raises(OutputError, match=r"cannot write the Raft log: .*readonly"):
        SqliteLogStore(path)


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        ("UPDATE entries SET data = replace(data, '2', '7')", "entry 3 is damaged"),
        ("DELETE FROM entries WHERE position = 2", "missing or unordered entries"),
        ("DROP TABLE entries", "the Raft log is damaged"),
    ],
)
def test_member_does_not_start_from_a_damaged_log(path, damage, message):
    with SqliteLogStore(path) as store, KubernetesOrchestrator(clock=VirtualClock(), store=store) as member:
        for number in range(3):
            member.append_log_entry({"number": number})
    execute(path, damage)
    with SqliteLogStore(path) as store, pytest.raises(StoreCorrupted, match=message):
        KubernetesOrchestrator(clock=VirtualClock(), store=store)


@pytest.mark.parametrize(("name", "peers"), [("b", "abc"), ("a", "ab"), ("a", "")])
def test_log_belongs_to_one_member_of_one_cluster(path, name, peers):
    options = {"network": LocalNetwork(), "clock": VirtualClock()}
    with SqliteLogStore(path) as store:
        KubernetesOrchestrator("a", peers="abc", store=store, **options).close()
        with pytest.raises(InputError, match=r"the log of member 'a' of \['a', 'b', 'c'\]"):
            KubernetesOrchestrator(name, peers=peers, store=store, **options)


def test_unsupported_entry_is_rejected_without_stopping_the_member(path):
    with SqliteLogStore(path) as store, KubernetesOrchestrator(clock=VirtualClock(), store=store) as member:
        with pytest.raises(InputError, match="cannot replicate a value of type object"):
            member.append_log_entry({"value": object()})
        assert member.append_log_entry({"value": 1})
        assert [entry["value"] for entry in member.get_raft_state().log] == [1]


def test_member_stops_when_its_disk_is_full(path):
    with SqliteLogStore(path) as store, KubernetesOrchestrator(clock=VirtualClock(), store=store) as member:
        store._db.execute("PRAGMA max_page_count = 8")
        with pytest.raises(MemberStopped, match="disk is full"):
            member.append_log_entry({"value": "x" * 100_000})
        assert not member.is_leader


def test_unsupported_snapshot_keeps_the_log_and_the_member(path, caplog):
    with SqliteLogStore(path) as store:
        manager = ConsensusManager("a", store=store, apply=id, snapshot_every=2)
        manager.start_consensus_protocol()
        for number in range(3):
            assert manager.append_log_entry({"number": number})
            assert not manager.compact(object)
        assert caplog.text.count("cannot take a snapshot") == 1
        assert len(store.load()[1].entries) == 3

"""Commits per second of three orchestrator processes, beside three etcd members on the same machine and disk.

Each client waits for one commit of 100 bytes before it proposes the next. Both clusters flush to disk. k8slab's clients
are threads in the leader's process, and its members encrypt their traffic. etcd's clients use its JSON gateway.
"""

import json
from base64 import b64encode
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from itertools import pairwise
from pathlib import Path
from time import perf_counter, sleep
from typing import Any

import pytest

from benchmarks.measuring import report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab.application import ConsensusManager
from k8slab.infrastructure import SqliteLogStore
from tests.support.orchestrator.orchestrators import pod
from tests.support.raft.raft_processes import ProcessCluster, run_in_threads
from tests.support.servers.processes import Server, free_port, program, wait_until

COMMITS, VALUE_BYTES, PODS = sized(1600, 32), 100, sized(500, 5)
CLIENTS = (1, 16)


def post(connection: HTTPConnection, path: str, body: dict[str, Any]) -> dict[str, Any]:
    connection.request("POST", path, json.dumps(body).encode())
    return json.load(connection.getresponse())


def is_leader(port: int) -> bool:
    try:
        with closing(HTTPConnection("127.0.0.1", port, timeout=5)) as connection:
            status = post(connection, "/v3/maintenance/status", {})
    except OSError:
        return False
    return "leader" in status and status["leader"] == status["header"]["member_id"]


@contextmanager
def etcd_leader(folder: Path) -> Iterator[int]:
    """Start three members and yield the client port of their leader."""
    peers = {name: f"http://127.0.0.1:{free_port()}" for name in "abc"}
    ports = {name: free_port() for name in peers}
    with ExitStack() as stack:
        for name, peer in peers.items():
            client = f"http://127.0.0.1:{ports[name]}"
            flags = {
                "name": name,
                "data-dir": folder / f"etcd-{name}",
                "listen-client-urls": client,
                "advertise-client-urls": client,
                "listen-peer-urls": peer,
                "initial-advertise-peer-urls": peer,
                "initial-cluster": ",".join(f"{member}={url}" for member, url in peers.items()),
            }
            command = [program("etcd"), *(f"--{flag}={value}" for flag, value in flags.items())]
            stack.callback(Server(command, folder / f"etcd-{name}.log").start().kill)
        yield wait_until(lambda: next(filter(is_leader, ports.values()), None), "an etcd leader")


def etcd_rate(port: int, clients: int) -> float:
    put = {"key": b64encode(b"key").decode(), "value": b64encode(b"x" * VALUE_BYTES).decode()}
    revisions = set()

    def client() -> None:
        with closing(HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
            for _ in range(COMMITS // clients):
                revisions.add(post(connection, "/v3/kv/put", put)["header"]["revision"])

    seconds = run_in_threads(client, clients)
    assert len(revisions) == COMMITS
    return COMMITS / seconds


def k8slab_rate(cluster: ProcessCluster, clients: int) -> float:
    ((seconds, committed),) = cluster.ask(cluster.leader(), "commit", COMMITS // clients, VALUE_BYTES, clients)
    check_answer(committed)
    assert committed == COMMITS
    return COMMITS / seconds


@pytest.mark.servers
def test_commits_per_second_beside_etcd(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path) as cluster, etcd_leader(tmp_path) as port:
        leader = cluster.leader()
        assert len(list(cluster.ask(leader, "schedule", "warm-up", 1))) == 1
        for clients in CLIENTS:
            ours, theirs = k8slab_rate(cluster, clients), etcd_rate(port, clients)
            name = f"Three processes on disk, {clients} writing at a time, against three etcd members (wall time)"
            report(name, f"{ours:,.0f} commits/s; {ours / theirs:.2f} times as many")
        assert_full_size(ours >= theirs)
        start = perf_counter()
        assert len(list(cluster.ask(leader, "schedule", "pod", PODS))) == PODS
        print(f"schedule_pod: {PODS / (perf_counter() - start):,.0f} calls/s")


def longest_commit_s(path: Path, state: list[Any], *, background: bool) -> float:
    """Return the longest time between two commits of a member that takes one snapshot."""
    with SqliteLogStore(path) as store:
        manager = ConsensusManager("a", store=store, apply=id, snapshot_every=1)
        manager.start_consensus_protocol()
        assert manager.propose_and_wait({"value": 0}, 1, 30)
        times = [perf_counter()]
        assert manager.compact(lambda: state, background=background)
        while len(times) == 1 or manager.get_raft_state().log[0]["index"] == 1:
            assert manager.propose_and_wait({"value": 0}, 1, 30)
            times.append(perf_counter())
            sleep(0.005)
        manager.stop()
        check_answer(len(store.load()[1].snapshot.data))
        assert store.load()[1].snapshot.data == state
    return max(later - earlier for earlier, later in pairwise(times))


def test_pause_for_a_snapshot(tmp_path: Path) -> None:
    state = [pod(f"pod-{number}") for number in range(sized(20_000, 100))]
    blocking, pause = (longest_commit_s(tmp_path / f"{mode}.db", state, background=mode) for mode in (False, True))
    name = "Longest time between commits during a snapshot of 20,000 `Pod` objects (wall time)"
    report(name, f"{pause * 1e3:.0f} ms; {pause / blocking:.2f} times the time of the snapshot")

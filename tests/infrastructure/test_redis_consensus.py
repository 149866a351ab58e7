"""RedisConsensus on a real server: elections, the log, fencing and faults."""

import gc
import json
import logging
import os
import signal
import socket
import sqlite3
import subprocess
import threading
import traceback
from contextlib import ExitStack, closing

import pytest
import redis

from k8slab import ConsensusRole, KubernetesOrchestrator
from k8slab.application import ConsensusManager
from k8slab.domain.ports import ConsensusPort
from k8slab.domain.ports.object_store import AccessDenied, NewerSchema, StoreUnavailable
from k8slab.domain.raft.errors import NotLeader
from k8slab.errors import InputError
from k8slab.infrastructure import RedisConsensus, SqlStorage
from tests.support.orchestrator.durable import Lab, pod, process_command
from tests.support.paths import ROOT
from tests.support.servers.databases import PASSWORD, Forwarder, Redis
from tests.support.servers.processes import wait_until

servers = pytest.mark.servers
# No lease expires and no thread acts during a test. The test ends leases and calls the elections itself.
LONG_LEASE_S = 3600
LEASE_KEY = "{k8slab}:lease"


@pytest.fixture
def stack():
    with ExitStack() as opened:
        yield opened


@pytest.fixture
def client(redis_url):
    with redis.Redis.from_url(redis_url) as connected:
        yield connected


@pytest.fixture
def member(stack, redis_url, tmp_path):
    """Starts orchestrators on one database."""
    lab = Lab()

    def start(name, url=f"sqlite:///{tmp_path}/lab.db", lease_s=LONG_LEASE_S):
        consensus = RedisConsensus(redis_url, lease_s=lease_s)
        return stack.enter_context(lab.open(SqlStorage(url), node_id=name, consensus=consensus))

    start.lab = lab
    return start


@pytest.mark.parametrize("kind", ["raft", pytest.param("redis", marks=servers)])
def test_sole_member_satisfies_the_consensus_port(kind, request, stack):
    if kind == "raft":
        consensus = ConsensusManager("a")
    else:
        consensus = RedisConsensus(request.getfixturevalue("redis_url"), "a", lease_s=LONG_LEASE_S)
    stack.callback(consensus.stop)
    assert isinstance(consensus, ConsensusPort)
    assert not consensus.append_log_entry({"too": "early"})
    consensus.start_consensus_protocol()
    consensus.conduct_election()
    consensus.send_heartbeats()
    entry = {"items": [1]}
    assert consensus.append_log_entry(entry)
    entry["items"].append(2)
    consensus.get_raft_state().log.clear()
    state = consensus.get_raft_state()
    assert (state.node_id, state.role, state.commit_index) == ("a", ConsensusRole.LEADER, 1)
    assert state.log == [{"term": state.term, "index": 1, "items": [1]}]


@servers
def test_only_the_holder_of_the_lease_appends(stack, redis_url, client):
    a, b = (stack.enter_context(RedisConsensus(redis_url, name, lease_s=LONG_LEASE_S, log_entries=2)) for name in "ab")
    assert not a.append_log_entry({"n": 0})
    a.conduct_election()
    b.conduct_election()
    assert (a.standing, b.standing, b.leader) == ((ConsensusRole.LEADER, 1), (ConsensusRole.FOLLOWER, 1), "a")
    assert [one.append_log_entry({"n": n}) for n, one in enumerate((a, b, a))] == [True, False, True]
    with pytest.raises(InputError, match="expected a dict of JSON values"):
        a.append_log_entry({"n": object()})
    client.pexpire(LEASE_KEY, 10**6)
    a.send_heartbeats()
    assert client.pttl(LEASE_KEY) > 10**6
    client.delete(LEASE_KEY)
    b.conduct_election()
    assert a.standing[0] is ConsensusRole.LEADER  # it does not know yet
    assert [one.append_log_entry({"n": 3}) for one in (a, b)] == [False, True]
    state = a.get_raft_state()
    assert (state.role, state.commit_index) == (ConsensusRole.FOLLOWER, 3)
    assert state.log == [{"term": 1, "index": 2, "n": 2}, {"term": 2, "index": 3, "n": 3}]


@servers
def test_follower_reads_rejects_writes_and_continues_the_leaders_work(member):
    leader, follower = member("same"), member("same")
    assert (leader.is_leader, follower.is_leader) == (True, False)
    leader.deploy("web", pod("web"), 3)
    leader.protect("web", "web", max_unavailable=1)
    member.lab.run(leader, 5)
    leader.drain("node-1")
    for write in (lambda: follower.scale("web", 9), lambda: follower.pods.delete_pod("web-0")):
        with pytest.raises(NotLeader, match="the leader is 'same'"):
            write()
    member.lab.run(follower, 60)
    assert follower.get_pod_status("web-0").node_id == "node-1"
    assert follower.get_healing_events() == leader.get_healing_events()
    leader.close()
    follower.consensus.conduct_election()
    member.lab.run(follower, 60)
    assert sorted(one.pod_id for one in leader.pods.list_pods()) == ["web-1", "web-2", "web-3"]
    assert follower.get_cluster_stats()["raft_term"] == 2


@servers
def test_orchestrator_that_was_dropped_gives_up_its_lease(redis_url, client, tmp_path):
    with RedisConsensus(redis_url, lease_s=LONG_LEASE_S) as consensus:
        assert KubernetesOrchestrator(storage=SqlStorage(f"sqlite:///{tmp_path}/lab.db"), consensus=consensus).is_leader
        gc.collect()
        consensus.conduct_election()
        assert not client.exists(LEASE_KEY)


@servers
def test_terms_keep_rising_after_redis_has_lost_its_data(member, redis_server):
    old, new = member("old"), member("new")
    assert old.append_log_entry({"n": 1})
    redis_server.crash()
    with pytest.raises(StoreUnavailable):
        old.append_log_entry({"n": 2})
    assert old.schedule_pod(pod("during"))  # its lease has not ended, and no other member can lead
    redis_server.start()
    third = member("third")
    assert (third.is_leader, third.get_raft_state().term, third.get_raft_state().log) == (True, 2, [])
    with pytest.raises(NotLeader, match="rejected a write of term 1"):
        old.schedule_pod(pod("stale"))
    assert not old.is_leader
    assert [one.pod_id for one in new.pods.list_pods()] == [one.pod_id for one in old.pods.list_pods()] == ["during"]


@servers
def test_log_survives_a_restart_with_an_append_only_file(tmp_path):
    with Redis(tmp_path, durable=True) as server, RedisConsensus(server.url(), lease_s=LONG_LEASE_S) as consensus:
        consensus.conduct_election()
        assert consensus.append_log_entry({"n": 1})
        server.crash()
        server.start()
        assert consensus.append_log_entry({"n": 2})
        assert [entry["n"] for entry in consensus.get_raft_state().log] == [1, 2]


@servers
def test_leader_that_was_paused_inside_a_write_is_fenced(member, postgres_url, redis_url):
    command = process_command("pause", postgres_url, redis_url, 1)
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE) as old:
        try:
            assert os.WIFSTOPPED(os.waitpid(old.pid, os.WUNTRACED)[1])
            new = member("new", postgres_url)
            wait_until(lambda: new.consensus.conduct_election() or new.is_leader, "the takeover")
            old.send_signal(signal.SIGCONT)
            outcome, appended, cached = json.loads(old.communicate(timeout=120)[0])
        finally:
            old.kill()
    assert "rejected a write of term" in outcome
    assert (appended, cached, new.get_raft_state().log) == (False, None, [])
    assert [one.pod_id for one in new.pods.list_pods()] == ["before"]


@servers
def test_threads_elect_a_new_leader_and_survive_an_outage(member, redis_server, caplog):
    members = [member(name, lease_s=0.4) for name in "abc"]

    def leader():
        return wait_until(lambda: next((one for one in members if one.is_leader), None), "a leader", interval=0.01)

    first = leader()
    term = first.consensus.standing[1]
    redis_server.crash()
    wait_until(lambda: not any(one.is_leader for one in members), "the end of the lease")
    wait_until(lambda: "cannot take part in elections" in caplog.text, "a warning")
    first.close()
    redis_server.start()
    second = leader()
    assert second is not first
    assert second.consensus.standing[1] > term
    assert PASSWORD not in caplog.text


@servers
def test_running_member_leads_again_after_a_failover(redis_server, client, tmp_path):
    with (
        Redis(tmp_path) as promoted,
        Forwarder(redis_server.port) as primary,
        RedisConsensus(f"redis://:{PASSWORD}@127.0.0.1:{primary.port}/0", lease_s=0.4) as consensus,
        SqlStorage(f"sqlite:///{tmp_path}/lab.db") as storage,
        Lab().open(storage, consensus=consensus) as orchestrator,
    ):
        term = wait_until(lambda: orchestrator.is_leader and consensus.standing[1], "the first election")
        primary.target = promoted.port
        client.replicaof("127.0.0.1", promoted.port)
        wait_until(lambda: orchestrator.is_leader and consensus.standing[1] > term, "a new term", timeout=30)


@servers
def test_wrong_password_and_replica_are_reported_without_the_password(redis_server, client, caplog):
    caplog.set_level(logging.DEBUG)
    with pytest.raises(AccessDenied, match="Check the user name and password") as raised:
        RedisConsensus(redis_server.url(f"{PASSWORD}-wrong"))
    with RedisConsensus(redis_server.url()) as consensus, socket.socket() as absent_primary:
        absent_primary.bind(("127.0.0.1", 0))
        client.replicaof(*absent_primary.getsockname())
        with pytest.raises(AccessDenied, match="read-only"):
            consensus.conduct_election()
    shown = repr([consensus, raised.value]) + "".join(traceback.format_exception(raised.value)) + caplog.text
    assert PASSWORD not in shown


@servers
def test_newer_schema_stops_the_loop_and_releases_the_lease(client, redis_url, tmp_path):
    earlier = set(threading.enumerate())
    consensus = RedisConsensus(redis_url, lease_s=LONG_LEASE_S)
    with KubernetesOrchestrator(storage=SqlStorage(f"sqlite:///{tmp_path}/lab.db"), consensus=consensus) as leader:
        (loop,) = [thread for thread in set(threading.enumerate()) - earlier if thread.name == "k8slab-control"]
        assert client.exists(LEASE_KEY)
        with closing(sqlite3.connect(tmp_path / "lab.db", isolation_level=None)) as connection:
            connection.execute("UPDATE k8slab_alembic_version SET version_num = '99'")
        with pytest.raises(NewerSchema):
            leader.schedule_pod(pod("web"))
        wait_until(lambda: not loop.is_alive(), "the end of the loop")
        assert not client.exists(LEASE_KEY)
        assert not leader.is_leader


@servers
def test_consensus_needs_a_storage_and_serves_one_orchestrator(member, redis_url, tmp_path):
    consensus = member("a").consensus
    with pytest.raises(InputError, match="pass it with storage"):
        KubernetesOrchestrator(consensus=consensus)
    with SqlStorage(f"sqlite:///{tmp_path}/lab.db") as storage, pytest.raises(InputError, match="one RedisConsensus"):
        KubernetesOrchestrator(storage=storage, consensus=consensus)
    assert consensus.standing[0] is ConsensusRole.LEADER


@pytest.mark.mostly_long
@pytest.mark.parametrize("listens", [False, True])
def test_server_that_refuses_or_never_answers_is_reported(listens):
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        if listens:
            silent.listen()
        with pytest.raises(StoreUnavailable, match=r"redis://:\*\*\*@127.0.0.1.* that the server is running"):
            RedisConsensus(f"redis://:secret@127.0.0.1:{silent.getsockname()[1]}", timeout_s=0.1)


@pytest.mark.parametrize("url", ["127.0.0.1", "http://:secret@127.0.0.1", "unknown://:se/cret@127.0.0.1"])
def test_invalid_url_is_rejected_without_its_password(url):
    with pytest.raises(InputError, match="redis://:password@host") as raised:
        RedisConsensus(url)
    assert "cret" not in str(raised.value)

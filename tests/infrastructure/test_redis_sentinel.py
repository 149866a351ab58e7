"""RedisConsensus with real replicas and Sentinels."""

import signal
import socket
import traceback

import pytest
import redis

from k8slab import ConsensusRole
from k8slab.domain.ports.object_store import AccessDenied, StoreUnavailable
from k8slab.domain.raft.errors import NotCommitted
from k8slab.errors import InputError
from k8slab.infrastructure import RedisConsensus, SqlStorage
from tests.support.orchestrator.durable import Lab, pod
from tests.support.orchestrator.redis_failovers import count_losses, crash_with_lagging_replicas, planned
from tests.support.servers.databases import PASSWORD, SentinelGroup
from tests.support.servers.processes import wait_until

pytestmark = pytest.mark.servers


@pytest.fixture(scope="module")
def stable_group(tmp_path_factory):
    """A group for the tests that cause no failover."""
    with SentinelGroup(tmp_path_factory.mktemp("sentinel"), replicas=1, sentinels=1) as started:
        yield started


@pytest.fixture
def group(tmp_path):
    with SentinelGroup(tmp_path, replicas=1, sentinels=1) as started:
        yield started


@pytest.fixture
def refusing_url():
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        yield f"redis://127.0.0.1:{unused.getsockname()[1]}"


def test_failover_loses_acknowledged_entries_without_waiting(group):
    assert count_losses(group, crash_with_lagging_replicas, min_replicas=0)["lost"] > 0


def test_failover_to_the_only_replica_loses_no_entry_by_default(group):
    assert count_losses(group, crash_with_lagging_replicas)["lost"] == 0


def test_replica_that_was_not_promoted_acknowledges_no_entry_of_the_old_primary(tmp_path):
    with SentinelGroup(tmp_path, replicas=2, sentinels=1) as group:
        assert count_losses(group, planned)["lost"] == 0


def test_orchestrator_leaves_a_replaced_primary_that_still_accepts_writes(group, tmp_path):
    consensus = RedisConsensus(group.url, sentinels=group.sentinel_urls, lease_s=3600, min_replicas=0)
    with SqlStorage(f"sqlite:///{tmp_path}/lab.db") as storage, Lab().open(storage, consensus=consensus) as member:
        old = group.primary()
        group.start_failover()
        wait_until(lambda: group.primary() is not old, "the failover")
        wait_until(lambda: group.ask("SENTINEL MASTER", group.SERVICE)["port"] != old.port, "the new address")
        consensus.conduct_election()
        assert member.append_log_entry({"n": 1})
        assert member.schedule_pod(pod("web"))
        with redis.Redis.from_url(group.primary().url()) as client:
            assert client.xlen("{k8slab}:log") == 1


def test_entry_without_enough_replicas_is_not_acknowledged(group):
    replica = group.servers[1].server.process
    options = {"sentinels": group.sentinel_urls, "lease_s": 3600, "timeout_s": 1}
    with RedisConsensus(group.url, **options) as consensus:
        consensus.conduct_election()
        replica.send_signal(signal.SIGSTOP)
        with pytest.raises(NotCommitted, match="entry 1 reached 0 replicas in time, but min_replicas is 1"):
            consensus.append_log_entry({"n": 1})
        replica.send_signal(signal.SIGCONT)
        assert consensus.append_log_entry({"n": 2})
        assert [entry["n"] for entry in consensus.get_raft_state().log] == [1, 2]


def test_leader_continues_while_the_sentinels_are_down(group):
    with RedisConsensus(group.url, sentinels=group.sentinel_urls, lease_s=3600) as consensus:
        consensus.conduct_election()
        group.sentinels[0].kill()
        consensus.conduct_election()
        assert consensus.standing[0] is ConsensusRole.LEADER
        group.servers[0].crash()
        with pytest.raises(StoreUnavailable):
            consensus.append_log_entry({"n": 1})
        with pytest.raises(StoreUnavailable, match="no Sentinel reports a working primary"):
            consensus.append_log_entry({"n": 1})


def test_one_answering_sentinel_is_enough(stable_group, refusing_url):
    url = stable_group.url.replace("/0", "/3")
    with RedisConsensus(url, sentinels=[refusing_url, *stable_group.sentinel_urls], min_replicas=1) as consensus:
        consensus.conduct_election()
        assert consensus.append_log_entry({"n": 1})
    with redis.Redis.from_url(stable_group.primary().url().replace("/0", "/3")) as client:
        assert client.xlen("{k8slab}:log") == 1


@pytest.mark.parametrize("database", ["", "/0", "/1"])
def test_sentinel_given_as_a_server_is_rejected_with_the_remedy(stable_group, database):
    with pytest.raises(InputError, match=r"stores no data. If it is a Sentinel, use .* sentinels="):
        RedisConsensus(stable_group.sentinel_urls[0] + database)


def test_wrong_settings_are_named_without_passwords(stable_group, refusing_url):
    url, sentinels, server = stable_group.url, stable_group.sentinel_urls, stable_group.primary().url()
    cases = [
        (url.replace("Lab-Primary", "other"), sentinels, InputError, r"monitor \['Lab-Primary'\], but not 'other'"),
        (server, sentinels, InputError, "names a service and has no port"),
        (url, [server], InputError, "not the URL of a Sentinel"),
        (url, [], InputError, "sentinels is empty"),
        (url, [("127.0.0.1", 26379)], InputError, "expected one such as redis://host:26379"),
        (url, [refusing_url], StoreUnavailable, "no Sentinel answers"),
        (url, [sentinels[0].replace("@", "-wrong@")], AccessDenied, "Check the user name and password"),
        (url.replace("@", "-wrong@"), sentinels, AccessDenied, "Check the user name and password"),
    ]
    for wrong_url, wrong_sentinels, error, message in cases:
        with pytest.raises(error, match=message) as raised:
            RedisConsensus(wrong_url, sentinels=wrong_sentinels)
        shown = "".join(traceback.format_exception(raised.value))
        assert PASSWORD not in shown
        assert stable_group.SENTINEL_PASSWORD not in shown


@pytest.mark.parametrize("min_replicas", [0, 1])
def test_primary_that_lacks_its_required_replicas_is_unavailable(redis_url, min_replicas):
    with RedisConsensus(redis_url, min_replicas=min_replicas, lease_s=3600, timeout_s=0.5) as consensus:
        consensus.conduct_election()
        with redis.Redis.from_url(redis_url) as client:
            client.config_set("min-replicas-to-write", 1)
        with pytest.raises(StoreUnavailable, match="NOREPLICAS"):
            consensus.append_log_entry({"n": 1})

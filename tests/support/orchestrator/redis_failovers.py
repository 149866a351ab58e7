"""Count the acknowledged log entries that a failover of Redis loses.

`python -m tests.support.orchestrator.redis_failovers` prints the table in docs/reference/adapters.md.
"""

import itertools
import logging
import signal
import tempfile
import threading
import time
from collections import Counter
from contextlib import contextmanager, suppress

lazy import redis

from k8slab.domain.ports.object_store import StoreUnavailable
from k8slab.domain.raft.errors import NotCommitted
from k8slab.infrastructure import RedisConsensus
from tests.support.servers.databases import SentinelGroup
from tests.support.servers.processes import wait_until

ENTRIES_BEFORE_AND_AFTER = 50
RUNS = 3


def planned(group):
    group.start_failover()


def crash(group):
    group.primary().crash()


def crash_with_lagging_replicas(group):
    """Cut the replicas off for a moment, and then kill the primary."""
    primary = group.primary()
    replicas = [server.server.process for server in group.servers if server is not primary]
    for process in replicas:
        process.send_signal(signal.SIGSTOP)
    with redis.Redis.from_url(primary.url()) as client:
        client.client_kill_filter(_type="slave")
    time.sleep(0.3)
    primary.crash()
    for process in replicas:
        process.send_signal(signal.SIGCONT)


@contextmanager
def appending(consensus):
    """Append about 100 entries per second. Yield the list of those that were acknowledged."""
    acknowledged, done = [], threading.Event()

    def append():
        for number in itertools.count():
            with suppress(StoreUnavailable, NotCommitted):
                if consensus.append_log_entry({"n": number}):
                    acknowledged.append(number)
            if done.wait(0.01):
                return

    thread = threading.Thread(target=append)
    thread.start()
    try:
        yield acknowledged
    finally:
        done.set()
        thread.join()


def count_losses(group, fault, min_replicas=None):
    """Append during a failover. Return the numbers of "acknowledged" and "lost" entries."""
    old = group.primary()
    options = {"sentinels": group.sentinel_urls, "min_replicas": min_replicas, "timeout_s": 1}
    with RedisConsensus(group.url, **options) as consensus:
        consensus.start_consensus_protocol()
        with appending(consensus) as acknowledged:
            wait_until(lambda: len(acknowledged) >= ENTRIES_BEFORE_AND_AFTER, "the first entries")
            fault(group)
            new = wait_until(lambda: group.primary() is not old and group.primary(), "the failover")
            if old.server.process is None:
                old.start()
            # The Sentinels would do this too, but only after several seconds.
            time.sleep(2)
            with redis.Redis.from_url(old.url()) as client:
                client.replicaof("127.0.0.1", new.port)
            enough = len(acknowledged) + ENTRIES_BEFORE_AND_AFTER
            wait_until(lambda: len(acknowledged) >= enough, "entries on the new primary")
        kept = {entry["n"] for entry in consensus.get_raft_state().log}
    return Counter(acknowledged=len(acknowledged), lost=len(set(acknowledged) - kept))


if __name__ == "__main__":
    logging.getLogger("k8slab").setLevel(logging.ERROR)
    for fault, min_replicas in itertools.product([planned, crash, crash_with_lagging_replicas], range(3)):
        total = Counter()
        for _ in range(RUNS):
            with tempfile.TemporaryDirectory() as folder, SentinelGroup(folder, replicas=2, sentinels=3) as group:
                total += count_losses(group, fault, min_replicas)
        print(f"{fault.__name__}, min_replicas={min_replicas}: {total['lost']} of {total['acknowledged']}", flush=True)

"""Concurrent clients of three orchestrator processes see one history, while leaders are cut off and paused."""

import random
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.orchestrator.orchestrators import NAMES
from tests.support.raft import histories
from tests.support.raft.raft_processes import ProcessCluster
from tests.support.servers.processes import wait_until

pytestmark = pytest.mark.servers
CHANGES_PER_LEADER = 8


class Clients:
    """One client for each member. The names of their objects start with `prefix`."""

    def __init__(self, cluster, prefix):
        self.history = histories.History()
        self._cluster, self._prefix = cluster, prefix
        self._pipes = {name: threading.Lock() for name in NAMES}
        self._answered_by = []
        self._done = threading.Event()

    def run(self, faults):
        """Call all members, and apply each fault to the leader until another one has answered many calls."""
        with ThreadPoolExecutor(len(NAMES)) as pool:
            clients = [pool.submit(self._keep_calling, name) for name in NAMES]
            try:
                leader = self._wait_for_answers()
                for fault in faults:
                    undo = fault(leader)
                    try:
                        leader = self._wait_for_answers(other_than=leader)
                    finally:
                        undo()
                self._wait_for_answers()
            finally:
                self._done.set()
        for client in clients:
            client.result()

    def isolate(self, name):
        self._ask(name, "isolate", True)

        def reconnect():
            try:
                self._read_what_the_others_wrote(name)
            finally:
                self._ask(name, "isolate", False)

        return reconnect

    def _read_what_the_others_wrote(self, name):
        """Ask an isolated member for a node that it cannot know. Random calls might miss its stale state."""
        key = f"{self._prefix}added-{len(self.history.operations)}"
        add = histories.Request("add_node", key, "v1")
        others = [other for other in NAMES if other != name]
        wait_until(lambda: any(self._call(other, add) in ("created", "unchanged") for other in others), "a new node")
        self._call(name, histories.Request("get_node_status", key, "v1"))

    def _call(self, name, request):
        invoked = time.monotonic_ns()
        answer = self._ask(name, "call", *request)
        self.history.add(request, answer, invoked, time.monotonic_ns())
        return answer

    def pause(self, name):
        process = self._cluster.processes[name]
        process.send_signal(signal.SIGSTOP)
        return lambda: process.send_signal(signal.SIGCONT)

    def _ask(self, name, *command):
        with self._pipes[name]:
            (answer,) = self._cluster.ask(name, *command)
        return answer

    def _keep_calling(self, name):
        rng = random.Random(name)
        while not self._done.wait(0.005):
            if self._call(name, histories.random_request(rng, self._prefix)) in ("created", "configured"):
                self._answered_by.append(name)

    def _wait_for_answers(self, other_than=None):
        """Return the member that has committed the latest change."""
        start = len(self._answered_by)

        def writers():
            return [name for name in self._answered_by[start:] if name != other_than]

        wait_until(lambda: len(writers()) >= CHANGES_PER_LEADER, "answers")
        return writers()[-1]


def test_history_is_linearizable_only_with_the_confirmation(tmp_path):
    with ProcessCluster(tmp_path, extra_tick_s=0.1, wait_s=0.5) as cluster:
        clients = Clients(cluster, "confirmed-")
        clients.run([clients.isolate, clients.pause])
        assert clients.history.verdict()
        for name in NAMES:
            assert list(cluster.ask(name, "skip_confirmation")) == [True]

        def finds_stale_answer(attempt):
            unconfirmed = Clients(cluster, f"unconfirmed-{attempt}-")
            unconfirmed.run([unconfirmed.isolate])
            return not unconfirmed.history.verdict()

        # An attempt fails only if the member has lost its role just before it is isolated.
        assert any(finds_stale_answer(attempt) for attempt in range(3))

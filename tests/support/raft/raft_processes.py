"""Three orchestrators in separate processes, on SQLite logs and an authenticated network on loopback.

Each process reads one JSON command per line and prints JSON lines, the last of which is `null`.
"""

import itertools
import json
import subprocess
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from queue import SimpleQueue

from k8slab import KubernetesOrchestrator
from k8slab.domain.raft.errors import NotLeader
from k8slab.infrastructure import SqliteLogStore, ZmqNetwork
from k8slab.orchestrator import facade
from tests.support.orchestrator.orchestrators import NAMES, pod
from tests.support.paths import ROOT
from tests.support.raft import histories
from tests.support.servers.processes import free_port, wait_until

SECRET = "a secret for the tests"


class ProcessCluster:
    """Starts and kills the members. `extra_tick_s` shortens the election timeout to 10 to 20 times that value."""

    def __init__(self, folder, snapshot_every=10_000, extra_tick_s=None, wait_s=facade.INTERVAL_S):
        ports = {name: free_port() for name in NAMES}
        self.settings = {"ports": ports, "snapshot_every": snapshot_every, "extra_tick_s": extra_tick_s}
        self.settings["wait_s"] = wait_s
        self.folder, self.processes = Path(folder), {}

    def __enter__(self):
        self.start(*NAMES)
        return self

    def __exit__(self, *exception):
        self.kill(*self.processes)

    def start(self, *names):
        for name in names:
            arguments = json.dumps({"name": name, "path": str(self.folder / f"{name}.db"), **self.settings})
            with (self.folder / f"{name}.log").open("a") as log:
                self.processes[name] = subprocess.Popen(
                    [sys.executable, "-m", __name__, arguments],
                    cwd=ROOT,
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=log,
                    text=True,
                )

    def kill(self, *names):
        """Send SIGKILL. Return the answers that the members had printed but that were not read yet."""
        killed = [self.processes.pop(name) for name in names]
        for process in killed:
            process.kill()
        unread = []
        for process in killed:
            with process:
                unread += [json.loads(line) for line in process.stdout if line.endswith("\n")]
        return [answer for answer in unread if answer is not None]

    def ask(self, name, *command):
        """Yield a member's answers to a command. They end early if it is killed through `kill`."""
        process = self.processes[name]
        print(json.dumps(command), file=process.stdin, flush=True)
        while self.processes.get(name) is process:
            line = process.stdout.readline()
            assert line, (self.folder / f"{name}.log").read_text()
            if (answer := json.loads(line)) is None:
                return
            yield answer

    def leader(self):
        def find():
            return next((name for name in self.processes if list(self.ask(name, "is_leader")) == [True]), None)

        return wait_until(find, "a leader")


class PartitionedNetwork(ZmqNetwork):
    """While `isolated`, the member of this process receives nothing, and its messages are dropped."""

    isolated = False

    def join(self, member, receive):
        connection = super().join(member, lambda envelope: self.isolated or receive(envelope))
        send = connection.send
        connection.send = lambda envelope: self.isolated or send(envelope)
        return connection


class Commands:
    def __init__(self, orchestrator, network):
        self._orchestrator, self._network = orchestrator, network

    def isolate(self, isolated):
        """Cut this member off and stop its timers, so that a leader keeps its role however slow the others are."""
        self._network.isolated = isolated
        node = self._orchestrator.consensus._node
        node.tick = (lambda: None) if isolated else partial(type(node).tick, node)
        yield isolated

    def skip_confirmation(self):
        self._orchestrator.consensus.confirm_leadership = lambda term, wait_s: True
        yield True

    def call(self, *request):
        yield histories.call(self._orchestrator, histories.Request(*request))

    def is_leader(self):
        yield self._orchestrator.is_leader

    def schedule(self, prefix, count):
        """Yield each pod and its node as soon as the call has returned."""
        for number in range(count):
            new = pod(f"{prefix}-{number}", cpu_request=0.01, memory_request=1)
            assert self._orchestrator.schedule_pod(new)
            yield new.pod_id, new.node_id

    def state(self):
        orchestrator = self._orchestrator
        with orchestrator.pods.state.lock:
            orchestrator.get_cluster_stats()
            orchestrator.pods.state.check()
            yield {
                "pods": {one.pod_id: one.node_id for one in orchestrator.pods.list_pods()},
                "nodes": {one.node_id: [one.cpu_used, sorted(one.pods)] for one in orchestrator.nodes.list_nodes()},
            }

    def append(self, clients):
        """Yield the value of each entry that concurrent clients have committed, until the process is killed."""
        acknowledged, values = SimpleQueue(), itertools.count()

        def client():
            while self._orchestrator.append_log_entry({"value": (value := next(values))}):
                acknowledged.put(value)

        for _ in range(clients):
            threading.Thread(target=client, daemon=True).start()
        while True:
            yield acknowledged.get(timeout=60)

    def commit(self, count, size, clients):
        """Yield the seconds that concurrent clients need for `count` commits each, and the number of commits."""
        consensus, committed = self._orchestrator.consensus, []
        term = consensus.settled_term(30)

        def client():
            committed.extend([consensus.propose_and_wait({"value": "x" * size}, term, 30) for _ in range(count)])

        yield run_in_threads(client, clients), sum(committed)


def run_in_threads(target, count):
    """Return the seconds until `count` threads have run `target`."""
    threads = [threading.Thread(target=target) for _ in range(count)]
    start = time.perf_counter()
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return time.perf_counter() - start


def tick_forever(consensus, interval_s):
    while True:
        time.sleep(interval_s)
        consensus.tick()


def serve(name, path, ports, snapshot_every, extra_tick_s, wait_s):
    facade.INTERVAL_S = wait_s
    network = PartitionedNetwork(ports, secret=SECRET)
    with (
        SqliteLogStore(path) as store,
        KubernetesOrchestrator(
            name, peers=ports, network=network, store=store, snapshot_every=snapshot_every
        ) as member,
    ):
        if extra_tick_s:
            threading.Thread(target=tick_forever, args=(member.consensus, extra_tick_s), daemon=True).start()
        for line in sys.stdin:
            command, *arguments = json.loads(line)
            with suppress(NotLeader):
                for answer in getattr(Commands(member, network), command)(*arguments):
                    print(json.dumps(answer), flush=True)
            print("null", flush=True)


if __name__ == "__main__":
    serve(**json.loads(sys.argv[1]))

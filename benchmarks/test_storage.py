"""SqlStorage on a real PostgreSQL server, against the bare driver. Run it with `pytest -m servers -s`.

Times are wall-clock times, because they include the server and its disk.
"""

import gc
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any

import numpy as np
import psycopg
import pytest

from benchmarks.measuring import report
from benchmarks.sizes import check_answer, sized
from k8slab import KubernetesOrchestrator, Node, NodeState, Pod, PodPhase
from k8slab.domain.cluster.columns import Codes
from k8slab.infrastructure import SqlStorage
from tests.support.servers.databases import Postgres

pytestmark = pytest.mark.servers
CALLS = sized(1_000, 20)
NODES, PODS = sized((5_000, 150_000), (50, 1_500))
RESTART = """
import sys
from k8slab import KubernetesOrchestrator
from k8slab.infrastructure import SqlStorage
with KubernetesOrchestrator(storage=SqlStorage(sys.argv[1]), background=False) as orchestrator:
    assert orchestrator.get_pod_status(sys.argv[2]).node_id
print(next(line.split()[1] for line in open("/proc/self/status") if line.startswith("VmHWM")))
"""


@pytest.fixture(scope="module")
def postgres() -> Iterator[Postgres]:
    with Postgres() as server:
        yield server


def seconds(run: Callable[..., Any], *arguments: Any) -> tuple[Any, float]:
    start = time.perf_counter()
    return run(*arguments), time.perf_counter() - start


def add_nodes(orchestrator: KubernetesOrchestrator, count: int) -> None:
    with orchestrator.nodes.state.lock:
        for number in range(4, count + 1):
            labels = {"zone": f"zone-{number % 3}", "node-type": "worker"}
            orchestrator.nodes.save_node(Node(f"node-{number}", f"node-{number}", NodeState.READY, labels=labels))


@pytest.mark.parametrize("nodes", [500, 5_000])
def test_schedule_pod(benchmark: Any, postgres: Postgres, nodes: int) -> None:
    """Target: at most twice the sum of the in-memory call and a one-row commit."""
    nodes = sized(nodes, nodes // 100)
    url = postgres.new_database()
    times: dict[str, list[float]] = {"in memory": [], "commit": [], "on PostgreSQL": []}
    with (
        KubernetesOrchestrator(background=False) as in_memory,
        KubernetesOrchestrator(storage=SqlStorage(url), background=False) as durable,
        psycopg.connect(url, autocommit=True) as bare,
    ):
        bare.execute("CREATE TABLE bare (id text PRIMARY KEY, node text)")
        add_nodes(in_memory, nodes)
        add_nodes(durable, nodes)

        def run() -> None:
            # The three take turns, so that they see the same load on the machine and its disk.
            for name in map("pod-{}".format, range(CALLS)):
                first, second = (Pod(name, name, "default", "", PodPhase.PENDING, "nginx") for _ in range(2))
                times["in memory"].append(seconds(in_memory.schedule_pod, first)[1])
                times["on PostgreSQL"].append(seconds(durable.schedule_pod, second)[1])
                assert first.node_id == second.node_id != ""
                row = name, first.node_id
                times["commit"].append(seconds(bare.execute, "INSERT INTO bare VALUES (%s, %s)", row)[1])

        benchmark.pedantic(run, rounds=1)
        check_answer([pod.node_id for pod in durable.pods.list_pods()])
    ms = {path: round(1e3 * statistics.median(found), 3) for path, found in times.items()}
    ratio = ms["on PostgreSQL"] / (ms["in memory"] + ms["commit"])
    benchmark.extra_info.update(ms, ratio=ratio)
    name = f"`schedule_pod` on PostgreSQL, {nodes:,} nodes, against the in-memory call and a one-row commit (wall time)"
    report(name, f"{ms['on PostgreSQL']:.1f} ms; {ratio:.1f} times")


def fill(url: str, nodes: int, pods: int) -> None:
    with KubernetesOrchestrator(storage=SqlStorage(url, timeout_s=120), background=False) as orchestrator:
        add_nodes(orchestrator, nodes)
        state, numbers = orchestrator.nodes.state, np.arange(pods)
        requests = np.stack([50 + numbers % 40 * 10, (64 + numbers % 16 * 64) * 2**20, np.ones_like(numbers)], axis=1)
        with state.lock:
            rows = state.add_pods(
                [f"pod-{number}" for number in range(pods)],
                requests,
                namespaces=Codes.of(f"team-{number % 50}" for number in range(pods)),
                labels={"app": Codes.of(f"app-{number % 1500}" for number in range(pods))},
            )
            state.bind(rows, numbers % nodes)


def test_restart(benchmark: Any, postgres: Postgres) -> None:
    """Target: at most 5 times a plain fetch of the rows, and under 1 GB."""
    url = postgres.new_database()
    fill(url, NODES, PODS)

    def fetch() -> int:
        with psycopg.connect(url) as connection:
            return len(connection.execute("SELECT * FROM k8slab_objects").fetchall())

    def restart() -> KubernetesOrchestrator:
        return KubernetesOrchestrator(storage=SqlStorage(url), background=False)

    def run() -> tuple[float, float]:
        fetches, restarts = [], []
        for _ in range(sized(5, 1)):
            rows, fetch_s = seconds(fetch)
            orchestrator, restart_s = seconds(restart)
            with orchestrator:
                assert (rows, np.count_nonzero(orchestrator.pods.state.pod_node >= 0)) == (NODES + PODS, PODS)
            check_answer(rows)
            fetches.append(fetch_s)
            restarts.append(restart_s)
            del orchestrator
            gc.collect()
        return min(fetches), min(restarts)

    fetch_s, restart_s = benchmark.pedantic(run, rounds=1)
    peak_mb = int(subprocess.check_output([sys.executable, "-c", RESTART, url, f"pod-{PODS - 1}"])) * 1024 / 1e6
    benchmark.extra_info.update(fetch_s=fetch_s, restart_s=restart_s, ratio=restart_s / fetch_s, peak_mb=peak_mb)
    name = "A restart on PostgreSQL with 5,000 nodes and 150,000 pods, against a fetch of their rows (wall time)"
    report(name, f"{restart_s:.1f} s; {restart_s / fetch_s:.1f} times; {peak_mb:.0f} MB")

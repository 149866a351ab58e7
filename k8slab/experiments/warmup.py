"""Fill the kernel cache, by running a small example of each command."""

import os
import warnings
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

import k8slab
from k8slab.domain.arrays import Floats
from k8slab.errors import InputWarning, K8slabError, UnknownName
from k8slab.experiments.execution.executor import execute
from k8slab.experiments.progress import hidden_progress, progress_bar
from k8slab.experiments.runtime.scenario import example_scenario, parse_scenario
from k8slab.policies import Policy
lazy from k8slab.application.cluster_scheduler.warm_up import warm_up as warm_up_scheduler
lazy from k8slab.datasets.live.cache import ClusterCache
lazy from k8slab.experiments.runtime.report import render
lazy from k8slab.kernels._numba.cache_entry import saved_in

# Without given policies, each example runs once with None, which stands for its default policy.
_DEFAULT: Final = (None,)


def warm_up(commands: Sequence[str], policies: Sequence[Policy]) -> list[Path]:
    """Compile the kernels that the examples of these commands need. Return the folder of each new cache entry.

    Without `commands`, all examples run. `policies` replace the default policies. Raises K8slabError if a kernel could
    not be saved.
    """
    for name in commands:
        if name not in EXAMPLES:
            raise UnknownName("command", name, EXAMPLES)
    names = [name for name in EXAMPLES if name in commands or not commands]
    folders: list[Path | None] = []
    # Worker processes inherit the variable.
    previous = os.environ.get("K8SLAB_INTERPRET", "")
    os.environ["K8SLAB_INTERPRET"] = "0"
    try:
        with progress_bar("warming up", len(names)) as bar:
            for _, saved in execute(partial(_run_example, policies), names, tick=bar.tick):
                folders += saved
                bar.advance()
    finally:
        os.environ["K8SLAB_INTERPRET"] = previous
    if None in folders:
        raise K8slabError("the compiled kernels could not be saved. Set NUMBA_CACHE_DIR to a writable folder")
    return [folder for folder in folders if folder is not None]


def _run_example(policies: Sequence[Policy], name: str) -> list[Path | None]:
    """Run one example. Return the cache folder of each kernel that it compiled, or None for one that was not saved."""
    first = len(saved_in)
    with hidden_progress(), warnings.catch_warnings(action="ignore", category=InputWarning):
        for policy in policies or _DEFAULT:
            EXAMPLES[name](policy)
    return saved_in[first:]


def _simulate(policy: Policy | None) -> None:
    scenario = parse_scenario(example_scenario())
    render(scenario.simulation.replaced(policy=policy or "kube-default").run(scenario.until), None)
    # Array plugins have kernels of their own, with and without built-in scores. They need over 256 pods.
    sim, score = k8slab.simulation, k8slab.score_plugin(_most_free)
    pods = sim.PodStream("pods", k8slab.Workload.synthetic(8), sim.Poisson("1s"), "20s")
    parts: list[Any] = [pods, sim.Deployment("web", {"cpu": "10m"}, replicas=300)]
    for chosen in [policy] if policy else [score, k8slab.policy("kube-default").with_score(score)]:
        k8slab.Simulation(k8slab.Cluster.synthetic(20), parts, policy=chosen).run("10m")
    graph = sim.CallGraph(cpu_time={"web": "1ms"}, rate=10, goal="1s")
    k8slab.Simulation(k8slab.Cluster.synthetic(1), sim.Deployment("web", {"cpu": 1}), call_graph=graph).run("1m")


def _most_free(nodes: Any, score: Floats) -> None:
    score[:] = nodes.free_cpu_milli


def _compare(policy: Policy | None) -> None:
    k8slab.compare(*k8slab.datasets.openb(), policy, seeds=range(2), workers=1)._report_html()


def _schedule(policy: Policy | None) -> None:
    """Place plain pods, and the pods of a dump. The runs are large enough to take the compiled paths."""
    dump = k8slab.datasets.example_snapshot()
    chosen = policy or "kube-default"
    running = k8slab.Workload.from_kubernetes(dump, "all")
    k8slab.schedule(k8slab.Cluster.synthetic(1000), k8slab.Workload.synthetic(1000), chosen)
    k8slab.compare(k8slab.Cluster.from_kubernetes(dump).without_pods(), running, chosen, seeds=range(30), workers=1)


def _replay(policy: Policy | None) -> None:
    k8slab.replay(k8slab.datasets.example_trace(), policy=policy or "kube-default", workers=1)


def _what_if(policy: Policy | None) -> None:
    cluster = k8slab.ClusterWhatIf(k8slab.datasets.example_snapshot(), policy=policy or "kube-default")
    cluster.lose_zone("us-east-1a")
    cluster.removable_nodes()


def _scheduler(policy: Policy | None) -> None:
    warm_up_scheduler(policy or k8slab.policy("kube-default"), ClusterCache("k8slab"), "k8slab")


def _pack(_: Policy | None) -> None:
    k8slab.pack(k8slab.Workload.synthetic(500), "cpu=16,memory=64Gi", iterations=1000)


# The slowest examples come first, so that the workers finish together.
EXAMPLES: Final[dict[str, Callable[[Policy | None], None]]] = {
    "compare": _compare, "simulate": _simulate, "schedule": _schedule, "scheduler": _scheduler, "replay": _replay,
    "what-if": _what_if, "pack": _pack,
}  # fmt: skip

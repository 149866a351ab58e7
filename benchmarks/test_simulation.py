"""A simulated week of 5,000 nodes, and a comparison with a conventional event loop that scans all nodes in NumPy."""

import heapq
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context

import numpy as np
import pytest

from benchmarks.baselines import balanced_allocation, least_allocated, resource_fit, select_lowest
from benchmarks.figures import Headline, publish_against, publish_duration
from benchmarks.measuring import peak_process_bytes
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab import Cluster, Simulation, Workload, policy
from k8slab.domain.health.probe_times import Probes
from k8slab.domain.health.probes import Probe, ProbeKind
from k8slab.domain.instants import SECOND_NS
from k8slab.simulation import Deployment, Exponential, Load, PodStream, Poisson
from k8slab.simulation.health.container_faults import OomKills, PodCrashes, PodHangs
from k8slab.simulation.health.heartbeat_faults import FlappingHeartbeats, LostHeartbeats, SlowNodes
from k8slab.simulation.health.node_failures import NodeFailures, ZoneFailures
from k8slab.simulation.health.specs import DisruptionBudget, Health
from k8slab.simulation.pod_autoscaling.horizontal import HorizontalAutoscaler, Metric
from k8slab.simulation.runtime.engine import new_world
from k8slab.simulation.workloads.arrival_controller import ArrivalController

NODES, CONCURRENT_PODS = sized(5_000, 100), sized(28_000, 560)
BASELINE_PODS = sized(3_000, 300)  # each costs the baseline one scan
MIN_SPEEDUP = 23  # half of what a heap of generators gives, which is the faster baseline
# At the small size, there are this many times fewer arrivals, and a simulated day with controllers is shorter.
SHRINK = sized(1, 50)
DAY_S = sized(86_400.0, 3_600.0)


def setup(pods: int, days: float) -> Simulation:
    """Return a simulation of `pods` arrivals over `days` days, with 28,000 running in the steady state."""
    cluster = Cluster.synthetic(nodes=NODES, seed=0)
    shapes = Workload.synthetic(pods=30_000 // SHRINK, classes=100, cluster=cluster, seed=0)
    every = SHRINK * days * 86_400 / pods
    stream = PodStream("batch", shapes, Poisson(every), Exponential(CONCURRENT_PODS * every))
    return Simulation(cluster, stream)


class ScannedPods:
    """The first pods of a simulation, placed by a vectorized scan with kube-default's resource filter and scores.

    `at` and `lifetimes` are lists of nanoseconds.
    """

    def __init__(self, simulation: Simulation, until_ns: int, count: int) -> None:
        world = new_world(simulation.cluster, simulation.parts, simulation.policy, simulation.seed, until_ns)
        arrivals = next(one for one in world.calendar.controllers if isinstance(one, ArrivalController))
        at, rows = arrivals.ahead(until_ns)
        self.at = at[:count].tolist()
        self.lifetimes = world.kubelets.lifetime(rows[:count]).tolist()
        self._requests = world.state.pod_request[rows[:count]].astype(np.float64)[:, :, None]
        self._allocatable, self._requested = world.state.allocatable.astype(np.float64), np.zeros((3, NODES))
        self._weight = np.array([float(name in ("cpu", "memory")) for name in world.state.schema.names])
        self.chosen = [-1] * count

    def place(self, k: int) -> None:
        used = self._requested + self._requests[k]
        score = least_allocated(used, self._allocatable, self._weight)
        score += balanced_allocation(used, self._allocatable, self._weight)
        self.chosen[k] = select_lowest(score, resource_fit(used, self._allocatable, self._requests[k]))
        self._requested[:, self.chosen[k]] += self._requests[k, :, 0]

    def release(self, k: int) -> None:
        self._requested[:, self.chosen[k]] -= self._requests[k, :, 0]


def generator_model(pods: ScannedPods) -> None:
    """One generator per pod on an event heap: SimPy's loop without its objects, and somewhat faster."""

    def pod(k: int) -> Iterator[int]:
        yield pods.at[k]
        pods.place(k)
        yield pods.at[k] + pods.lifetimes[k]
        pods.release(k)

    made = [pod(k) for k in range(len(pods.at))]
    heap = [(next(one), k) for k, one in enumerate(made)]
    heapq.heapify(heap)
    while heap and heap[0][0] <= pods.at[-1]:
        _, k = heapq.heappop(heap)
        due = next(made[k], None)
        if due is not None:
            heapq.heappush(heap, (due, k))


def simpy_model(pods: ScannedPods) -> None:
    """One SimPy process per pod, and one that starts them."""
    simpy = pytest.importorskip("simpy")
    environment = simpy.Environment()

    def pod(k: int) -> Iterator[object]:
        pods.place(k)
        yield environment.timeout(pods.lifetimes[k])
        pods.release(k)

    def source() -> Iterator[object]:
        for k, at in enumerate(pods.at):
            yield environment.timeout(at - environment.now)
            environment.process(pod(k))

    environment.process(source())
    environment.run(until=pods.at[-1] + 1)


@pytest.mark.parametrize("pods", [50_000, 150_000, 500_000])
def test_arrivals_and_completions(pods, record_property):
    """10 %, 30 % and 100 % of the week. The time should be nearly linear in the events."""
    simulation = setup(pods, 7 * pods / 500_000)
    simulation.run("1s")  # compiles
    start = time.process_time()
    run = simulation.run(7 * pods / 500_000 * 86_400.0)
    seconds = time.process_time() - start
    record_property("us_per_pod", 1e6 * seconds / pods)
    print(f"{pods:,} pods: {seconds:.2f} s of CPU, {1e6 * seconds / pods:.1f} us per pod")
    check_answer(run.frames.pods["node"])
    arrived = run.metrics["pods_arrived"][0]
    assert_full_size(arrived == pytest.approx(pods, rel=0.02))
    assert run.metrics["pods_placed"][0] == arrived


def full_simulation(days: float) -> Simulation:
    """Return the week with 200 Deployments that have probes, budgets and HPAs, and with eight kinds of faults."""
    names = [f"web-{number:03d}" for number in range(sized(200, 8))]
    web = [
        Deployment(
            name,
            {"cpu": "500m", "memory": "512Mi"},
            replicas=10,
            startup="20s",
            load=Load("3", swing=0.5, peak=f"{8 + number % 12}h"),
        )
        for number, name in enumerate(names)
    ]
    probes = Probes(liveness=Probe(ProbeKind.LIVENESS), readiness=Probe(ProbeKind.READINESS))
    health = Health(
        budgets=[DisruptionBudget(name=name, workload=name, max_unavailable="20%") for name in names],
        probes=dict.fromkeys(names, probes),
    )
    faults = [
        NodeFailures(mtbf="30d", repair="20m"),
        ZoneFailures(mtbf="60d", repair="30m"),
        FlappingHeartbeats(mtbf="120d"),
        LostHeartbeats(probability=1e-4),
        SlowNodes(mtbf="60d", factor=(2.0, 4.0)),
        PodCrashes(mtbf="30d"),
        PodHangs(mtbf="30d"),
        OomKills(limit_factor=2.0),
    ]
    bare = setup(500_000, 7)
    scalers = [HorizontalAutoscaler(name, 2, 40, [Metric(utilization=60)]) for name in names]
    return Simulation(bare.cluster, [*bare.parts, *web], autoscalers=scalers, faults=faults, health=health)


def run_with_all_controllers(days):
    """Return the CPU seconds, the number of events, the peak memory in GB and the answer."""
    simulation = full_simulation(days)
    simulation.run("5m")  # compiles
    start = time.process_time()
    run = simulation.run(days * DAY_S)
    seconds = time.process_time() - start
    events = run.journal_entries + sum(len(run.frames[name]) for name in ("healing", "health", "scaling", "faults"))
    peak_gb = peak_process_bytes() / 1e9
    assert run.metrics["pods_placed"][0] == run.metrics["pods_arrived"][0]
    assert_full_size({"restart", "evict"} <= set(run.frames.healing["action"]))
    return seconds, events, peak_gb, (run.frames.pods["node"], run.frames.healing["action"], len(run.frames.scaling))


@pytest.mark.parametrize(
    "days", [0.7, 2.1, pytest.param(7.0, marks=pytest.mark.published), pytest.param(21.0, marks=pytest.mark.long)]
)
def test_week_with_all_controllers(days, record_property):
    """Heartbeats every 10 s and HPA syncs every 15 s. Other load on the machine adds about 20 % through the caches."""
    # The peak memory of this process would include that of earlier benchmarks.
    with ProcessPoolExecutor(1, mp_context=get_context("spawn")) as pool:
        seconds, events, peak_gb, answer = pool.submit(run_with_all_controllers, days).result()
    each = 1e6 * seconds / events
    record_property("us_per_event", each)
    print(f"{days:g} days: {seconds:.1f} s of CPU, {events:,} events, {each:.0f} us each; {peak_gb:.2f} GB")
    check_answer(*answer)
    if days == 7:
        case = "Simulate a week of 5,000 nodes and 500,000 pods without constraints, with 200 HPAs, probes and faults"
        publish_duration(case, seconds, limit=650, headline=Headline.SIMULATED_WEEK)
    assert_full_size(peak_gb < 2)


@pytest.mark.parametrize("model", [pytest.param(simpy_model, marks=pytest.mark.published), generator_model])
def test_speedup_over_event_loop(model):
    """One day of the same arrivals and completions, without other controllers."""
    # The baseline breaks ties by the lowest row.
    simulation = setup(500_000, 7).replaced(policy=policy("kube-default").with_ties("lowest"))
    simulation.run("1s")
    spent = []
    for _ in range(sized(3, 1)):
        start = time.process_time()
        run = simulation.run("1d")
        spent.append((time.process_time() - start) / run.metrics["pods_placed"][0])
        pods = ScannedPods(simulation, 86_400 * SECOND_NS, BASELINE_PODS)
        start = time.process_time()
        model(pods)
        spent[-1] = spent[-1], (time.process_time() - start) / BASELINE_PODS
    ours, theirs = np.median(spent, axis=0)
    times = np.median([each / own for own, each in spent])
    print(f"{model.__name__}: k8slab {1e6 * ours:.1f} us per pod, baseline {1e6 * theirs:.1f} us: {times:.0f} times")
    names = simulation.cluster.names
    assert run.frames.pods["node"].tolist()[:BASELINE_PODS] == [names[row] for row in pods.chosen]
    check_answer(pods.chosen)
    if model is simpy_model:
        case = f"Simulate pods that arrive and finish on 5,000 nodes: the mean time for {BASELINE_PODS:,} pods"
        publish_against(
            "SimPy with NumPy",
            case,
            ours * BASELINE_PODS,
            theirs * BASELINE_PODS,
            limit=0.033,
            headline=Headline.SIMULATION,
        )
    assert_full_size(times > MIN_SPEEDUP)

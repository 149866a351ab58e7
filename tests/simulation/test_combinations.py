"""The tables of docs/reference/combinations.md say which features run together."""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import combinations
from typing import Any

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.runtime.input_summary import idle_settings
from k8slab.errors import InputError, PluginError
from tests.support.documentation import read

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

NODES = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 16, "memory": "64Gi", "label:pool": "main"})
JOB_NAMES = ["first", "second", "third", "fourth"]
JOBS = {"pod": JOB_NAMES, "job": JOB_NAMES, "tenant": "team", "cpu": 2, "memory": "1Gi", "duration_s": 20}
WEB = sim.Deployment("web", {"cpu": 1, "memory": "1Gi"}, replicas=2, load=sim.Load(cpu=1))


def kueue_object(kind: str, name: str, **spec: Any) -> dict[str, Any]:
    return {"apiVersion": "kueue.x-k8s.io/v1beta2", "kind": kind, "metadata": {"name": name}, "spec": spec}


def kueue(**flavor: Any) -> k8slab.Kueue:
    """Return one queue with enough quota for all jobs."""
    quotas = [{"name": "cpu", "nominalQuota": 32}, {"name": "memory", "nominalQuota": "128Gi"}]
    group = {"coveredResources": ["cpu", "memory"], "flavors": [{"name": "main", "resources": quotas}]}
    return k8slab.Kueue(
        [
            kueue_object("Topology", "nodes", levels=[{"nodeLabel": "kubernetes.io/hostname"}]),
            kueue_object("ResourceFlavor", "main", **flavor),
            kueue_object("ClusterQueue", "all", namespaceSelector={}, resourceGroups=[group]),
            kueue_object("LocalQueue", "team", clusterQueue="all"),
        ]
    )


@k8slab.batch_policy
def first_node(pods, feasible):
    return {pod: feasible[pod].argmax() for pod in range(len(pods))}


@dataclass
class Once:
    """A controller that acts once, while the job "first" runs."""

    name: str
    act: Callable[[sim.ClusterView, sim.ClusterActions], bool]
    succeeded: bool | None = None
    period = "5s"

    def reconcile(self, cluster, actions):
        if self.succeeded is None and cluster.time_s >= 10:
            self.succeeded = self.act(cluster, actions)


def move(cluster, actions):
    pod = cluster.pods(workload="web")[0]
    return actions.move(pod.name, "b" if pod.node == "a" else "a", live=True)


def move_job(cluster, actions):
    job = next(pod for pod in cluster.pods(phase="running") if pod.name.startswith("first"))
    return actions.move(job.name, "b" if job.node == "a" else "a", live=True)


def resize_job(cluster, actions):
    job = next(pod for pod in cluster.pods(phase="running") if pod.name.startswith("first"))
    return actions.resize(job.name, requests={"cpu": "500m"})


def resize_deployment(cluster, actions):
    return actions.resize("web", requests={"cpu": "500m"})


# The arguments of `Simulation` for each feature of the page. "columns" go to the table of jobs.
FEATURES: dict[str, dict[str, Any]] = {
    "a plain queue order": {"queue": "fcfs"},
    "any other queue policy": {"queue": "easy"},
    "gangs": {"columns": {"gang": [None, None, "pair", "pair"], "job": ["first", "second", "pair", "pair"]}},
    "elastic jobs": {"arrays": {"min_cores": [2, 1, 2, 2], "max_cores": [2, 4, 2, 2]}},
    "`kueue`": {"kueue": kueue()},
    "`checkpoints`": {"checkpoints": k8slab.Checkpoints("10s")},
    "`speed`": {"speed": sim.CpuContention()},
    "a batch policy": {"policy": first_node},
    "`schedulers`": {"schedulers": sim.Schedulers(count=2, decision_time="10ms")},
    "`start_delays`": {"start_delays": sim.ColdStarts("1s"), "columns": {"label:function": "one"}},
    "`actions.move` of a replica": {"controllers": [Once("move", move)]},
    "`actions.move` of a job": {"controllers": [Once("move-job", move_job)]},
    "`actions.resize` of a job": {"controllers": [Once("resize-job", resize_job)]},
    "`actions.resize` of a deployment": {"controllers": [Once("resize-deployment", resize_deployment)]},
    "dependencies": {"columns": {"depends_on": [None, "first", None, None]}},
    "workflows": {"columns": {"workflow": ["early", "early", "late", "late"]}},
    "`usage`": {"usage": sim.Usage(cpu=0.5)},
    "overcommit": {"cluster": NODES.with_overcommit(cpu=2), "usage": "workloads"},
    "`faults`": {"faults": [sim.ListedFailures(events=[{"at": "50s", "duration": "5s", "node": "b"}])]},
    "`store`": {"store": sim.Store()},
    "`horizontalautoscaler`": {"autoscalers": [sim.HorizontalAutoscaler("web", 2, 4)]},
    "`verticalautoscaler`": {"autoscalers": [sim.VerticalAutoscaler("web")]},
    "`clusterautoscaler`": {
        "autoscalers": [sim.ClusterAutoscaler(groups=[{"name": "extra", "instance_type": "general-4"}])]
    },
    "`karpenter`": {"autoscalers": [sim.Karpenter()]},
    "`descheduler`": {"autoscalers": [sim.Descheduler(period="30s")]},
}


def jobs(columns: dict[str, Any] | None = None, arrays: dict[str, Any] | None = None) -> k8slab.Workload:
    return k8slab.Workload.from_frame(JOBS | (columns or {})).with_arrays(**(arrays or {}))


def simulation(*features: dict[str, Any]) -> k8slab.Simulation:
    """Return four jobs and a Deployment, with the arguments of all these features."""
    arguments: dict[str, Any] = {}
    for feature in features:
        for key, value in feature.items():
            if isinstance(value, list):
                arguments[key] = arguments.get(key, []) + value
            elif isinstance(value, dict):
                arguments[key] = arguments.get(key, {}) | value
            else:
                arguments[key] = value
    workload = jobs(arguments.pop("columns", None), arguments.pop("arrays", None))
    return k8slab.Simulation(arguments.pop("cluster", NODES), [workload, WEB], **arguments)


def simulate(*features: dict[str, Any]) -> k8slab.Run:
    return simulation(*features).run("1m", progress=False)


def tables(page: str) -> list[list[list[str]]]:
    """Return the cells of each table by row, with the headings in the first row."""
    found = []
    for table in re.findall(r"(?:^\|.*\n)+", page, re.MULTILINE):
        headings, _, *rows = table.splitlines()
        found.append([[cell.strip() for cell in row.strip("|").split("|")] for row in (headings, *rows)])
    return found


PAGE = read("docs/reference/combinations.md").lower()
(_, *COLUMNS), *GRID = tables(PAGE)[0]
_, *REFUSED_PAIRS = tables(PAGE)[1]
_, *REFUSED_SETTINGS = tables(PAGE)[2]
_, *INEFFECTIVE_ROWS = tables(PAGE)[3]
OTHERS = re.split(r",\s", re.findall(r"with each other: (.*?)\.\n", PAGE, re.DOTALL)[0])
LISTED = [*(row[0] for row in GRID), *COLUMNS, *OTHERS]
REFUSED = {frozenset(row[:2]) for row in REFUSED_PAIRS} | {
    frozenset((feature, column))
    for feature, *cells in GRID
    for column, cell in zip(COLUMNS, cells, strict=True)
    if cell == "no"
}
PAIRS = list(combinations(LISTED, 2))


def ids(pair: Sequence[str]) -> str:
    return "+".join(pair).replace("`", "")


def test_page_lists_the_features_that_are_run():
    assert sorted(LISTED) == sorted(FEATURES)
    assert {cell for _, *cells in GRID for cell in cells} <= {"yes", "no"}
    assert set().union(*REFUSED) <= set(FEATURES)
    assert [row[0] for row in REFUSED_SETTINGS] == list(SETTINGS)


@pytest.mark.mostly_long
@pytest.mark.parametrize("pair", [pair for pair in PAIRS if frozenset(pair) not in REFUSED], ids=ids)
def test_allowed_pair_finishes_its_jobs_and_actions(pair):
    run = simulate(*(FEATURES[name] for name in pair))
    assert set(run.frames.jobs["status"]) == {"completed"}
    assert all(controller.succeeded for controller in run.controllers.values())


@pytest.mark.mostly_long
@pytest.mark.parametrize("pair", [pair for pair in PAIRS if frozenset(pair) in REFUSED], ids=ids)
def test_refused_pair_raises(pair):
    acts = any(name.startswith("`actions.") for name in pair)
    with pytest.raises(PluginError if acts else InputError) as caught:
        (simulate if acts else simulation)(*(FEATURES[name] for name in pair))
    assert isinstance(caught.value.__cause__ if acts else caught.value, InputError)


def stream_of(shapes: k8slab.Workload) -> k8slab.Simulation:
    stream = sim.PodStream("batch", shapes, sim.Poisson("10s"), sim.Exponential("10s"))
    return k8slab.Simulation(NODES, stream)


def replay(**settings: Any) -> k8slab.QueueComparison:
    return k8slab.replay(k8slab.datasets.example_trace(jobs=20), **settings)


# A call for each row of the table "Refused settings", and a part of its message.
SETTINGS: dict[str, tuple[Callable[[], object], str]] = {
    "`policy.with_order` in a simulation": (
        lambda: simulation({"policy": k8slab.policy("first-fit").with_order(lambda pods: pods.cpu_milli)}),
        "order",
    ),
    "backfilling with `preemption`": (
        lambda: k8slab.QueuePolicy(when_blocked="backfill", preemption="suspend"),
        "preemption requires when_blocked",
    ),
    "backfilling with `allocate`": (
        lambda: k8slab.QueuePolicy(when_blocked="backfill", allocate=lambda jobs, capacity: {}),
        "backfill",
    ),
    "a topology in both kueue and the queue policy": (
        lambda: simulation(
            {
                "kueue": kueue(topologyName="nodes", nodeLabels={"pool": "main"}),
                "queue": k8slab.QueuePolicy(topology=k8slab.Topology(["pool"])),
            }
        ),
        "topology",
    ),
    "gangs in a `podstream`": (lambda: stream_of(jobs(**FEATURES["gangs"])), "gang"),
    "elastic jobs in a `podstream`": (lambda: stream_of(jobs(**FEATURES["elastic jobs"])), "elastic"),
    "a network partition with checkpoints, speeds, elastic jobs, or a queue that preempts or allocates": (
        lambda: simulation(
            FEATURES["`speed`"],
            {"faults": [sim.ListedFailures(events=[{"at": 5, "node": "b", "effect": "partition"}])]},
        ),
        "partition",
    ),
    "overcommit without `usage`": (lambda: simulation({"cluster": NODES.with_overcommit(cpu=2)}), "need the argument"),
    "a load, a recorded cpu usage or a `responsetime` for a service of a `call_graph`": (
        lambda: simulate({"call_graph": sim.CallGraph(cpu_time={"web": "1ms"}, rate=1, goal="1s")}),
        "Remove its load",
    ),
    "a batch policy in `replay` with its default queues": (lambda: replay(policy=first_node), "batch"),
    "`schedulers` in `replay` with its default queues": (lambda: replay(**FEATURES["`schedulers`"]), "schedulers"),
    "`resample` with recorded usage": (
        lambda: replay(resample=2, block="10m", usage=pd.DataFrame({"job": ["1"], "cpu": [1]})),
        "usage",
    ),
}


@pytest.mark.mostly_long
@pytest.mark.parametrize("setting", SETTINGS)
def test_refused_setting_raises(setting):
    call, message = SETTINGS[setting]
    with pytest.raises(InputError, match=message):
        call()


TENANTS = jobs({"tenant": ["team", "team", "other", "other"], "arrival_s": [0, 1, 2, 3]})
# A value of each setting, the arguments with which it has no effect, and those with which it can have one.
INEFFECTIVE: dict[str, tuple[Any, dict[str, Any], dict[str, Any]]] = {
    "queue": ("easy", {"workload": WEB}, {}),
    "kueue": (kueue(), {"workload": WEB}, {"workload": jobs()}),
    "speed": (sim.CpuContention(), {"workload": WEB}, {}),
    "checkpoints": (k8slab.Checkpoints("10s"), {"workload": WEB}, {"workload": sim.Job("once", {"cpu": 1})}),
    "tenant_weights": ({"team": 2}, {"queue": "easy"}, {"queue": "drf"}),
    "load_factor": (2, {"workload": WEB}, {}),
}


def test_page_lists_the_settings_without_effect():
    assert [name for row in INEFFECTIVE_ROWS for name in re.findall(r"\w+", row[0])] == list(INEFFECTIVE)


@pytest.mark.parametrize("name", INEFFECTIVE)
def test_setting_is_refused_only_if_it_can_have_no_effect(name):
    value, without, with_effect = INEFFECTIVE[name]
    common = {"cluster": NODES, "workload": TENANTS}
    with pytest.raises(InputError, match=f"{name} has no effect"):
        k8slab.Simulation(**common | without | {name: value})
    with pytest.raises(InputError, match=f"{name} has no effect"):
        k8slab.Simulation(**common | without).replaced(**{name: value})
    assert name not in idle_settings([k8slab.Simulation(**common | with_effect | {name: value}).run("10s")])


def test_queue_orders_the_gangs_of_deployments_but_not_of_daemon_sets():
    nodes = k8slab.Cluster.from_frame({"node": ["n1", "n2"], "cpu": 4, "memory": "16Gi"})
    sizes = {"a": 1, "b": 2, "c": 1}
    gangs = [sim.Deployment(name, {"cpu": 4}, labels={"k8slab.io/gang": name}, replicas=sizes[name]) for name in sizes]
    for queue, expected in ("kubernetes", ["a-0", "c-0"]), ("fcfs", ["a-0"]):
        pods = k8slab.Simulation(nodes, gangs, queue=queue).run("1m").frames.pods
        assert pods["pod"][pods["node"].notna()].tolist() == expected
    with pytest.raises(InputError, match="queue has no effect"):
        k8slab.Simulation(nodes, sim.DaemonSet("agent", {"cpu": 1}, labels={"k8slab.io/gang": "a"}), queue="fcfs")


@pytest.mark.parametrize("own", [{"queue": lambda job: job.tenant_share}, {"speed": lambda job: 1 - job.tenant_share}])
def test_own_function_may_read_the_weights(own):
    assert k8slab.Simulation(NODES, TENANTS, tenant_weights={"team": 2}, **own).tenant_weights == {"team": 2}


def test_replay_shares_weights_only_with_a_queue_that_reads_them():
    with pytest.raises(InputError, match="tenant_weights has no effect"):
        k8slab.replay(TENANTS, NODES, tenant_weights={"team": 2})
    runs = k8slab.replay(TENANTS, NODES, ["easy", "drf"], tenant_weights={"team": 2}).runs
    assert "tenant weights" in runs["drf"].methods()
    assert "tenant weights" not in runs["easy"].methods()


def test_variants_share_a_setting():
    def run(queue, seed):
        return k8slab.Simulation(NODES, TENANTS, queue=queue, tenant_weights={"team": 2}, seed=seed).run("completion")

    assert len(k8slab.sweep(run, {"queue": ["easy", "drf"]}, seeds=1, workers=1).means()) == 2
    assert "tenant weights" not in run("drf", 0).simulation.replaced(queue="easy").run("1m").methods()


def weighted_run(queue, seed):
    return k8slab.Simulation(NODES, TENANTS, queue=queue, tenant_weights={"team": 2}, seed=seed).run("1m").metrics


def weighted_copy(queue, seed):
    base = k8slab.Simulation(NODES, TENANTS, tenant_weights={"team": 2}, seed=seed)
    return base.replaced(queue=queue).run("1m")


def weighted_replay(queue, seed):
    return k8slab.replay(TENANTS, NODES, queue=queue, tenant_weights={"team": 2}, seed=seed, workers=1)


def nested_sweep(queue, seed):
    return k8slab.sweep(weighted_run, {"queue": [queue]}, seeds=[seed], workers=1)


@pytest.mark.parametrize("function", [weighted_run, weighted_copy, weighted_replay, nested_sweep])
def test_sweep_refuses_a_setting_only_if_no_combination_uses_it(function):
    with pytest.raises(InputError, match="tenant_weights has no effect, because the queue") as refusal:
        k8slab.sweep(function, {"queue": ["easy", "fcfs"]}, seeds=50, workers=1)
    assert refusal.value.partial.frame["seed"].tolist() == [0, 0]
    for queues in (["easy", "drf"], ["drf", "easy"]):
        assert k8slab.sweep(function, {"queue": queues}, seeds=1, workers=1).failures.empty


def test_sweep_refuses_a_setting_that_only_later_combinations_give(tmp_path):
    def run(factor, seed):
        return k8slab.Simulation(NODES, WEB, load_factor=factor, seed=seed).run("10s")

    for _ in range(2):  # The second call finds all runs in the folder.
        with pytest.raises(InputError, match="load_factor has no effect"):
            k8slab.sweep(run, {"factor": [1, 2]}, seeds=1, workers=1, out=tmp_path)


@pytest.mark.parametrize(("queue", "starts"), [(None, [0, 30, 60, 80]), ("sjf", [0, 60, 40, 30])])
def test_replay_orders_the_jobs_that_kueue_admits(queue, starts):
    node = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 2, "memory": "64Gi"})
    trace = jobs({"arrival_s": [0, 1, 2, 3], "duration_s": [30, 30, 20, 10]})
    result = k8slab.replay(trace, node, kueue=kueue(), **({"queue": queue} if queue else {}))
    assert result.jobs["start_s"].tolist() == starts

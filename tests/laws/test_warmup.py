"""Every metric has a rule in `warmup_laws`, and a study in which a warm-up changes it."""

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis import Elasticity, Energy, ResponseTime, Traffic
from k8slab.domain.metrics.run_metrics import DEFINITIONS
from k8slab.domain.metrics.study_metrics import family_of
from k8slab.experiments.runtime.scenario_reporters import REPORTERS
from tests.laws.evidence import differ
from tests.laws.facts import facts_of
from tests.laws.studies import FIRST_WITH_ACTIONS, draw
from tests.laws.warmup_laws import Split, rule_of
from tests.support import bad_designs as bad

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

END_S = 3600
# No event happens at this time.
START_S = 1200.0007
# These ends of a warm-up lie well within the steps of each reporter, and shortly after a change of the load.
OFF_GRID_S = [707.0007, 1931.0007]
ZONE = "label:topology.kubernetes.io/zone"
# Only replays and runs to completion have these. tests/experiments/test_warmup.py checks them.
OF_REPLAYS = {"jobs_stranded", "unstarted_wait_max", "warmup_jobs_unfinished"}
# With the studies below, these cover all metrics.
SEEDS = [9, 25, 26, 32, 35, 50, 51, 54, 59, FIRST_WITH_ACTIONS + 3, FIRST_WITH_ACTIONS + 4]


def nodes(count, cpu=4):
    names = [f"n{number}" for number in range(count)]
    return k8slab.Cluster.from_frame({"node": names, "cpu": cpu, "memory": "16Gi", ZONE: list("xxyy")[:count]})


def pods(arrival_s, **columns):
    table = {"pod": [f"p{row}" for row in range(len(arrival_s))], "cpu": 1, "memory": "1Gi", "arrival_s": arrival_s}
    return k8slab.Workload.from_frame(table | columns)


def measured_service():
    load = pd.Series([1, 5.5, 2, 3, 1.5, 2.5], index=range(0, END_S, 600))
    parts = [
        sim.Deployment("web", {"cpu": 1}, limits={"cpu": 1}, replicas=2, load=load, startup="40s"),
        sim.Deployment("db", {"cpu": 1}, replicas=4),
        sim.Deployment("cache", {"cpu": 0, "memory": "1Gi"}, load=sim.Load(cpu=0.5)),
    ]
    flows = pd.DataFrame({"source": ["web"], "destination": "db", "bytes_per_second": 1e6})
    reporters = [
        Elasticity("web"),
        ResponseTime("web", "20ms", "200ms"),
        Energy({"node_type": ["*"], "idle_watts": 50, "max_watts": 200}, 300),
        Traffic(flows, price_between_zones=0.02),
    ]
    return k8slab.Simulation(nodes(4), parts, autoscalers=[sim.HorizontalAutoscaler("web", 2, 8)], reporters=reporters)


def early_surge_of_requests():
    rate = pd.Series([5, 70, 5], index=[0, 300, 400])
    calls = {"source": ["web"], "destination": ["db"]}
    graph = sim.CallGraph(calls, cpu_time="20ms", rate=rate, goal="1s", timeout="2s")
    parts = [sim.Deployment(name, {"cpu": 1}, limits={"cpu": 1}) for name in ("web", "db")]
    return k8slab.Simulation(nodes(2), parts, call_graph=graph)


def service_that_changes_zones():
    """During each warm-up of `OFF_GRID_S`, the load falls and a replica of db moves, within one step of 5 minutes."""
    load = pd.Series([3.5, 0.5, 3, 1], index=[0, 690, 1300, 1900])
    # If both ends of a flow moved within a step, its traffic would not be the sum of those of the step's parts.
    in_x = {"nodeSelector": {ZONE[6:]: "x"}}
    web = sim.Deployment("web", {"cpu": 2}, replicas=2, load=sim.RecordedLoad(load, gaps="hold"), spec=in_x)
    health = sim.Health(drains=[sim.Drain(node=f"n{node}", at=at, uncordon=50) for node, at in ((2, 650), (3, 1850))])
    parts = [web, sim.Deployment("db", {"cpu": 1}, replicas=2)]
    return k8slab.Simulation(nodes(4), parts, health=health, reporters=measured_service().reporters)


def early_and_late_incidents():
    """Each of two Jobs fails in a drain, and each of two drains is blocked."""
    jobs = [
        sim.Job(f"job-{at}", {"cpu": 3}, durations=300, backoff_limit=0, at=at, spec={"nodeSelector": {ZONE[6:]: "x"}})
        for at in (10, 1500)
    ]
    web = sim.Deployment("web", {"cpu": 1}, labels={"app": "web"}, spec={"nodeSelector": {ZONE[6:]: "y"}})
    drains = [sim.Drain(node="n0", at=at, uncordon=100) for at in (70, 1560)]
    drains += [sim.Drain(node="n2", at=at, uncordon=100) for at in (300, 2000)]
    health = sim.Health(drains=drains, budgets=[sim.DisruptionBudget(name="web", workload="web", max_unavailable=0)])
    return k8slab.Simulation(
        nodes(3), [*jobs, web, pods([5, 1300], duration_s=20, cpu=[9, 9])], health=health, policy="first-fit"
    )


def stuck_rollout():
    update = sim.WorkloadUpdate("web", at=60, requests={"cpu": 9})
    return k8slab.Simulation(nodes(1), sim.Deployment("web", {"cpu": 1}, replicas=2), updates=[update])


def overfilled_node():
    return k8slab.Simulation(nodes(1), pods([0, 0, 2000], cpu=3, duration_s=10), policy=bad.OVERFILLING)


def overloaded_node():
    workload = pods([0, 30, 2000, 2030], cpu=3, duration_s=[100, 60, 100, 20])
    return k8slab.Simulation(nodes(1).with_overcommit(cpu=2), workload, usage="workloads", fixed_durations=True)


def early_backlog():
    """The waits grow until the last arrival, but few pods arrive after the warm-up."""
    return k8slab.Simulation(nodes(1), pods(range(0, 1300, 10), duration_s=80))


def tenants_with_deadlines():
    arrival_s = [0, 0, 20, 30, 1500, 1500, 1600, 1700]
    jobs = {"job": list("abcdefgh"), "submit_s": arrival_s, "duration_s": [200, 90, 50, 70, 300, 20, 80, 60]}
    jobs |= {"tenant": list("uvuvuuvu"), "cpu": 4, "deadline_s": [at + 150 for at in arrival_s]}
    _, workload = k8slab.datasets.load_trace(pd.DataFrame(jobs)).pool(processors=4)
    return k8slab.Simulation(nodes(1), workload, queue="srtf")


def hungry_jobs():
    usage = sim.Usage(memory=2.2)
    requests = {"memory": "8Gi"}
    jobs = [sim.Job(f"job-{at}", requests, durations=99, backoff_limit=0, usage=usage, at=at) for at in (10, 1500)]
    return k8slab.Simulation(nodes(1), jobs, usage="workloads")


def workflows():
    """The second workflow is cut off by the end of the run, and so is the last."""
    stages = {
        "job": list("abcdefg"),
        "workflow": list("ppqrrst"),
        "depends_on": [None, "a", None, None, "d", None, None],
    }
    return k8slab.Simulation(
        nodes(1), pods([0, 0, 50, 1500, 1500, 1600, 3520], duration_s=[10, 490, 9000, 30, 70, 5, 200], **stages)
    )


def shortage_of_nodes():
    machine = sim.InstanceType(name="small", resources={"cpu": 1, "memory": "4Gi"}, price_per_hour=1)
    group = sim.NodeGroup(name="pool", instance_type=machine, initial=1, min_size=1, max_size=3, labels={"tier": "a"})
    return k8slab.Simulation(
        sim.cluster_of([group]),
        pods([0, 5, 2000], duration_s=[400, 400, 50]),
        autoscalers=[sim.ClusterAutoscaler([group])],
        faults=[sim.UnavailableOfferings(at=0, duration=600, nodes={"tier": "a"})],
    )


def failed_move():
    stepped = k8slab.Simulation(nodes(2), pods([0, 2000]), policy="first-fit").start(END_S).advance(60)
    stepped.actions.move("p0", "n1")
    stepped.actions.cordon("n1")
    return stepped.finish().simulation


STUDIES = [
    measured_service, early_and_late_incidents, stuck_rollout, overfilled_node, overloaded_node, early_backlog,
    tenants_with_deadlines, hungry_jobs, workflows, shortage_of_nodes, failed_move, early_surge_of_requests,
]  # fmt: skip


UNSETTLED = (early_backlog, workflows)


def splits():
    for study in STUDIES:
        yield study.__name__, Split(study().run(END_S, progress=False), START_S, is_settled=study not in UNSETTLED)
    for seed in SEEDS:
        facts = facts_of(draw(seed))
        yield seed, Split(facts.run, round(facts.end / 3, 3) + 0.0007)


def test_every_metric_has_a_rule():
    examples = (name.replace("<name>", "").replace("<resource>", "cpu") for name in DEFINITIONS.keys() - OF_REPLAYS)
    assert [name for name in examples if not rule_of(name)] == []


def test_one_study_has_every_built_in_reporter():
    assert {type(reporter).__name__ for reporter in measured_service().reporters} == set(REPORTERS.values())


@pytest.mark.long
@pytest.mark.parametrize("start_s", OFF_GRID_S)
@pytest.mark.parametrize("study", [measured_service, service_that_changes_zones])
def test_reporters_leave_out_a_warmup_that_ends_within_a_step(study, start_s):
    split = Split(study().run(END_S, progress=False), start_s, is_settled=True)
    assert [f"{name}: {evidence}" for name, evidence in split.violations() if evidence] == []


@pytest.mark.long
def test_warmup_changes_every_metric_by_its_rule():
    violations, changed = [], set()
    for study, x in splits():
        violations += [f"{study}, {name}: {evidence}" for name, evidence in x.violations() if evidence]
        changed |= {family_of(name) for name, value in x.whole.items() if differ(x.late.get(name, 0), value)}
    assert violations == []
    # A warm-up never hides a growing backlog, and none of these runs has one that only a warm-up reveals.
    assert DEFINITIONS.keys() - changed == OF_REPLAYS | {"backlog_grows"}

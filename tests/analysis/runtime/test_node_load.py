"""Shares and totals of a run while nodes are down, cordoned or booting."""

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.jobs.job_frames import tenant_shares
from k8slab.analysis.runtime.node_load import NodeChanges
from k8slab.domain.cluster.columns import NEVER
from k8slab.simulation.runtime.history import Outages
from tests.support.simulation.small_inputs import nodes, pods

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
WEB = sim.Deployment("web", {"cpu": "2"}, replicas=4)
SECOND = 10**9


def outage(*names, at=1000, duration=9000, **fields):
    return [sim.ListedFailures(events=[{"node": name, "at": at, "duration": duration, **fields} for name in names])]


def shares(run, at_s):
    """Return the running pods and the requested and used CPU in the bin of 10 s that starts at a time."""
    row = run.frames.utilization.iloc[at_s // 10]
    return pytest.approx([row["pods_running"], row["cpu_requested_percent"], row["cpu_used_percent"]])


@pytest.mark.long
def test_pods_on_a_machine_that_is_off_use_nothing_and_count_until_it_is_noticed():
    run = k8slab.Simulation(nodes(2), WEB, faults=outage("n0")).run(3360)
    assert [shares(run, at_s) for at_s in (990, 1000, 3350)] == [[4, 100, 60], [2, 100, 30], [2, 100, 60]]
    assert run.metrics["running_mean"][0] == pytest.approx(2 + 2 * 1000 / 3360)
    assert run.metrics["cpu_requested_mean"][0] == pytest.approx(100)
    usage = run.node_usage(1000).query("node == 'n0'")
    assert usage["cpu_used_percent"].tolist() == pytest.approx([60, 0, 0, 0])
    assert usage["cpu_requested_percent"].tolist() == pytest.approx([100] * 4)


@pytest.mark.long
def test_load_moves_to_the_other_replicas_once_the_outage_is_noticed():
    web = sim.Deployment("web", {"cpu": "2"}, replicas=4, load=sim.Load(cpu=2))
    run = k8slab.Simulation(nodes(2), web, faults=outage("n0")).run(3360)
    assert [shares(run, at_s) for at_s in (990, 1000, 3350)] == [[4, 100, 25], [2, 100, 12.5], [2, 100, 50]]
    # For the 50 s until the detection, half of the load still goes to the failed node.
    assert run.node_usage(1000)["cpu_used_percent"].tolist() == pytest.approx([25, 0, 0, 0, 25, 48.75, 50, 50])
    both = k8slab.Simulation(nodes(2), web, faults=outage("n0", "n1")).run(3360)
    assert shares(both, 1000) == [0, 100, 0]


@pytest.mark.long
def test_pods_that_a_budget_keeps_on_a_cordoned_node_run_but_do_not_count_in_the_shares():
    budget = sim.DisruptionBudget(name="pdb", workload="web", max_unavailable=0)
    health = sim.Health(drains=[sim.Drain(node="n0", at=1000)], budgets=[budget])
    assert shares(k8slab.Simulation(nodes(2), WEB, health=health).run(3360), 2000) == [4, 100, 60]


@pytest.mark.long
def test_booting_node_counts_from_its_join():
    machine = sim.InstanceType(name="m", resources={"cpu": 4, "memory": "8Gi"}, price_per_hour=1, boot="90s")
    groups = [sim.NodeGroup(name="g", instance_type=machine, initial=1, max_size=2)]
    scalers = [sim.ClusterAutoscaler(groups=groups)]
    run = k8slab.Simulation(sim.cluster_of(groups), pods(name=list("ab"), cpu=[4, 2]), autoscalers=scalers).run(3360)
    assert [shares(run, at_s) for at_s in (90, 100)] == [[1, 100, 100], [2, 75, 75]]
    assert not len(run.history.outages.node)


@pytest.mark.long
def test_jobs_on_an_unready_node_count_for_neither_utilization_nor_tenants():
    workload = pods(name=list("ab"), cpu=4, duration_s=9000)
    run = k8slab.Simulation(nodes(2), workload, queue="fcfs", faults=outage("n0", at=100)).run(300)
    assert run.metrics["cpu_utilization"][0] == pytest.approx(100)
    assert tenant_shares(run.frames.job_outcomes, np.array([0, 100, 300]) * SECOND) == pytest.approx(1)


def test_outages_of_the_history_last_from_a_cordon_to_its_end():
    health = sim.Health(drains=[sim.Drain(node="n0", at=10, uncordon=20), sim.Drain(node="n1", at=50)])
    node, start_ns, end_ns = k8slab.Simulation(nodes(3), WEB, health=health).run(200).history.outages
    assert (node.tolist(), start_ns.tolist(), end_ns[1]) == ([0, 1], [10 * SECOND, 50 * SECOND], NEVER)
    assert 30 * SECOND <= end_ns[0] < NEVER


@pytest.mark.parametrize("seed", range(5))
def test_changes_outside_outages_match_a_sum_at_each_time(seed):
    rng = np.random.default_rng(seed)
    changes = NodeChanges(np.sort(rng.integers(0, 20, 30)), rng.integers(0, 4, 30), rng.integers(-5, 6, 30))
    start = rng.integers(0, 20, 5)
    outages = Outages(rng.integers(0, 3, 5), start, np.append(start[:4] + rng.integers(1, 8, 4), NEVER))
    expected = []
    for now in range(30):
        out = outages.node[(outages.start_ns <= now) & (now < outages.end_ns)]
        expected.append(changes.change[(changes.at_ns <= now) & ~np.isin(changes.node, out)].sum())
    assert changes.outside(outages).total().value_at(np.arange(30)).tolist() == expected


def test_load_that_exceeds_the_remaining_nodes_uses_all_of_them_and_no_more():
    web = sim.Deployment("web", {"cpu": "2"}, replicas=4, load=sim.Load(cpu=6))
    run = k8slab.Simulation(nodes(2), web, faults=outage("n0")).run(3360)
    assert [shares(run, at_s) for at_s in (990, 3350)] == [[4, 100, 75], [2, 100, 100]]

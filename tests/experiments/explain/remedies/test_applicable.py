"""The recommended remedy is one that an operator can set, holds on further seeds, and does what its label says."""

from dataclasses import replace

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from tests.support.kueue.manifests import group, jobs, kueue_object, team

pytestmark = pytest.mark.long
SPOT = {"karpenter.sh/capacity-type": "spot"}
BOX = sim.InstanceType(name="box", resources={"cpu": 4, "memory": "8Gi"}, price_per_hour=1, boot="90s")


def nodes(count, cpu=4):
    return k8slab.Cluster.from_frame({"node": [f"n{row}" for row in range(count)], "cpu": cpu, "memory": "8Gi"})


def bursts(*arrivals_s):
    return jobs(*[(f"p{number}", "a", at_s, 120, 4) for number, at_s in enumerate(arrivals_s)])


def tested(run, *name):
    """Return the remedies by label, after checking that the code of the first gives the promised wait."""
    found = run.remedies(*name, workers=1)
    changed = eval(found["code"][0], {"k8slab": k8slab, "run": run}).other
    waits = changed.frames.jobs.set_index("job")["total_wait_s"]
    assert (waits[name[0]] if name else waits.sum()) == pytest.approx(found["wait_s"][0])
    assert found["recommended"][0]
    return found.set_index("remedy")


tested.__test__ = False


def autoscaled(autoscaler, workload, **settings):
    cluster = sim.cluster_of(autoscaler.groups)
    return k8slab.Simulation(cluster, workload, autoscalers=[autoscaler], **settings).run("20m")


def test_bursts_under_karpenter_get_a_later_consolidation_and_not_a_faster_boot():
    karpenter = sim.Karpenter(node_pools=[sim.NodePool(instance_types=[BOX], initial={"box": 1})])
    found = tested(autoscaled(karpenter, bursts(0, 400, 800)))
    assert (found.index[0], found["wait_s"].iloc[0]) == ("consolidate_after=15m", 0)
    assert found.loc["1 static node of default.box", "wait_s"] == 0
    assert found.index[~found["applicable"]].str.startswith("a boot time").all()
    assert not found["applicable"].iloc[-1]


def test_first_burst_gets_spare_nodes_at_their_price():
    autoscaler = sim.ClusterAutoscaler(groups=[sim.NodeGroup(name="g", instance_type=BOX, min_size=1)])
    best = tested(autoscaled(autoscaler, bursts(600, 600))).iloc[0]
    # The second node was launched by the scan at 610 s, and now runs from the start.
    assert (best.name, best["wait_s"]) == ("min_size=2 for g", 0)
    assert best["cost_change"] == pytest.approx(610 / 3600)


@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    "autoscaler",
    [
        sim.Karpenter(node_pools=[sim.NodePool(instance_types=[replace(BOX, labels=SPOT)])]),
        sim.Karpenter(node_pools=[sim.NodePool(instance_types=[BOX], labels=SPOT)]),
        sim.ClusterAutoscaler(groups=[sim.NodeGroup(name="g", instance_type=BOX, labels=SPOT)]),
    ],
)
def test_spot_shortage_gets_a_fallback_that_is_unused_without_a_shortage(autoscaler):
    run = autoscaled(autoscaler, bursts(60), faults=[sim.UnavailableOfferings(at=0, duration="1h", nodes=SPOT)])
    row = tested(run).loc["a fallback to on-demand nodes at 3 times the spot price"]
    assert row["wait_removed_percent"] > 80
    calm = run.simulation.replaced(faults=[])
    changed = calm.replaced(**sim.changes.on_demand_fallback(calm))
    assert changed.run("20m").metrics["cost"] == calm.run("20m").metrics["cost"]


def under_kueue(cluster, workload, *queues):
    kueue = k8slab.Kueue([kueue_object("ResourceFlavor", "std"), *queues])
    return k8slab.Simulation(cluster, workload, kueue=kueue).run("completion")


def test_quota_that_equals_the_nodes_grows_with_them():
    best = tested(under_kueue(nodes(1), bursts(0, 0), *team("a", group(std=4)))).iloc[0]
    assert (best.name, best["wait_s"]) == ("1 more node, added to the quota of a", 0)


@pytest.mark.ci_cases(2)
@pytest.mark.parametrize(
    ("cohort", "limits", "label"),
    [
        ("", None, "one cohort for all ClusterQueues"),
        ("other", None, "one cohort for all ClusterQueues"),
        ("all", {"borrowingLimit": 0}, "no borrowing or lending limits"),
    ],
)
def test_idle_quota_of_another_queue_is_borrowed(cohort, limits, label):
    queues = [*team("a", group(std=4, limits=limits), cohortName=cohort), *team("b", group(std=4))]
    assert tested(under_kueue(nodes(2), bursts(0, 0), *queues)).loc[label, "wait_s"] == 0


def starved():
    """Return jobs of which one always holds one of two nodes until 1,200 s, and a gang that needs both."""
    rows = [(f"small-{number}", 100 * number, 150, 1, 4) for number in range(12)] + [("wide", 10, 50, 2, 4)]
    table = pd.DataFrame(rows, columns=["job", "submit", "duration", "pods", "cpu"]).assign(tenant="a")
    return k8slab.datasets.load_trace(table).workload(nodes(2))


def test_starved_gang_is_overtaken_and_gets_backfilling():
    run = k8slab.Simulation(nodes(2), starved()).run("completion")
    assert run.explain("wide").cause == "overtaken"
    assert tested(run, "wide").loc["the queue easy", ["wait_s", "cost_change_percent"]].tolist() == [140, 0]


def test_starved_gang_under_kueue_gets_strict_fifo():
    run = under_kueue(nodes(2), starved(), *team("a", group(std=8)))
    assert tested(run, "wide").loc["StrictFIFO", "wait_s"] == 140


def random_run():
    sizes = k8slab.Workload.from_frame({"pod": ["s", "m", "l"], "cpu": [1, 2, 3], "memory": "1Gi"})
    stream = sim.PodStream("job", sizes, sim.Poisson(every="60s"), sim.Exponential("4m"))
    return k8slab.Simulation(nodes(2), stream, seed=3).run("40m")


def test_range_is_that_of_the_printed_change_on_the_next_seeds():
    run = random_run()
    found = run.remedies(workers=1, max_runs=1)
    best = found.iloc[0]
    percents = []
    for seed in range(4, 9):
        simulation = run.simulation.replaced(seed=seed)
        before, after = (item.run("40m") for item in (simulation, simulation.replaced(cluster=nodes(3))))
        percents.append(100 * (1 - after.frames.pods["pending_s"].sum() / before.frames.pods["pending_s"].sum()))
    assert (best["remedy"], best["seed_check"], best["further_seeds"]) == ("1 more node", "confirmed", 5)
    assert [best["further_low_percent"], best["further_high_percent"]] == pytest.approx([min(percents), max(percents)])
    assert f"On 5 further seeds, it removes {min(percents):.0f} to " in found.text
    assert found.table().columns[-1] == "on further seeds"


def test_pod_of_a_random_stream_is_not_compared_with_its_namesake():
    run = random_run()
    found = run.remedies(run.longest_waits()["name"][0], workers=1, max_runs=1)
    assert "This may be chance: other seeds do not have the same pod." in found.text

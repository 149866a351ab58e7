"""Which pods a drain by Karpenter evicts and waits for, and when."""

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.domain.node_autoscaling.disruption_labels import DO_NOT_DISRUPT

BOX = sim.InstanceType(name="box", resources={"cpu": 8, "memory": "32Gi"}, price_per_hour=1.0, boot="10s")
PROTECTED = {DO_NOT_DISRUPT: "true"}
TOLERATION = "karpenter.sh/disrupted:NoSchedule"
SYSTEM_CRITICAL = 2_000_000_000
# The age of the first node, which therefore expires after 10 s. Its replacement does not expire during a run.
AGES = {"default.box-0": 3590}
BEGINS_S = 10


def pod(name, grace_s=30, **options):
    return sim.Deployment(name, {"cpu": 1}, spec={"terminationGracePeriodSeconds": grace_s}, **options)


def blocking_budget(workload):
    return sim.Health(budgets=[sim.DisruptionBudget(name=workload, workload=workload, max_unavailable=0)])


def simulate(karpenter, workloads, until, **settings):
    simulation = k8slab.Simulation(
        sim.cluster_of(karpenter.groups), workloads, autoscalers=[karpenter], policy="first-fit", **settings
    )
    run = simulation.run(until, progress=False)
    run.world.state.check()
    return run


def expire(*workloads, deadline=None, until="150s", **settings):
    pool = sim.NodePool(
        instance_types=[BOX],
        initial={"box": 1},
        expire_after="1h",
        consolidate_after="Never",
        termination_grace_period=deadline,
    )
    return simulate(sim.Karpenter(node_pools=[pool], node_ages=AGES), list(workloads), until, **settings)


def evicted_s(run):
    """Return by workload how long after the start of the drain its pod was evicted or deleted."""
    rows = run.frames.healing.query("action == 'evict'")
    return {row.pod.split("-")[0]: row.time_ns / 1e9 - BEGINS_S for row in rows.itertuples()}


def removed_s(run):
    """Return how long after the start of the drain the node was removed, or None."""
    first = run.frames.node_intervals.iloc[0]
    return first["ended_s"] - BEGINS_S if first["end"] == "removed" else None


@pytest.mark.long
def test_drain_skips_only_the_pod_with_do_not_disrupt_and_waits_for_it():
    run = expire(pod("web"), pod("runner", labels=PROTECTED))
    assert evicted_s(run) == {"web": 0}
    assert removed_s(run) is None
    assert "drained" not in set(run.frames.healing["action"])


@pytest.mark.long
def test_pod_is_evicted_when_its_protection_ends():
    run = expire(pod("web"), pod("runner", labels={DO_NOT_DISRUPT: "1m"}))
    assert evicted_s(run) == {"web": 0, "runner": 50}
    assert removed_s(run) == 80


def test_budget_still_applies_beside_a_protected_pod():
    run = expire(pod("web"), pod("runner", labels=PROTECTED), health=blocking_budget("web"), until="30s")
    assert run.frames.healing["action"].tolist() == ["refuse"]


@pytest.mark.mostly_long
@pytest.mark.parametrize(("tolerations", "expected_s"), [((), None), ([TOLERATION], 0)])
def test_node_waits_for_a_protected_daemon_set_pod_unless_it_tolerates_the_taint(tolerations, expected_s):
    agent = sim.DaemonSet("agent", {"cpu": 1}, labels=PROTECTED, tolerations=tolerations)
    assert removed_s(expire(agent, until="1m")) == expected_s


@pytest.mark.long
@pytest.mark.parametrize(
    "options",
    [
        {"tolerations": [TOLERATION]},
        {"tolerations": [{"operator": "Exists"}]},
        {"tolerations": [TOLERATION], "labels": PROTECTED},
    ],
)
def test_pod_that_tolerates_the_taint_is_not_evicted_and_ends_with_its_node(options):
    run = expire(pod("web"), pod("proxy", grace_s=100, **options), deadline="40s", until="1m")
    assert evicted_s(run) == {"web": 0}
    assert removed_s(run) == 30
    proxies = run.frames.pod_intervals.query("pod.str.startswith('proxy')")
    assert proxies["end_s"].tolist() == [BEGINS_S + 30, 60]


@pytest.mark.long
def test_budget_of_a_tolerating_pod_does_not_keep_it_from_getting_a_new_node():
    run = expire(
        pod("proxy", tolerations=[TOLERATION]), pod("runner", labels=PROTECTED), health=blocking_budget("proxy")
    )
    assert run.metrics["nodes_launched"][0] == 1


@pytest.mark.long
@pytest.mark.parametrize(("tolerations", "removed"), [([TOLERATION], 1), ((), 0)])
def test_budget_of_a_tolerating_pod_does_not_block_consolidation(tolerations, removed):
    small = sim.InstanceType(name="small", resources={"cpu": 2, "memory": "8Gi"}, price_per_hour=0.2, boot="10s")
    karpenter = sim.Karpenter(node_pools=[sim.NodePool(instance_types=[BOX, small], initial={"box": 1})])
    run = simulate(karpenter, pod("proxy", tolerations=tolerations), "90s", health=blocking_budget("proxy"))
    assert run.metrics["nodes_removed"][0] == removed


@pytest.mark.long
def test_each_pod_is_deleted_its_own_grace_period_before_the_deadline():
    held = [pod("slow", grace_s=63), pod("runner", labels=PROTECTED), pod("quick", grace_s=0, labels=PROTECTED)]
    run = expire(*held, deadline="100s", health=blocking_budget("slow"))
    assert evicted_s(run) == {"slow": 37, "runner": 70, "quick": 100}
    assert removed_s(run) == 100


@pytest.mark.long
def test_grace_period_that_is_longer_than_the_deadline_is_cut_short():
    run = expire(pod("slow", grace_s=600), deadline="40s", health=blocking_budget("slow"), until="1m")
    assert evicted_s(run) == {"slow": 0}
    assert removed_s(run) == 40


def test_deadline_cuts_short_a_pod_that_was_already_terminating():
    class ScaleToZero:
        period = "5s"

        def reconcile(self, cluster, actions):
            actions.scale("slow", 0)

    assert removed_s(expire(pod("slow", grace_s=600), deadline="40s", controllers=[ScaleToZero()], until="1m")) == 40


@pytest.mark.long
def test_system_critical_pod_is_evicted_after_the_others_are_gone():
    run = expire(pod("web"), pod("dns", priority=SYSTEM_CRITICAL), until="80s")
    assert evicted_s(run) == {"web": 0, "dns": 30}
    assert removed_s(run) == 60

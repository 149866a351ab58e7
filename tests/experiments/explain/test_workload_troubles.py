"""The answer for a workload starts with what is wrong."""

import pytest

import k8slab
from k8slab import simulation as sim
from tests.support.simulation.small_inputs import nodes, pods

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
API = sim.Deployment("api", {"cpu": "1"}, replicas=2, startup="20s")
HEALTHY = "had 2 pods on nodes, of 2 desired."
REJECTED = "could not create pods, because admission rejected them: exceeded quota 'quota': requests.cpu."


def run(*others, until=1000, **settings):
    return k8slab.Simulation(nodes(2), [*others, API], **settings).run(until)


def said(result, at=None):
    return result.explain("api", at).answer.partition(", Deployment api ")[2]


def quota(cores):
    return [sim.Namespace(name="default", quotas=[sim.Quota(hard={"requests.cpu": cores})])]


@pytest.mark.long
def test_quota_is_named_while_it_rejects_pods():
    updates = [sim.WorkloadUpdate("api", at=100, replicas=3), sim.WorkloadUpdate("api", at=300, replicas=2)]
    result = run(namespaces=quota("2"), updates=updates)
    assert said(result, 99) == HEALTHY
    assert said(result, 100).startswith(f"{REJECTED} The Deployment had 2 pods on nodes, of 3 desired.")
    assert said(result, 300).startswith(HEALTHY)


@pytest.mark.long
def test_quota_is_named_while_it_rejects_the_surge_of_a_rollout():
    other = pods(name=["other"], cpu=1, duration_s=200)
    result = run(other, namespaces=quota("3"), updates=[sim.WorkloadUpdate("api", at=100, restart=True)])
    assert said(result, 199).startswith(
        f"{REJECTED} The Deployment had an unfinished rollout of revision 2, which began at 1m 40s."
    )
    assert said(result) == HEALTHY
    events = [event.partition(":")[0] for event in result.explain("api").history["event"]]
    assert [event for event in events if "Create" in event][:2] == ["FailedCreate", "CreateResumed"]


@pytest.mark.long
def test_rollout_is_stuck_from_its_deadline_until_it_goes_on():
    result = run(updates=[sim.WorkloadUpdate("api", at=100, startup=700)], until=2000)
    rollout = "rollout of revision 2, which began at 1m 40s"
    assert said(result, 699).startswith(
        f"had an unfinished {rollout}. The Deployment had 1 unready pod, still starting (api-2)."
    )
    assert said(result, 700).startswith(f"had a stuck {rollout} and exceeded its progress deadline at 11m 40s.")
    assert said(result, 900).startswith(f"had an unfinished {rollout}.")
    assert said(result) == HEALTHY


@pytest.mark.long
def test_paused_rollout_is_held():
    updates = [sim.WorkloadUpdate("api", at=100, restart=True), sim.WorkloadUpdate("api", at=101, paused=True)]
    assert "and is held by a pause" in said(run(updates=updates))


@pytest.mark.long
def test_pods_are_unready_while_they_start_and_while_their_node_is_down():
    result = run(
        faults=[sim.ListedFailures(events=[{"node": "n0", "at": 100, "duration": 100}])], until=220, start_ready=False
    )
    assert said(result, 19).startswith("had 2 unready pods, still starting (api-0 and api-1).")
    assert said(result, 20) == said(result, 99) == HEALTHY
    assert said(result, 100).startswith("had 1 unready pod, on a node that was down (api-")


@pytest.mark.long
def test_node_is_no_longer_down_at_the_time_of_its_recovery():
    result = run(faults=[sim.ListedFailures(events=[{"node": "n0", "at": 100, "duration": 10}])], until=220)
    assert said(result, 109).startswith("had 1 unready pod, on a node that was down (api-")
    assert said(result, 110).startswith("had 1 unready pod, still starting (api-")
    assert said(result, 130) == HEALTHY


def test_pod_that_becomes_ready_as_the_run_ends_is_ready():
    assert said(run(until=20)) == HEALTHY


class Grower:
    name = "grower"
    period = "100s"

    def reconcile(self, cluster, actions):
        actions.scale("api", 3)


@pytest.mark.long
def test_controller_that_scales_a_workload_is_not_called_its_autoscaler():
    assert "controller grower scaled it from 2 to 3 replicas" in said(run(controllers=[Grower()]))
    stepped = k8slab.Simulation(nodes(2), API).start(100)
    stepped.actions.scale("api", 1)
    assert "a manual action scaled it from 2 to 1 replica" in said(stepped.finish())


@pytest.mark.long
def test_history_leaves_out_events_whose_text_only_starts_with_the_name():
    # Karpenter's message about the large pod starts with "no instance type fits: ".
    odd = sim.Deployment("no instance type fits", {"cpu": "1"}, replicas=1)
    large = pods(name=["large"], cpu="9999000m")
    result = k8slab.Simulation(nodes(1), [odd, large], autoscalers=[sim.Karpenter()]).run(20)
    assert result.frames.events["detail"].str.startswith(f"{odd.name}: ").any()
    assert result.explain(odd.name).history.empty


HUNGRY = {"requests": {"memory": "1Gi"}, "limits": {"memory": "1Gi"}, "usage": sim.Usage(memory=1.5)}


@pytest.mark.long
def test_oom_kills_are_counted_for_their_workload_until_the_time_asked():
    result = run(sim.Deployment("ledger", replicas=2, **HUNGRY), usage="workloads", until=300)
    kills = result.frames.healing.query("reason == 'OOMKilled'")
    assert f"ledger had {len(kills)} OOM kills so far" in result.explain("ledger").answer
    assert "ledger had 2 OOM kills so far" in result.explain("ledger", f"{kills['time_ns'].min()}ns").answer
    assert said(result) == HEALTHY


@pytest.mark.long
def test_job_is_failed_from_its_last_pod_on():
    result = run(sim.Job("etl", durations="1h", backoff_limit=1, **HUNGRY), usage="workloads", until=300)
    failed = "Job etl had failed: the Job has reached its backoffLimit. The Job had 2 OOM kills so far"
    first_ns, last_ns = result.frames.healing.query("reason == 'OOMKilled'")["time_ns"]
    assert failed in result.explain("etl").answer
    assert failed in result.explain("etl", f"{last_ns}ns").answer
    assert "failed" not in result.explain("etl", f"{first_ns}ns").answer

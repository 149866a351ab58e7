"""Jobs under Kueue in simulations and replays."""

import json
import pickle
from unittest import mock

import numpy as np
import pandas as pd
import pytest
from typer.testing import CliRunner

import k8slab
from k8slab import Kueue
from k8slab import simulation as sim
from k8slab.cli import app
from k8slab.datasets import load_trace
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.domain.kueue.config import FAIR_STRATEGIES
from k8slab.errors import InputError, InputWarning
from k8slab.kernels._numba.argument_types import describe
from k8slab.kernels.jobs import queue_loop
from tests.support.kubernetes.dumps import node
from tests.support.kueue.manifests import configuration, group, jobs, kueue_object, team, two_teams
from tests.support.simulation.scenarios import load_scenario

FAIR_SHARING = configuration(fairSharing={"preemptionStrategies": list(FAIR_STRATEGIES)})
RECLAIM = (("borrower", "b", 0, 1000, 8), ("owner", "a", 100, 50, 4))


def run(objects, workload, cluster=None, delay=0, **settings):
    if cluster is None:
        cluster = k8slab.Cluster.from_frame({"node": ["n"], "cpu": [64], "memory": ["1Gi"]})
    kueue = Kueue(objects, eviction_delay=delay)
    return k8slab.Simulation(cluster, workload, kueue=kueue, **settings).run("completion", progress=False)


def ends(result):
    return dict(result.frames.jobs[["job", "end_s"]].to_numpy())


@pytest.mark.long
@pytest.mark.parametrize(
    ("delay", "checkpoints", "expected"),
    [
        (0, None, {"owner": 150, "borrower": 1150}),
        (30, None, {"owner": 180, "borrower": 1180}),
        (2000, None, {"owner": 1050, "borrower": 1000}),
        (0, k8slab.Checkpoints(60, restart_cost=5), {"owner": 150, "borrower": 1095}),
        (0, k8slab.Checkpoints(on_preemption=True), {"owner": 150, "borrower": 1050}),
    ],
)
def test_victim_holds_quota_for_the_delay_and_resumes_from_its_checkpoint(delay, checkpoints, expected):
    result = run(two_teams(), jobs(*RECLAIM), delay=delay, checkpoints=checkpoints)
    assert ends(result) == expected
    assert result.frames.kueue_queues["InCohortReclamation"].tolist() == [0, 1]
    assert result.metrics["job_preemptions"][0] == (delay < 900)


@pytest.mark.long
def test_usage_frame_and_explanations_follow_the_run():
    result = run(two_teams(), jobs(*RECLAIM), delay=30)
    usage = result.frames.kueue_usage.query("cluster_queue == 'b'")
    assert usage[["time_s", "borrowed"]].to_numpy().tolist()[:4] == [[0, 4000], [130, 0], [180, 4000], [1180, 0]]
    assert "waits for the eviction of 1 job" in result.explain_job("owner")
    assert "ClusterQueue b has 4 cores available" in result.explain_job("borrower")
    assert "runs from 0s" in result.explain_job("borrower", at=50)
    with pytest.raises(InputError, match="exists only from"):
        result.explain_job("owner", at=5)


def flavored():
    taint = {"key": "spot", "effect": "NoSchedule"}
    objects = [
        kueue_object("ResourceFlavor", "closed", nodeTaints=[taint]),
        kueue_object(
            "ResourceFlavor", "spot", nodeLabels={"pool": "spot"}, tolerations=[{**taint, "operator": "Equal"}]
        ),
        kueue_object("ResourceFlavor", "fixed", nodeLabels={"pool": "fixed"}),
        *team("a", group(closed=99, spot=6, fixed=3)),
    ]
    nodes = [node(name, metadata={"name": name, "labels": {"pool": name}}) for name in ("fixed", "spot")]
    nodes[1]["spec"] = {"taints": [taint]}
    return objects, k8slab.Cluster.from_kubernetes(nodes)


@pytest.mark.long
def test_flavor_selects_the_nodes_and_a_job_can_have_quota_but_no_room():
    objects, cluster = flavored()
    result = run(objects, jobs(*((f"j{n}", "a", n, 100, 3) for n in range(3))), cluster)
    assert result.frames.pods["node"].tolist() == ["spot", "spot", "fixed"]
    assert result.frames.kueue_jobs["node_wait_s"].tolist() == [0, 99, 0]
    assert "has quota in flavor spot" in result.explain_job("j1")


@pytest.mark.parametrize(
    ("selector", "expected"),
    [({}, "x1"), ({"disk": "ssd"}, "x2"), ({"pool": "y"}, "y1")],
    ids=["none", "node", "flavor"],
)
def test_node_selector_of_a_job_limits_its_flavor_and_its_nodes(selector, expected):
    objects = [kueue_object("ResourceFlavor", name, nodeLabels={"pool": name}) for name in "xy"]
    objects += team("a", group(x=4, y=4))
    labels = {"label:pool": ["x", "x", "y"], "label:disk": ["hdd", "ssd", "hdd"]}
    cluster = k8slab.Cluster.from_frame({"node": ["x1", "x2", "y1"], "cpu": [4] * 3, "memory": ["1Gi"] * 3, **labels})
    spec = PodSpec(node_selector=tuple(selector.items()))
    workload = k8slab.Workload.of(
        ["j"], [[1000, 0, 1]], namespaces=Codes.of(["a"]), specs=Codes.of([spec]), duration_ns=[10**9]
    )
    assert run(objects, workload, cluster, policy="first-fit").frames.pods["node"].tolist() == [expected]


@pytest.mark.long
def test_nodes_of_a_flavor_stay_usable_after_its_first_job_has_moved_to_another():
    objects = [kueue_object("ResourceFlavor", name, nodeLabels={"pool": name}) for name in "xy"]
    objects += [*team("a", group(x=4), preemption={"reclaimWithinCohort": "Any"}), *team("b", group(x=0, y=4))]
    columns = {"node": ["x", "y"], "cpu": [4, 4], "memory": ["1Gi", "1Gi"], "label:pool": ["x", "y"]}
    workload = jobs(("moved", "b", 0, 1000, 4), ("owner", "a", 100, 50, 4), ("later", "a", 200, 50, 4))
    assert ends(run(objects, workload, k8slab.Cluster.from_frame(columns))) == {
        "moved": 1100,
        "owner": 150,
        "later": 250,
    }


@pytest.mark.long
def test_node_autoscaler_sees_only_admitted_jobs():
    machine = sim.InstanceType(name="m", resources={"cpu": 4, "memory": "8Gi"}, price_per_hour=1, boot="30s")
    groups = [sim.NodeGroup(name="g", instance_type=machine, initial=0, max_size=9)]
    workload = jobs(*((f"j{n}", "a", 0, 300, 4) for n in range(6)))
    result = run(two_teams(), workload, sim.cluster_of(groups), autoscalers=[sim.ClusterAutoscaler(groups=groups)])
    assert (len(result.frames.nodes), result.metrics["jobs_completed"][0]) == (2, 6)


@pytest.mark.parametrize(
    ("spec", "cpu", "reason"),
    [
        ({}, 9, "can never use more than 8"),
        ({"stopPolicy": "Hold"}, 1, "stopPolicy Hold"),
        ({"namespaceSelector": None}, 1, "has no namespaceSelector"),
        ({"resourceGroups": [group("memory", std=1)]}, 1, "has no quota for cpu"),
    ],
)
def test_job_that_is_never_admitted_is_reported_with_the_reason(spec, cpu, reason):
    with pytest.warns(InputWarning) as caught:
        result = run(two_teams(**spec), jobs(("j", "a", 0, 10, cpu)))
    assert any(reason in str(warning.message) for warning in caught)
    assert result.frames.kueue_jobs["state"].tolist() == ["pending"]


@pytest.mark.long
@pytest.mark.parametrize("delay", [0, 30])
def test_preemption_cycle_is_named_and_ends(delay):
    # Under fair sharing, the small job has the lower share, so it is admitted again before the job that preempted it.
    preemption = {"withinClusterQueue": "LowerPriority", "reclaimWithinCohort": "Any"}
    objects = [kueue_object("ResourceFlavor", "std"), *team("a", group(std=4), preemption=preemption)]
    objects += [*team("b", group(std=6), preemption=preemption), FAIR_SHARING]
    workload = jobs(("x", "a", 0, 5000, 5), ("y", "b", 1, 5000, 2), ("z", "b", 2, 50, 6), priority=[1, 0, 1])
    with pytest.warns(InputWarning, match="Preemption cycle in the ClusterQueues a and b"):
        result = run(objects, workload, delay=delay)
    assert result.metrics["jobs_completed"][0] == 3


@pytest.mark.parametrize(
    ("tenant", "queue", "mapping", "expected"),
    [
        ("a", None, {}, "default/a"),
        ("a", "b", {}, "default/b"),
        ("ml", None, {}, "ml/main"),
        ("x", None, {"x": "b", "*": "a"}, "default/b"),
        ("y", None, {"*": "main"}, "ml/main"),
        ("y", None, {"*": None}, None),
    ],
)
def test_local_queue_of_a_job(tenant, queue, mapping, expected):
    objects = [*two_teams(), kueue_object("LocalQueue", "main", "ml", clusterQueue="a")]
    assert Kueue(objects, local_queues=mapping).local_queue_of(tenant, queue) == expected


def test_job_without_a_local_queue_is_an_error():
    with pytest.raises(InputError, match=r"unknown LocalQueue 'c'.*--local-queue c=NAME"):
        run(two_teams(), jobs(("j", "c", 0, 1, 1)))


def test_fair_sharing_without_a_shared_cohort_is_reported():
    assert not Kueue(two_teams(), fair_sharing=True).notices
    with pytest.warns(InputWarning, match="no shares to compare"):
        Kueue(two_teams(cohortName="alone"), fair_sharing=True)


def test_simulation_with_kueue_can_be_pickled():
    simulation = run(two_teams(), jobs(*RECLAIM)).simulation
    assert pickle.loads(pickle.dumps(simulation)).manifest() == simulation.manifest()


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("seed", range(4))
def test_running_gangs_stay_within_the_quota_despite_faults(seed):
    rng = np.random.default_rng(seed)
    table = pd.DataFrame(
        {
            "pod": [f"p{n}" for n in range(80)],
            "gang": [f"g{n // 2}" for n in range(80)],
            "cpu": 1,
            "memory": 0,
            **{
                key: rng.choice(values, 40).repeat(2)
                for key, values in (
                    ("namespace", ["a", "b"]),
                    ("arrival_s", 2000),
                    ("duration_s", [0, 90, 700]),
                    ("priority", 3),
                )
            },
        }
    )
    cluster = k8slab.Cluster.from_frame({"node": list("wxyz"), "cpu": [3] * 4, "memory": ["1Gi"] * 4})
    faults = [sim.ListedFailures(events=[{"node": "w", "at": 500, "duration": 900}])]
    result = run(two_teams(), k8slab.Workload.from_frame(table), cluster, delay=seed * 10, faults=faults)
    assert result.metrics["jobs_completed"][0] == 40
    assert result.frames.utilization["pods_running"].max() <= 8 + 1e-9
    assert not result.frames.kueue_usage.groupby("cluster_queue")["usage"].last().any()


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.usefixtures("undrawn")
def test_replay_compares_configurations_and_can_be_loaded(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    high = {**kueue_object("WorkloadPriorityClass", "high"), "value": 9}
    del high["spec"]
    for name, policy in (("never", "Never"), ("lower", "LowerPriority")):
        objects = two_teams("nvidia.com/gpu", preemption={"reclaimWithinCohort": policy})
        (tmp_path / f"{name}.json").write_text(json.dumps([*objects, high]))
    (tmp_path / "t.csv").write_text(
        "job,queue,submit_s,duration_s,gpus,priority_class\nx,b,0,900,8,\ny,a,100,50,4,high\n"
    )
    arguments = ["replay", "t.csv", "--kueue", "never.json", "--kueue", "lower.json", "--explain", "y@2m", "--json"]
    result = CliRunner().invoke(app, arguments)
    assert result.exit_code == 0, result.output
    output = json.loads(result.stdout)
    assert [row["quota_wait_mean_s"] for row in output["kueue_queues"]] == [800, 0, 0, 50]
    assert ["waits for quota" in text for text in output["explanations"]] == [True, False]
    report = (tmp_path / "replay" / "report.html").read_text()
    assert "InCohortReclamation" in report
    assert k8slab.load("replay")._report_html() == report


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_only_the_requests_that_a_trace_states_need_quota(tmp_path):
    (tmp_path / "t.csv").write_text("job,tenant,submit_s,duration_s,gpus\nx,b,0,900,8\ny,a,100,50,4\n")
    trace, objects = load_trace(tmp_path / "t.csv"), two_teams("nvidia.com/gpu")
    cluster = k8slab.Cluster.from_frame({"node": ["n"], "cpu": [64], "memory": ["1Ti"], "gpu": [16]})
    alone, replayed = run(objects, trace.workload(), cluster), k8slab.replay(trace, cluster=cluster, kueue=objects)
    assert ends(alone) == ends(replayed.runs["kueue"]) == {"x": 1050, "y": 150}
    mixed = run(objects, [trace.workload(), jobs(("stated", "a", 0, 10, 1))], cluster)
    assert mixed.frames.kueue_jobs.query("state == 'pending'")["job"].tolist() == ["stated"]


@pytest.mark.long
@pytest.mark.compiled
def test_loop_that_the_interpreter_gives_up_repeats_no_decision():
    # The interpreter restores the arrays and calls the kernel again.
    def twice(*args):
        outputs = []
        describe(args, outputs)
        copies = [(array, array.copy()) for array in outputs]
        advance(*args)
        for array, copy in copies:
            array[...] = copy
        advance(*args)

    advance = queue_loop.advance
    with mock.patch.object(queue_loop, "advance", side_effect=twice) as called:
        assert ends(run(two_teams(), jobs(*RECLAIM), delay=30)) == {"owner": 180, "borrower": 1180}
    assert called.called


def test_job_that_loses_its_nodes_waits_for_room_with_its_quota():
    cluster = k8slab.Cluster.from_frame({"node": ["n"], "cpu": [4], "memory": ["1Gi"]})
    result = run(two_teams(), jobs(("long", "a", 0, 1000, 4), ("short", "b", 100, 50, 4)), cluster, queue="srtf")
    assert result.frames.kueue_jobs["node_wait_s"].tolist() == [50, 0]
    assert "has quota in flavor std from 1m 40s to 2m 30s" in result.explain_job("long")
    assert "runs from 2m 30s to 17m 30s" in result.explain_job("long", at=200)


@pytest.mark.long
def test_mapping_without_jobs_and_job_workload_are_reported():
    batch = sim.Job(name="batch", requests={"cpu": 1}, durations=10)
    cluster = k8slab.Cluster.from_frame({"node": ["n"], "cpu": [64], "memory": ["1Gi"]})
    kueue = Kueue(two_teams(), local_queues={"alice": "a", "b": "a"})
    with pytest.warns(InputWarning) as caught:
        k8slab.Simulation(cluster, [jobs(*RECLAIM), batch], kueue=kueue).run("completion", progress=False)
    mapping, workload = (str(item.message) for item in caught)
    assert "given for alice, which" in mapping
    assert "No quota limits the Job workload batch" in workload


@pytest.mark.long
def test_scenario_names_the_manifests(tmp_path):
    (tmp_path / "quotas.json").write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": two_teams()}))
    (tmp_path / "jobs.csv").write_text("job,tenant,submit_s,duration_s,cpu,memory\nx,b,0,1000,8,0\ny,a,100,50,4,0\n")
    (tmp_path / "run.toml").write_text(
        'until = "completion"\nkueue = { file = "quotas.json", eviction_delay = 30 }\n'
        '[cluster]\nnodes = 4\n[[trace]]\nfile = "jobs.csv"\n'
    )
    simulation = load_scenario(tmp_path / "run.toml").simulation
    assert ends(simulation.run("completion", progress=False)) == {"y": 180, "x": 1180}

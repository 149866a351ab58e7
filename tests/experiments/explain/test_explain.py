"""`Run.explain`, `Run.at` and `Counterfactual.first_difference`, also after saving."""

import json
import re

import pandas as pd
import pytest
from typer.testing import CliRunner

import k8slab
from k8slab import simulation as sim
from k8slab.cli import app
from k8slab.cli.output.replay_output import explain_jobs
from k8slab.errors import InputError, UnknownName
from tests.support.simulation.small_inputs import nodes, pods

MACHINE = sim.InstanceType(name="m", resources={"cpu": 4, "memory": "8Gi"}, price_per_hour=1, boot="90s")


@pytest.fixture(scope="module")
def run():
    workload = pods(name=[*"abcd", "<e>"], cpu=[2, 2, 2, 2, 3], duration_s=[400, 500, 100, 100, 50])
    return k8slab.Simulation(nodes(2), workload).run(1000)


@pytest.mark.long
def test_longest_wait_has_its_causes_its_end_and_its_scores(run):
    explanation = run.explain()
    assert explanation.answer.startswith("Pod <e> waited 6m 40s, from 0s to 6m 40s. For 75 % of that time")
    assert explanation.waits.to_numpy().tolist() == [[0, 100, "full"], [100, 400, "fragmented"]]
    assert "had 4 cores free, but at most 2 cores on one node" in explanation.text
    assert "when a ended" in explanation.text
    assert list(explanation.rejection.frame["reason"]) == ["Insufficient cpu"] * 2
    assert "1 core less" in str(explanation.rejection.smallest_change())
    assert explanation.placement.chosen == run.frames.pods["node"][4]
    assert "<e>" not in explanation._repr_html_()


@pytest.mark.long
def test_scores_equal_those_of_schedule(run):
    placed = k8slab.schedule(nodes(2), run.simulation.parts[0])
    pd.testing.assert_frame_equal(run.explain("c").placement.frame, placed.explain("c").frame)


@pytest.mark.long
@pytest.mark.parametrize(
    ("at", "expected"),
    [(0, "waiting because the cluster was full"), ("2m", "fragmented"), (400, "was on n"), (450, "succeeded")],
)
def test_pod_at_a_time(run, at, expected):
    assert expected in run.explain("<e>", at).answer


@pytest.mark.long
def test_job_is_explained_without_kueue(run):
    assert run.explain_job("<e>").startswith("Job <e> waited 6m 40s")


def test_bad_questions_are_rejected(run):
    with pytest.raises(UnknownName, match="n1"):
        run.explain("n11")
    with pytest.raises(UnknownName, match="kind"):
        run.explain("a", kind="gang")
    with pytest.raises(InputError, match="the run ends at 16m 40s"):
        run.at("1h")
    with pytest.raises(InputError, match="no pod waited at that time"):
        run.explain(at=900)
    with pytest.raises(InputError, match=r"had not arrived at 1s\. It arrived at 5s"):
        k8slab.Simulation(nodes(1), pods(name=["a"], cpu=1, arrival_s=5)).run(10).explain("a", 1)


def test_cluster_at_a_time_has_the_pods_of_that_time(run):
    probe = pods(name=["probe"], cpu=3)
    assert [list(run.at(time).bound.names) for time in (0, 100, 450)] == [list("abcd"), list("ab"), ["b"]]
    assert [k8slab.schedule(run.at(time), probe).placed for time in (100, 450)] == [0, 1]


def test_cluster_at_a_time_keeps_the_devices_of_pods():
    workload = pods(name=list("abc"), cpu=1, gpu=["600m", "600m", "300m"], duration_s=[10, 100, 100])
    cluster = k8slab.Simulation(nodes(1, gpu=2), workload).run(50).at(20)
    assert cluster.new_state().node_devices.used.tolist() == [[300, 600]]


@pytest.mark.long
def test_node_of_cluster_autoscaler_is_launched_kept_and_removed():
    groups = [sim.NodeGroup(name="g", instance_type=MACHINE, initial=1, min_size=1, max_size=2)]
    workload = pods(name=list("abc"), cpu=3, duration_s=[9000, 1000, 100])
    scalers = [sim.ClusterAutoscaler(groups=groups)]
    run = k8slab.Simulation(sim.cluster_of(groups), workload, autoscalers=scalers).run("1h")
    first, added = run.frames.nodes["node"]
    assert "launched at 10s by cluster-autoscaler (1 waiting pod" in run.explain(added).answer
    assert "unneeded for" in run.explain(added).answer
    assert "75 %, was above the threshold of 50 %" in run.explain(added, 500).answer
    assert "unneeded for 10m, and it had been unneeded only since 20m." in run.explain(added, 1500).answer
    assert "minimum of 1 node" in run.explain(first).answer
    assert "max node group size reached" in run.explain("c").details[0]
    assert [len(run.at(time)) for time in (50, 100, "1h")] == [1, 2, 1]


@pytest.mark.long
def test_node_of_karpenter_has_its_recorded_decision():
    scaler = sim.Karpenter(node_pools=[sim.NodePool(instance_types=[MACHINE], initial={"m": 2})])
    web = sim.Deployment("web", {"cpu": 1}, replicas=2)
    run = k8slab.Simulation(sim.cluster_of(scaler.groups), web, autoscalers=[scaler]).run("20m")
    answers = " ".join(run.explain(node).answer for node in run.frames.nodes["node"])
    assert "Underutilized" in answers
    assert 'was "keep"' in answers


@pytest.mark.long
def test_workload_shows_the_arithmetic_of_its_hpa():
    web = sim.Deployment("web", {"cpu": 1}, replicas=2, load=sim.Load(cpu=3))
    run = k8slab.Simulation(nodes(2), web, autoscalers=[sim.HorizontalAutoscaler("web", 1, 3)]).run("10m")
    text = run.explain("web").text
    assert "ceil(2 replicas x 150 / 80) = 4" in text
    assert "set to 3 by maxReplicas" in text


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_saved_run_keeps_the_causes_and_names_what_needs_the_live_run(run, tmp_path):
    run.save(tmp_path)
    loaded = k8slab.load(tmp_path)
    pd.testing.assert_frame_equal(loaded.wait_causes(), run.wait_causes())
    assert loaded.explain("<e>").cause == "fragmented"
    report = loaded.to_html(tmp_path / "loaded.html").read_text()
    assert report == run.to_html(tmp_path / "live.html").read_text()
    assert "Causes of waiting" in report
    for question in (lambda: loaded.at(5), lambda: loaded.explain("a"), lambda: loaded.wait_causes(samples=9)):
        with pytest.raises(InputError, match="need the live run"):
            question()


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_replay_has_the_causes_of_each_queue(tmp_path):
    workload = pods(name=list("abc"), cpu=[2, 4, 1], arrival_s=[0, 10, 20], duration_s=[100, 50, 500])
    result = k8slab.replay(workload, nodes(1), ["fcfs", "easy"])
    result.save(tmp_path)
    loaded = k8slab.load(tmp_path)
    for one in (result, loaded):
        assert list(one.wait_causes()["cause"]) == ["full", "queue order", "full", "reservation"]
        longest = one._report_html().partition("<h2>Longest wait times</h2>")[2].partition("</table>")[0]
        assert re.search(r">c</t[dh]>\s*<td[^>]*>2m 10s</td>\s*<td[^>]*>reservation</td>", longest), longest
    assert "behind job b" in result.runs["easy"].explain("c").answer
    assert loaded.runs["easy"].explain("c").cause == "reservation"


@pytest.mark.long
def test_first_difference_names_the_deciding_plugin(tmp_path):
    run = k8slab.Simulation(nodes(2), pods(name=list("ab"), cpu=1, arrival_s=[0, 10]), policy="least-allocated").run(
        100
    )
    result = run.counterfactual("most-allocated")
    difference = result.first_difference()
    assert difference.answer.startswith("The runs first differ at 10s: pod b was bound to n")
    assert "by 19, most of all in MostAllocated" in difference.details[0]
    result.save(tmp_path)
    assert k8slab.load(tmp_path).first_difference().text == difference.text
    assert "did not differ" in run.counterfactual().first_difference().answer


@pytest.mark.long
def test_first_difference_gives_the_cause_of_the_wait_on_one_side():
    workload = pods(name=list("abc"), cpu=[2, 4, 1], arrival_s=[0, 10, 20], duration_s=[100, 50, 30])
    run = k8slab.Simulation(nodes(1), workload, queue="fcfs").run(500)
    text = run.counterfactual(queue="easy").first_difference().text
    assert "pod c was bound to n0 under queue=easy, but not under queue=fcfs" in text
    assert "behind job b" in text


@pytest.mark.long
def test_command_line_explains_a_job_without_kueue(tmp_path):
    options = ["-q", "fcfs", "--explain", "100", "--json", "--no-report", "--out", str(tmp_path)]
    result = CliRunner().invoke(app, ["replay", *options])
    (text,) = json.loads(result.stdout)["explanations"]
    assert text.startswith("fcfs: Job 100 ")


@pytest.mark.long
def test_queue_without_kueue_explains_a_job_unless_only_kueue_is_asked(tmp_path):
    (tmp_path / "jobs.csv").write_text("job,submit,duration,cpu\na,0,100,4\nb,10,50,4\n")
    comparison = k8slab.replay(tmp_path / "jobs.csv", cluster=nodes(1), queues=["fcfs"], progress=False)
    assert explain_jobs(comparison, ["b"], only_kueue=False) == [f"fcfs: {comparison.runs['fcfs'].explain_job('b')}"]
    assert explain_jobs(comparison, ["b"], only_kueue=True) == []

"""The sentences about the replicas of a workload and the arithmetic of its autoscaler."""

import math

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.experiments.explain.workloads import _arithmetic, _formula, _sample_text
from tests.support.simulation.small_inputs import nodes, pods

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


@pytest.fixture(scope="module")
def scaled():
    """Two replicas are at 150 % of their requests. The HPA proposes four, and may have three."""
    web = sim.Deployment("web", {"cpu": 1}, replicas=2, load=sim.Load(cpu=3))
    other = sim.Deployment("other", {"cpu": 1}, replicas=1)
    return k8slab.Simulation(nodes(1), [other, web], autoscalers=[sim.HorizontalAutoscaler("web", 1, 3)]).run("2m")


@pytest.fixture(scope="module")
def rescale(scaled):
    (row,) = scaled.frames.scaling.query("desired != replicas").to_dict("records")
    return row


@pytest.mark.long
def test_whole_run_shows_the_decision_with_the_most_replicas(scaled):
    explanation = scaled.explain("web")
    assert explanation.answer.startswith(
        "At the end of the run, Deployment web had 3 pods on nodes, of 3 desired. The Deployment was rescaled "
        "1 time, between 2 and 3 replicas. At "
    )
    assert explanation.answer.endswith("its autoscaler scaled it from 2 to 3 replicas.")
    assert explanation.details[0] == (
        "The metric cpu was at 150 % of requests, and the target is 80 % of requests. "
        "The proposal is ceil(2 replicas x 150 / 80) = 4. "
        "The result was set to 3 by maxReplicas (TooManyReplicas). The range is 1 to 3 replicas."
    )
    # The samples are 15 s apart, from 22 s on.
    assert explanation.details[1].startswith("In the sample of 1m 52s, with 3 of 3 replicas ready, cpu was 100 %")
    assert len(explanation.details) == 2


@pytest.mark.long
def test_decision_counts_from_its_own_time(scaled, rescale):
    at_s = rescale["time_ns"] / 1e9
    before, after = (scaled.explain("web", time_s).answer for time_s in (at_s - 1, at_s))
    assert "2 pods on nodes, of 2 desired." in before
    assert "scaled it" not in before
    assert scaled.explain("web", at_s).details[1].startswith("In the sample of 22s, with 2 of 2 replicas ready")
    assert "3 pods on nodes, of 3 desired. At " in after
    assert after.endswith("scaled it from 2 to 3 replicas.")


@pytest.mark.long
def test_workload_without_an_autoscaler(scaled):
    explanation = scaled.explain("other")
    assert explanation.answer == "At the end of the run, Deployment other had 1 pod on nodes, of 1 desired."
    assert explanation.details == ("No HPA or threshold autoscaler scales it.",)
    assert not explanation.history["event"].str.contains("autoscaler").any()


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"limited": ""}, "= 4. The stabilization window, which holds earlier proposals, changed that to 3. The range"),
        ({"limited": "", "desired": 4}, "= 4. The range is"),
        (
            {"utilization_percent": math.nan},
            "proposed 4 replicas, and the target is 80 % of requests. The result was set",
        ),
        ({"metric": "memory"}, "was at 150 % of requests. The result was set"),
        ({"autoscaler": "steps"}, "of requests. This autoscaler adds or removes one replica at a time."),
        ({"metric": "", "able": "", "active": "", "limited": ""}, "Its conditions were: none."),
    ],
)
def test_arithmetic_of_a_decision(scaled, rescale, changes, expected):
    assert expected in _arithmetic(scaled.diagnosis, rescale | changes)


def test_formula_falls_back_on_the_pods_that_were_ready_before_the_decision(scaled, rescale):
    assert _formula(scaled.diagnosis, rescale | {"replicas": 9}, 80).endswith("ceil(2 ready pods x 150 / 80) = 4.")
    assert _formula(scaled.diagnosis, rescale | {"proposed": 6}, 50).endswith("ceil(2 replicas x 150 / 50) = 6.")
    other = rescale | {"workload": "other", "proposed": 2}
    assert _formula(scaled.diagnosis, other, 80).endswith("ceil(1 ready pod x 150 / 80) = 2.")
    assert _formula(scaled.diagnosis, rescale | {"proposed": 2}, 80).startswith("The proposal was 2, and not ceil(2 x")


def test_sample_without_a_value():
    row = {"time_ns": 0, "ready": 1, "replicas": 2, "metric": "cpu", "value": math.nan, "unit": "%", "target": 80}
    assert _sample_text(row).endswith("with 1 of 2 replicas ready, cpu was unavailable, for a target of 80.")


@pytest.mark.long
def test_waits_of_the_pods_of_a_workload():
    # The replicas arrive at 10 s. They start at 30 s and 100 s, when a and b end.
    web = sim.Deployment("web", {"cpu": 2}, replicas=0)
    others = pods(name=list("abc"), cpu=[2, 2, 9], duration_s=[30, 100, 5])
    run = k8slab.Simulation(nodes(1), [others, web], updates=[sim.WorkloadUpdate("web", at=10, replicas=2)]).run(200)
    last = run.frames.pod_intervals["pod"].iloc[-1]
    longest = f"in total, by cause: full (100 %). The longest wait, 1m 30s, was that of {last}."
    assert run.explain("web").details[-1] == f"The workload's pods waited 1m 50s {longest}"
    assert run.explain("web", 10).details[-1] == f"The pods that were pending then waited 1m 50s {longest}"
    assert not any("waited" in text for text in run.explain("web", 9).details)
    later = run.explain("web", 30)
    assert later.details[-1] == f"The pods that were pending then waited 1m 30s {longest}"
    assert later.answer == (
        f"At 30s, Deployment web had 1 pending pod. {last} was waiting because the cluster was full: the matching "
        "nodes could not hold the waiting pods, however they were packed. "
        "That describes one moment: another policy may prevent the backlog, so try remedies(). "
        "The Deployment had 1 pod on nodes and 1 pending, of 2 "
        "desired. At 10s, a WorkloadUpdate scaled it from 0 to 2 replicas."
    )
    assert later.history.to_numpy().tolist() == [[10, "a WorkloadUpdate scaled it from 0 to 2 replicas"]]


@pytest.mark.long
def test_terminating_replica_is_not_counted():
    web = sim.Deployment("web", {"cpu": 4}, replicas=1)
    run = k8slab.Simulation(nodes(1), [web, pods(name=["high"], cpu=4, priority=9, arrival_s=10)]).run(20)
    assert run.explain("web").answer.endswith("had 0 pods on nodes and 1 pending, of 1 desired.")

"""The sentences about a pod or a job, in runs that are worked out by hand."""

from dataclasses import replace

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import HOSTNAME, PLAIN, PodTerm, Requirement
from k8slab.errors import InputError
from k8slab.experiments.explain import pods as pod_stories
from tests.support.simulation.small_inputs import nodes, pods

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
FULL = (
    "the cluster was full: the matching nodes could not hold the waiting pods, however they were packed. "
    "That describes one moment: another policy may prevent the backlog, so try remedies()."
)


def history(explanation):
    return [tuple(row) for row in explanation.history.to_numpy()]


@pytest.fixture(scope="module")
def overtaken():
    """a runs until 100 s, and b waits for it from 10 s. c overtakes b. d never fits, and e arrives after the run."""
    workload = pods(
        name=[*"abcde", "twin"],
        cpu=[3, 4, 1, 5, 1, 1],
        arrival_s=[0, 10, 20, 30, 900, 10],
        duration_s=[100, 50, 10, 10, 10, 5],
    )
    return k8slab.Simulation(nodes(1), workload).run(200)


@pytest.fixture(scope="module")
def preempted():
    """low waits for first until 10 s, is preempted at 100 s, stops at 130 s, and runs again from 330 s."""
    workload = pods(
        name=["first", "low", "high"], cpu=4, priority=[0, 0, 9], arrival_s=[0, 5, 100], duration_s=[10, 1000, 200]
    )
    return k8slab.Simulation(nodes(1), workload).run(1000)


@pytest.mark.long
def test_single_wait_with_one_cause(overtaken):
    explanation = overtaken.explain("b")
    assert explanation.answer == f"Pod b waited 1m 30s, from 10s to 1m 40s. The pod waited because {FULL}"
    # Half of the wait has passed in the state that begins when c ends. The pod that arrived with b is not counted.
    assert explanation.details[0].startswith("Full, for 1m 30s. At 30s: The pod requests 4 cores.")
    assert (
        explanation.details[1] == "The wait ended at 1m 40s on n0, when a ended. Meanwhile, 1 pod arrived and started."
    )
    assert len(explanation.details) == 3
    assert history(explanation) == [
        (10, "arrived"),
        (10, "waited 1m 30s: full"),
        (100, "was bound to n0"),
        (150, "succeeded on n0"),
    ]


@pytest.mark.long
def test_pod_that_never_ran(overtaken):
    explanation = overtaken.explain("d")
    assert explanation.answer.startswith(
        "Pod d waited 2m 50s, from 30s to the end of the run. The pod waited because the"
    )
    assert explanation.answer.endswith("DaemonSet pods. The pod never ran.")
    assert explanation.details[-1] == "The wait had not ended when the run did."
    assert history(explanation) == [(30, "arrived"), (30, "waited 2m 50s: too large")]
    assert overtaken.explain("d", 200).cause == "too large"


@pytest.mark.long
def test_pod_without_a_wait(overtaken):
    assert overtaken.explain("c").answer == "Pod c did not wait, and ran on n0 from 20s."


@pytest.mark.parametrize(
    ("at", "answer"),
    [
        (10, f"At 10s, pod b was waiting because {FULL}"),
        (100, "At 1m 40s, pod b was on n0, since 1m 40s."),
        (150, "At 2m 30s, pod b neither waited nor ran. At 2m 30s: succeeded on n0."),
    ],
)
def test_state_at_a_time_is_that_after_its_events(overtaken, at, answer):
    assert overtaken.explain("b", at).answer == answer


@pytest.mark.parametrize(("at", "name"), [(10, "b"), (100, "d"), (200, "d")])
def test_default_subject_waits_at_that_time(overtaken, at, name):
    assert overtaken.explain(at=at).name == name


def test_default_subject_needs_a_wait(overtaken):
    with pytest.raises(InputError, match="no pod waited at that time"):
        overtaken.explain(at=9)
    with pytest.raises(InputError, match="pass the name of the node"):
        overtaken.explain(kind="node")


@pytest.mark.long
def test_longest_of_several_waits_is_described(preempted):
    explanation = preempted.explain("low")
    assert explanation.answer == (
        "Pod low waited 3m 25s, in 2 waits. For 98 % of that time, it waited because later arrivals overtook it, by "
        "their priority, their smaller size or the queue's order. At 2m 10s: The pod would have fit in place of high, "
        "which arrived later but had a higher priority. At the same time, the nodes that it could use were full."
    )
    assert explanation.details[2] == "The longest wait ended at 5m 30s on n0, when high ended."
    assert explanation.waits.to_numpy().tolist() == [[5, 10, "full"], [130, 330, "overtaken"]]
    assert history(explanation) == [
        (5, "arrived"),
        (5, "waited 5s: full"),
        (10, "was bound to n0"),
        (100, "preemption began: preempted by high"),
        (130, "was preempted on n0"),
        (130, "waited 3m 20s: overtaken"),
        (330, "was bound to n0"),
    ]


@pytest.mark.long
def test_victim_is_terminating_and_runs_at_the_end(preempted):
    assert preempted.explain("low", 110).answer == "At 1m 50s, pod low was on n0, since 10s. The pod was terminating."
    assert preempted.explain("low", 1000).answer == "At 16m 40s, pod low was on n0, since 5m 30s."


@pytest.mark.long
def test_preemptor_is_nominated_and_starts_when_its_victim_has_left(preempted):
    explanation = preempted.explain("high")
    assert explanation.details[:2] == (
        "Preemption, for 30s. At 1m 40s: The pod was nominated to n0, and waited for low to stop.",
        "The wait ended at 2m 10s on n0, when low left.",
    )
    assert [event for event in history(explanation) if "nominated" in event[1]] == [(100, "was nominated to n0")]


def test_cluster_at_a_time_has_its_nominated_pods(preempted):
    cluster = preempted.at(110)
    assert (list(cluster.nominated.names), cluster.nominated_node.tolist()) == (["high"], [0])
    assert (list(cluster.bound.names), cluster.bound_node.tolist(), cluster.notices) == (["low"], [0], ())
    assert preempted.at(130).nominated is None


@pytest.mark.long
def test_wait_that_ends_with_the_run_is_not_open_if_the_pod_starts_then():
    run = k8slab.Simulation(nodes(1), pods(name=list("ab"), cpu=4, duration_s=100)).run(100)
    assert run.explain("b", 100).answer == "At 1m 40s, pod b was on n0, since 1m 40s."


@pytest.mark.long
def test_pod_that_is_deleted_while_pending():
    web = sim.Deployment("web", {"cpu": 5}, replicas=1)
    for until in (100, 200):
        run = k8slab.Simulation(nodes(1), web, updates=[sim.WorkloadUpdate("web", at=100, replicas=0)]).run(until)
        explanation = run.explain()
        assert explanation.details[1] == "The wait ended at 1m 40s, when the pod was deleted."
        assert history(explanation)[-1] == (100, "was deleted while pending")


@pytest.mark.long
def test_earlier_wait_of_a_pod_that_has_not_ended_is_closed():
    run = k8slab.Simulation(nodes(1), pods(name=list("ab"), cpu=4, duration_s=[60, 500])).run(100)
    assert run.explain("b").answer.startswith("Pod b waited 1m, from 0s to 1m.")
    assert run.explain("b", 80).answer == "At 1m 20s, pod b was on n0, since 1m."


@pytest.mark.long
def test_constraint_is_named_behind_a_nominated_pod():
    # The resource filter rejects the node first, for the nominated pod. Without that pod, the affinity would.
    near = replace(PLAIN, affinity=(PodTerm(HOSTNAME, (Requirement("app", "In", ("db",)),), ("default",)),))
    workload = pods(name=["low", "high", "a"], cpu=[2, 4, 1], priority=[0, 9, 0], arrival_s=[0, 40, 45])
    run = k8slab.Simulation(nodes(1), replace(workload, specs=Codes.of([None, None, near]))).run(60)
    assert run.explain("a").answer.endswith(
        "InterPodAffinity rejected the only node that it could otherwise use. The pod never ran."
    )


@pytest.mark.long
def test_name_of_a_pod_and_a_node_gets_a_note():
    run = k8slab.Simulation(nodes(1), pods(name=["n0"], cpu=1)).run(10)
    assert run.explain("n0").details[1:] == ('For the node of this name, pass kind="node".',)
    assert run.explain("n0", kind="node").kind == "node"


@pytest.fixture(scope="module")
def queued():
    """a runs until 100 s. Then the gang g, which arrived at 10 s, and c start. c fit all the time, from 20 s."""
    workload = pods(
        name=["a", "g0", "g1", "c"],
        cpu=[2, 1.5, 1.5, 1],
        gang=[None, "g", "g", None],
        arrival_s=[0, 10, 10, 20],
        duration_s=[100, 50, 50, 500],
    )
    return k8slab.Simulation(nodes(1), workload, queue="fcfs").run(200)


@pytest.mark.long
def test_job_behind_the_head_of_the_queue(queued):
    explanation = queued.explain("c")
    behind = "At 20s: The job fit, but it was behind job g, which did not. Queue fcfs lets no job overtake."
    assert explanation.answer.endswith(f"although it fit. {behind}")
    assert explanation.details[:2] == (
        f"Queue order, for 1m 20s. {behind} The job was number 2 among the waiting jobs.",
        "The wait ended at 1m 40s on n0, when a ended and job g started before it.",
    )
    assert explanation.rejection is None


@pytest.mark.long
def test_gang_is_explained_as_a_whole(queued):
    explanation = queued.explain("g")
    assert explanation.details[0].startswith("Full, for 1m 30s. At 20s: The job requests 3 cores in 2 pods.")
    assert "message for its largest pod" in explanation.details[0]
    assert "those of job a (2 cores). In all, 3 pods were pending, with requests for 4 cores." in explanation.details[0]
    assert explanation.details[0].endswith("The job was number 1 among the waiting jobs.")
    assert explanation.details[1] == "The wait ended at 1m 40s on n0, when a ended."
    assert history(explanation)[0] == (10, "2 pods arrived")


def test_longest_waits_of_jobs(queued):
    frame = queued.longest_waits("job")
    assert frame[["name", "wait_s", "cause"]].to_numpy().tolist() == [["g", 90, "full"], ["c", 80, "queue order"]]


@pytest.mark.long
def test_job_that_arrives_as_the_wait_ends_is_not_named():
    workload = pods(name=list("abc"), cpu=[4, 2, 2], arrival_s=[0, 10, 100], duration_s=[100, 50, 5])
    run = k8slab.Simulation(nodes(1), workload, queue="sjf").run(200)
    assert run.frames.pod_intervals["pod"].tolist() == list("acb")
    assert run.explain("b").details[1] == "The wait ended at 1m 40s on n0, when a ended."


@pytest.mark.long
def test_default_subject_has_the_longest_wait_and_not_the_latest():
    # b waits from 0 s to 100 s, and c from 90 s to 150 s.
    workload = pods(name=list("abc"), cpu=4, arrival_s=[0, 0, 90], duration_s=[100, 50, 10])
    run = k8slab.Simulation(nodes(1), workload).run(200)
    assert (run.explain().name, run.explain(at=100).name) == ("b", "c")


def test_kind_of_the_longest_waits_can_differ_from_the_default(queued):
    assert queued.longest_waits("pod")["name"].tolist() == ["g0", "g1", "c"]


@pytest.mark.long
@pytest.mark.parametrize(("described", "others"), [(1, ["Other causes: full."]), (2, [])])
def test_causes_beyond_the_described_ones_are_only_named(monkeypatch, described, others):
    monkeypatch.setattr(pod_stories, "_CAUSES_DESCRIBED", described)
    workload = pods(name=list("abcde"), cpu=[2, 2, 2, 2, 3], duration_s=[400, 400, 100, 100, 50])
    details = k8slab.Simulation(nodes(2), workload).run(500).explain("e").details
    assert [text for text in details if text.startswith("Other")] == others


@pytest.mark.long
def test_name_of_several_pods_means_the_longest_wait_or_the_latest_arrival():
    # The second pod db-0 arrives at 50 s, and waits for a until 130 s.
    updates = [sim.WorkloadUpdate("db", at=10, replicas=0), sim.WorkloadUpdate("db", at=50, replicas=1)]
    workloads = [sim.StatefulSet("db", {"cpu": 4}, replicas=1), pods(name=["a"], cpu=4, arrival_s=45, duration_s=85)]
    run = k8slab.Simulation(nodes(1), workloads, updates=updates).run(200)
    assert run.explain("db-0").answer.startswith("Pod db-0 waited 1m 20s")
    assert run.explain("db-0").details[-1] == "2 pods had this name. This is the one that waited longest."
    assert [run.explain("db-0", at).cause for at in (5, 50)] == [None, "full"]


@pytest.mark.long
def test_fragmented_does_not_claim_room_for_all_waiting_pods_at_once():
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 4, "memory": "8Gi"})
    table = {"pod": list("stuvw"), "cpu": [2, 2, 4, 4, 4], "memory": "1Gi", "arrival_s": [0, 0, 60, 120, 180]}
    workload = k8slab.Workload.from_frame({**table, "duration_s": [9000, 9000, 10, 10, 10]})
    why = k8slab.Simulation(cluster, workload, policy="least-allocated").run("1h").explain("u")
    assert "fragmented: packed more tightly, the matching nodes would have had room for it." in why.answer
    assert "requests for 12 cores. No packing would hold all of them at once." in why.text

"""A replay has at least the pods of the history."""

import pytest

import k8slab
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.sizing.history import recorded_pods
from k8slab.operations.plans.sizing.measurements import measure
from k8slab.operations.plans.sizing.resizing import resized
from k8slab.operations.plans.sizing.trial import Trial
from tests.support.kubernetes.cluster_objects import node, pod_spec, running
from tests.support.simulation.measured_usage import autoscaler, item, series

pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]
REPORT = item("CronJob", "report", spec={"jobTemplate": {"spec": {"template": {"spec": pod_spec("2")}}}})
RUN = "report-29833440-x7k2p"
STEADY = [series([1] * 8, pod=f"web-5d9-{number}") for number in range(2)]


def baseline_of(*others):
    """Each of three nodes has 4 cores. The two pods of web request 2 cores each, and use 1."""
    web = running("Deployment", "web", "ab", pod_spec("2"), "shop")
    return k8slab.ClusterWhatIf([*map(node, "abc"), *web, *others], progress=False)._baseline()


def burst(name, pods):
    return [series([1] * 3, 1, pod=f"{name}-5c8d7-bcd{number:02}") for number in range(pods)]


def tried(others, usage):
    """Return the number of nodes that must stay, and the replay."""
    baseline = baseline_of(*others)
    other = resized(baseline, {"cpu": [*STEADY, *usage]})
    trial = Trial(baseline, other.measured)
    return 1 + len(trial.needed_nodes(Settled(other.baseline), ["b", "c"], ["b", "c"])), trial.result(0)


def keda(name):
    hpa = autoscaler(name, 1, 40, current=None)
    target = {"type": "AverageValue", "averageValue": "30"}
    hpa["spec"]["metrics"] = [{"type": "External", "external": {"metric": {"name": "queue"}, "target": target}}]
    return hpa


def counts(others, usage):
    baseline = baseline_of(*others)
    replicas, _ = recorded_pods(baseline, measure(baseline, {"cpu": usage}))
    return {name: pods.tolist() for name, pods in replicas.items()}


def test_replacement_does_not_count_beside_the_pod_that_it_replaces():
    usage = [series([1] * 6, pod="web-5c8d7-bcdf4"), series([1] * 6, 4, pod="web-5d9-0")]
    assert counts([], usage) == {"shop/web": [1] * 10}


def test_stand_ins_add_only_the_pods_that_the_dump_lacks():
    job = running("Job", "report-29833445", "c", namespace="shop")
    job[0]["metadata"]["ownerReferences"] = [
        {"apiVersion": "batch/v1", "kind": "CronJob", "name": "report", "controller": True}
    ]
    job[1]["metadata"]["name"] = "report-29833445-bcdf4"
    runs = [series([1], 1, pod=RUN), series([1, 1], 1, pod=RUN[:-1] + "q"), series([1], 7, pod="report-29833445-bcdf4")]
    found = counts([REPORT, *job], [*STEADY, *runs, series([0.3], 3, pod="runner")])
    assert found["shop/report.cronjob-runs"] == [0, 1, 0, 0, 0, 0, 0, 0]
    assert found["unknown/pods-of-size-5-0"] == [0, 0, 0, 1, 0, 0, 0, 0]
    assert len(found) == 3


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("others", "usage", "nodes"),
    [
        ([], burst("web", 3), 2),
        ([], burst("web", 2), 1),
        ([keda("web")], burst("web", 7), 3),
        ([*running("Deployment", "idle", [], namespace="shop"), keda("idle")], burst("idle", 3), 2),
        ([], burst("deleted", 3), 2),
        ([REPORT, keda("web")], [*burst("web", 2), series([1], 3, pod=RUN)], 2),
        ([REPORT, keda("web")], [*burst("web", 2), series([1], 6, pod=RUN)], 1),
        ([REPORT, autoscaler("web", 2, 20, target=80)], [series([1], 3, pod=RUN)], 2),
    ],
)
def test_plan_keeps_room_for_the_pods_that_ran_at_once(others, usage, nodes):
    kept, replay = tried(others, usage)
    assert (kept, replay.harm) == (nodes, "")


def test_pods_that_fit_with_neither_requests_leave_the_plan_unconfirmed():
    kept, replay = tried([], burst("web", 11))
    assert (kept, bool(replay.harm), replay.frame["peak_replicas"].tolist()) == (3, True, [13])

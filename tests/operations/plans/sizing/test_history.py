"""A replay has at least the pods of the history."""

import pandas as pd
import pytest

import k8slab
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.sizing.history import _stand_in, measured_share, recorded_pods
from k8slab.operations.plans.sizing.measurements import measure
from k8slab.operations.plans.sizing.resizing import resized
from k8slab.operations.plans.sizing.trial import Trial
from tests.support.kubernetes.cluster_objects import live_pod, node, pod_spec, running
from tests.support.simulation.measured_usage import GIB, autoscaler, item, series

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


@pytest.mark.long
@pytest.mark.ci_cases(1)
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


@pytest.mark.long
def test_pods_that_fit_with_neither_requests_leave_the_plan_unconfirmed():
    kept, replay = tried([], burst("web", 11))
    assert (kept, bool(replay.harm), replay.frame["peak_replicas"].tolist()) == (3, True, [13])


@pytest.fixture(scope="module")
def baseline():
    agent = running("DaemonSet", "agent", "abc", namespace="shop")
    job = running("Job", "backup", "c", namespace="shop")
    job[0]["metadata"]["ownerReferences"] = [
        {"apiVersion": "example.com/v1", "kind": "Workflow", "name": "nightly", "controller": True}
    ]
    finished = live_pod("done", "c", namespace="shop") | {"status": {"phase": "Succeeded"}}
    return baseline_of(REPORT, *agent, *job, finished, live_pod("shell", "c", namespace="shop"))


def recorded(baseline, usage):
    """Return the replicas over time, and the resource requests of each stand-in."""
    replicas, stand_ins = recorded_pods(baseline, measure(baseline, usage))
    requests = {
        one["metadata"]["name"]: one["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]
        for one in stand_ins
    }
    return {name: pods.tolist() for name, pods in replicas.items()}, requests


def test_earlier_runs_get_a_stand_in_with_the_template_of_their_job_or_cron_job(baseline):
    usage = [series([1], 0, pod=RUN), series([1], 1, pod="backup-x7k2p"), series([1], 1, pod="agent-x7k2p")]
    replicas, requests = recorded(baseline, {"cpu": [series([1, 1], pod="web-5d9-0"), *usage]})
    assert replicas == {"shop/web": [1, 1], "shop/report.cronjob-runs": [1, 0], "shop/backup.job-runs": [0, 1]}
    assert {name: own["cpu"] for name, own in requests.items()} == {"report.cronjob-runs": "2", "backup.job-runs": "1"}


def test_pods_without_a_template_share_a_stand_in_with_their_highest_usage(baseline):
    # Up to 0.5 cores are 2**5 times the least size of 1/64, and 1Gi is 2**4 times 64Mi.
    cpu = [series([0.1, 0.5], pod="first"), series([0.3, 0.3], pod="second"), series([0.01, 0.01], pod="tiny")]
    memory = [series([0.75 * GIB] * 2, pod="first"), series([GIB] * 2, pod="second")]
    replicas, requests = recorded(baseline, {"cpu": cpu, "memory": memory})
    assert replicas == {"unknown/pods-of-size-5-4": [2, 2], "unknown/pods-of-size-0-0": [1, 1]}
    assert requests == {"pods-of-size-5-4": {"cpu": 0.5, "memory": GIB}, "pods-of-size-0-0": {"cpu": 0.01, "memory": 0}}


def test_pod_of_the_dump_needs_a_stand_in_only_if_it_has_finished(baseline):
    replicas, requests = recorded(baseline, {"cpu": [series([1, 1], pod="shell"), series([2, 2], pod="done")]})
    assert replicas == {"unknown/pods-of-size-7-0": [1, 1]}
    assert requests == {"pods-of-size-7-0": {"cpu": 2, "memory": 0}}


@pytest.mark.parametrize(
    ("columns", "times"), [({"workload": "web"}, "time"), ({"pod": "web-5d9-0"}, "age")], ids=["workload", "age"]
)
def test_usage_by_workload_or_by_age_does_not_tell_how_many_pods_ran(columns, times, baseline):
    assert recorded(baseline, pd.DataFrame({**columns, times: [0, 300], "cpu": "1"})) == ({}, {})


@pytest.mark.parametrize(
    ("step_s", "starts", "samples", "peak"),
    [
        (300, [0, 5], 8, 2),  # The pods overlap for 15 minutes.
        (240, [0, 5], 8, 1),  # Ten minutes are rounded up to three samples.
        (300, [0, 1], 3, 2),  # A short pod keeps more than half of its samples.
        (300, [0, 2], 3, 1),
    ],
)
def test_pods_count_together_if_they_overlap_for_more_than_ten_minutes(step_s, starts, samples, peak, baseline):
    rows = [(f"web-5d9-{pod}", (first + step) * step_s) for pod, first in enumerate(starts) for step in range(samples)]
    replicas, _ = recorded(baseline, pd.DataFrame(rows, columns=["pod", "time"]).assign(cpu="1"))
    assert (min(replicas["shop/web"]), max(replicas["shop/web"])) == (1, peak)


def test_pod_of_a_handwritten_table_ends_with_its_last_row(baseline):
    table = pd.DataFrame({"pod": ["web-5d9-0"] * 2 + ["web-5d9-1"] * 2, "time": [0, 300, 900, 1200], "cpu": "1"})
    assert recorded(baseline, table)[0] == {"shop/web": [1, 1, 0, 1, 1]}
    # The usage of its last row still holds, so the first pod counts as measured throughout.
    measured = measure(baseline, table)
    assert [measured_share([one], measured) for one in measured.series] == [1, 0.4]


def test_constant_usage_counts_as_measured_throughout(baseline):
    measured = measure(baseline, pd.DataFrame({"workload": ["web"], "cpu": "1"}))
    assert measured_share(measured.series, measured) == 1


def test_stand_in_starts_without_pods_which_then_run_until_they_are_removed_at_once():
    made = _stand_in("shop/runs", {"spec": {"restartPolicy": "Never", "priority": 3}})
    assert (made["metadata"], made["spec"]["replicas"]) == ({"name": "runs", "namespace": "shop"}, 0)
    assert made["spec"]["template"]["spec"] == {
        "restartPolicy": "Always",
        "priority": 3,
        "terminationGracePeriodSeconds": 0,
    }

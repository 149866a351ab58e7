"""The room that the next run of each CronJob has and needs."""

from collections import Counter
from dataclasses import replace

import pytest

from k8slab.operations.plans.cron_jobs import CronJobs
from tests.support.kubernetes.cluster_objects import node
from tests.support.kubernetes.packed import ZONE
from tests.support.kubernetes.settled_clusters import cron_job, running_job, settled
from tests.support.scheduling.packings import ints, mask

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
IN_Y = {ZONE: "y"}
BATCH, LARGE, LOCAL, PAUSED = (f"default/{name}" for name in ("batch", "large", "local", "paused"))


def owned_by(name, job, *pods):
    job["metadata"]["ownerReferences"] = [
        {"apiVersion": "batch/v1", "kind": "CronJob", "name": name, "controller": True}
    ]
    return [job, *pods]


def finished_job(name, parallelism, created):
    job = running_job(name, "a" * parallelism, "100m")[0]
    job["metadata"]["creationTimestamp"] = created
    return job | {"status": {"conditions": [{"type": "Complete", "status": "True"}]}}


@pytest.fixture(scope="module")
def cluster():
    return settled(
        node("a", "x", "3"),
        node("b", "x", "4"),
        node("c", "y", "2"),
        cron_job("batch", "1", parallelism=5),
        cron_job("large", "3", parallelism=3),
        cron_job("local", "2", nodeSelector=IN_Y),
        cron_job("paused", suspend=True, nodeSelector=IN_Y),
        cron_job("huge", "9"),
        cron_job("fpga", limits={"example.com/fpga": "1"}),
    )


@pytest.fixture(scope="module")
def room(cluster):
    return CronJobs(cluster)


def test_run_needs_room_for_all_its_pods_or_for_one_if_they_do_not_all_fit(room):
    assert room.needed == {BATCH: 5, LARGE: 1, LOCAL: 1}


def test_cron_jobs_that_fit_nowhere_have_a_caveat(room):
    (notice,) = room.caveats()
    assert (notice.code, notice.count) == ("unschedulable-cron-jobs", 2)
    assert "CronJobs default/fpga and default/huge" in notice.message


def test_capacity_is_the_pods_that_fit_in_a_share_of_each_node(room, cluster):
    whole = {name: pods.tolist() for name, pods in room.capacity_now.items()}
    half = {name: pods.tolist() for name, pods in room.capacity(cluster.nodes, 0.5).items()}
    assert whole == {BATCH: [3, 4, 2], LARGE: [1, 1, 0], LOCAL: [0, 0, 1]}
    assert half == {BATCH: [1, 2, 1], LARGE: [0, 0, 0], LOCAL: [0, 0, 0]}


def test_each_node_supplies_its_share_of_each_run(room):
    assert sorted(room.supply().T.tolist()) == [[0, 0, 1], [0.6, 0.8, 0.4], [1, 1, 0]]


@pytest.mark.parametrize(("is_open", "fits"), [("101", True), ("110", False), ("001", False)])
def test_open_nodes_must_hold_every_run(is_open, fits, room):
    assert room.may_fit(mask(is_open)) == fits


def test_missing_pods_include_those_of_suspended_cron_jobs_but_those_are_not_required(room, cluster):
    missing = room.missing(cluster.nodes, mask("100"))
    assert missing == {BATCH: 2, LOCAL: 1, PAUSED: 1}
    assert room.required(missing) == {BATCH: 2, LOCAL: 1}
    assert room.missing_at(replace(cluster.baseline.steady_state(), drained=ints(1, 2))) == missing


@pytest.mark.parametrize(
    ("is_open", "names", "cpu_milli"),
    [
        ("111", [BATCH], [1000, 4000, 0]),
        ("101", [BATCH], [3000, 0, 2000]),
        ("100", [BATCH, LARGE], [3000, 0, 0]),
        # The large pod shares what b holds already.
        ("111", [BATCH, LARGE, LOCAL], [1000, 4000, 2000]),
    ],
)
def test_nodes_with_the_most_room_hold_a_run_that_fits(is_open, names, cpu_milli, room, cluster):
    assert room.held_on(mask(is_open), names)[cluster.nodes.schema.index("cpu")].tolist() == cpu_milli


def test_suspended_cron_job_that_loses_its_room_has_its_own_notice(room):
    active, suspended = room.given_up([LOCAL, PAUSED, BATCH])
    assert (active.count, suspended.count) == (2, 1)
    assert active.message.endswith("next run of CronJobs default/batch and default/local.")
    assert suspended.message.endswith("the suspended CronJob default/paused.")
    assert room.given_up([]) == []


def test_next_run_follows_the_running_pods_the_latest_job_and_the_pod_limit():
    small = node("a")
    small["status"]["allocatable"]["pods"] = "4"
    cluster = settled(
        small,
        cron_job("half", "100m", parallelism=3),
        *owned_by("half", *running_job("half-1", "a", "100m")),
        cron_job("busy", "100m"),
        *owned_by("busy", *running_job("busy-1", "a", "100m")),
        *owned_by("gone", finished_job("first", 2, "2026-01-01T00:00:00Z")),
        *owned_by("gone", finished_job("older", 1, "2025-01-01T00:00:00Z")),
        cron_job("wide", "100m", parallelism=99),
    )
    room = CronJobs(cluster)
    assert room.needed == {"default/gone": 2, "default/half": 2, "default/wide": 1}
    assert room.caveats() == []


def test_run_with_more_pods_than_an_empty_cluster_holds_needs_room_for_one():
    small = node("a")
    small["status"]["allocatable"]["pods"] = "2"
    cluster = settled(small, cron_job("batch", parallelism=2), cron_job("large", parallelism=3))
    room = CronJobs(cluster)
    assert room.needed == {BATCH: 2, LARGE: 1}
    assert room.missing_at(cluster.baseline.steady_state()) == Counter()

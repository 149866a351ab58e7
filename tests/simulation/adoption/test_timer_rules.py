"""The timers of a dump, worked out to the second."""

from datetime import UTC, datetime

import pytest

from k8slab.simulation.adoption import timers
from k8slab.simulation.workloads.imported import EVICTED_IN, GONE_IN, READY_IN
from k8slab.simulation.workloads.specs import GRACE_KEY, grace_label
from tests.support.kubernetes.parsed import api_object, dump_of, reported

START = 1_800_000_000


def at(seconds):
    return datetime.fromtimestamp(START + seconds, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def node(now=0, ready="True", taints=(), **times):
    condition = {"type": "Ready", "status": ready, **{key: at(value) for key, value in times.items()}}
    status = {"conditions": [{"type": "DiskPressure", "status": "False"}, condition]}
    return api_object("Node", "n", metadata={"creationTimestamp": at(now)}, status=status, taints=list(taints))


def pod(name="p", metadata=None, status=None, probe=None, **spec):
    spec = {"nodeName": "n", "containers": [{"name": "c", "readinessProbe": probe}], **spec}
    return api_object("Pod", name, metadata=metadata, status={"phase": "Running", **(status or {})}, **spec)


def unready(delay=None, **status):
    status = {"startTime": at(0), "conditions": [{"type": "Ready", "status": "False"}], **status}
    return pod(status=status, probe=delay and {"initialDelaySeconds": delay, "periodSeconds": 1})


def deleted(due, name="p", **spec):
    return pod(name, {"deletionTimestamp": at(due), "deletionGracePeriodSeconds": 10_000}, **spec)


def seconds_left(*objects, snapshot=None):
    dump = dump_of(*objects)
    if snapshot is not None:
        dump._snapshot_ns = (START + snapshot) * 10**9
    found = timers.timer_labels(dump, dump.of("Pod"))
    return {label: int(text) for label, text in found.get("default/p", {}).items()}


@pytest.mark.parametrize(("seconds", "stored"), [(0, 0), (-1, 1), (-(2**63), 1), (60, 60), (2**31, 2**31)])
def test_negative_grace_period_becomes_one_second(seconds, stored):
    assert timers.own_grace_label(pod(**{GRACE_KEY: seconds})) == grace_label({GRACE_KEY: stored})


def test_default_grace_period_has_no_label():
    assert timers.own_grace_label(pod()) == timers.own_grace_label(pod(**{GRACE_KEY: 30})) == {}


def test_slowest_container_or_sidecar_decides_the_startup():
    def probed(delay, kind="readinessProbe", **more):
        return {"name": f"c{delay}", kind: {"initialDelaySeconds": delay, "periodSeconds": 1}, **more}

    def startup_s(**spec):
        return timers.probed_startup_ns(pod(**spec)) // 10**9

    assert startup_s() == 0
    assert startup_s(containers=[probed(10), probed(20)], initContainers=[probed(90)]) == 20
    assert startup_s(containers=[probed(10)], initContainers=[probed(90, restartPolicy="Always")]) == 90
    assert startup_s(containers=[probed(40, "startupProbe")]) >= 40
    assert startup_s(probe={"successThreshold": 3}) - startup_s(probe={"successThreshold": 1}) == 20


@pytest.mark.parametrize(("now", "expected"), [(40, {READY_IN: 60}), (130, {READY_IN: 0}), (131, {})])
def test_pod_is_broken_30_seconds_after_its_probe_could_pass(now, expected):
    assert seconds_left(node(), unready(100), snapshot=now) == expected


def test_only_a_first_start_explains_a_pod_that_is_not_ready():
    restarted = [{"restartCount": 0}, {"restartCount": 1}]
    assert seconds_left(node(), unready(100, containerStatuses=restarted), snapshot=0) == {}
    assert seconds_left(node(), unready(100, startTime=None), snapshot=0) == {}
    assert seconds_left(node(), unready(), snapshot=0) == {}
    assert seconds_left(node(), unready(phase="Pending"), snapshot=0) == {READY_IN: 0}
    assert seconds_left(node(), unready(100, conditions=[{"type": "Ready", "status": "True"}]), snapshot=0) == {}


@pytest.mark.parametrize(("second", "expected"), [(True, {READY_IN: 0}), (False, {})])
def test_pod_on_a_lost_node_returns_if_all_its_containers_were_ready(second, expected):
    lost = unready(containerStatuses=[{"ready": True}, {"ready": second}])
    assert seconds_left(node(ready="Unknown"), lost, snapshot=500) == expected


def test_overdue_deletion_has_no_time_left_and_needs_a_node():
    assert seconds_left(node(), deleted(10), snapshot=500) == {GONE_IN: 0}
    assert seconds_left(node(), deleted(10, nodeName=None), snapshot=0) == {}


def test_first_eviction_counts_from_the_taint_or_the_later_binding():
    taints = [
        {"key": "late", "effect": "NoExecute", "timeAdded": at(0)},
        {"key": "soon", "effect": "NoExecute", "timeAdded": at(20)},
        {"key": "undated", "effect": "NoExecute"},
        {"key": "forever", "effect": "NoExecute", "timeAdded": at(0)},
        {"key": "other", "effect": "NoSchedule", "timeAdded": at(0)},
    ]
    tolerations = [
        {"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}
        for key, seconds in (("late", 500), ("soon", 100), ("forever", None))
    ]
    scheduled = {"conditions": [{"type": "PodScheduled", "status": "True", "lastTransitionTime": at(40)}]}
    created = {"creationTimestamp": at(30)}
    for metadata, status, left in ((None, None, 70), (created, None, 80), (created, scheduled, 90)):
        victim = pod(metadata=metadata, status=status, tolerations=tolerations)
        assert seconds_left(node(taints=taints), victim, snapshot=50) == {EVICTED_IN: left}


def test_dump_was_taken_halfway_between_its_last_change_and_its_first_timer():
    assert seconds_left(node(100), deleted(500), deleted(140, "first")) == {GONE_IN: 380}
    assert seconds_left(node(100), deleted(500), deleted(100, "due")) == {GONE_IN: 200}
    assert seconds_left(node(100, ready="False"), deleted(500)) == {GONE_IN: 400}  # It would stay in the dump.
    assert seconds_left(node(), pod(metadata={"deletionTimestamp": at(130)})) == {GONE_IN: 15}


@pytest.mark.parametrize(
    ("now", "times", "left"),
    [
        (100, {"lastHeartbeatTime": 100, "lastTransitionTime": 0}, 850),  # The next status is due at 400.
        (100, {"lastHeartbeatTime": 100, "lastTransitionTime": 100}, 500),
        (500, {"lastHeartbeatTime": 100, "lastTransitionTime": 0}, 600),
    ],
)
def test_next_status_of_a_node_also_bounds_the_time(now, times, left):
    assert seconds_left(node(now, **times), deleted(1100), api_object("Node", "bare")) == {GONE_IN: left}


@pytest.mark.parametrize(("due", "expected"), [(30, {}), (32, {"16s": 1})])
def test_error_of_more_than_15_seconds_is_reported(due, expected):
    dump = dump_of(node(), deleted(due))
    timers.timer_labels(dump, dump.of("Pod"))
    assert reported(dump.report, "dump-time") == expected

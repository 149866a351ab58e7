"""A dump keeps its grace periods, readiness delays and running timers."""

import pytest

import k8slab
from k8slab.domain.health.probe_times import Probes
from k8slab.domain.health.probes import Probe, ProbeKind
from k8slab.errors import InputWarning
from k8slab.simulation import Drain, Health, ListedFailures
from tests.support.kubernetes.cluster_objects import node, pod_spec, quota, running

NODES = [node("a"), node("b"), node("c")]


def at(seconds):
    return f"2026-01-01T01:{seconds // 60:02}:{seconds % 60:02}Z"


def snapshot(objects, seconds):
    annotations = {"k8slab.io/snapshot-format": "1", "k8slab.io/time": at(seconds)}
    return {"kind": "List", "metadata": {"annotations": annotations}, "items": objects}


def simulate(source, **settings):
    return k8slab.Simulation.from_kubernetes(source, **settings).run("20m", progress=False).frames


def probed(**probes):
    spec = pod_spec()
    spec["containers"][0].update(probes)
    return spec


def ready_steps(frames):
    return frames.availability[["time_s", "ready"]].to_numpy().tolist()


def unreachable(name, tainted_s=None):
    taints = [{"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule"}]
    if tainted_s is not None:
        taints.append({**taints[0], "effect": "NoExecute", "timeAdded": at(tainted_s)})
    item = node(name, taints=taints)
    item["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
    return item


def with_unready_pod(template=None, **status):
    controller, pod = running("Deployment", "web", ["a"], template)
    pod["status"].update(conditions=[{"type": "Ready", "status": "False"}], **status)
    return [controller, pod]


@pytest.mark.mostly_long
@pytest.mark.parametrize(("seconds", "replaced_s"), [(0, 60), (30, 70), (200, 260)])
def test_pod_has_its_own_grace_period_unless_that_is_the_default(seconds, replaced_s):
    objects = [*NODES, *running("StatefulSet", "db", ["a"], pod_spec(terminationGracePeriodSeconds=seconds))]
    frames = simulate(objects, health=Health(drains=[Drain(node="a", at=60)], pod_grace=10))
    assert frames.pods["bound_s"].tolist() == [0, replaced_s]


@pytest.mark.parametrize(
    ("probes", "startups", "ready_s"),
    [
        ({"readinessProbe": {"initialDelaySeconds": 45, "periodSeconds": 1}}, None, 105),
        ({"readinessProbe": {"initialDelaySeconds": 45}}, None, 110),
        ({"startupProbe": {"initialDelaySeconds": 20}}, None, 80),
        ({"readinessProbe": {"initialDelaySeconds": 45}}, {"default/web": "5m"}, 360),
    ],
)
def test_only_new_pods_wait_for_their_startup(probes, startups, ready_s):
    objects = [*NODES, *running("Deployment", "web", ["a"], probed(**probes))]
    frames = simulate(objects, health=Health(drains=[Drain(node="a", at=60)]), startups=startups)
    assert ready_steps(frames) == [[0, 1], [60, 0], [ready_s, 1]]


@pytest.mark.mostly_long
@pytest.mark.parametrize(("liveness_s", "readiness_s", "added_s"), [(30, 1, 79), (30, 30, 79), (0, 30, 0), (3, 1, 2)])
def test_hang_lasts_for_the_timeouts_of_the_liveness_probe(liveness_s, readiness_s, added_s):
    def first_recovery_s(liveness_s, readiness_s):
        spec = probed(
            livenessProbe={"periodSeconds": 5, "timeoutSeconds": liveness_s},
            readinessProbe={"periodSeconds": 5, "timeoutSeconds": readiness_s},
        )
        hangs = [k8slab.simulation.PodHangs(mtbf="3m", duration="1h")]
        frames = simulate([*NODES, *running("Deployment", "web", "a", spec)], faults=hangs)
        return frames.recoveries["recovery_s"].iloc[0]

    assert first_recovery_s(liveness_s, readiness_s) - first_recovery_s(1, 1) == added_s


def test_probes_of_the_health_settings_replace_those_of_the_dump():
    objects = [*NODES, *running("Deployment", "web", ["a"], probed(readinessProbe={"initialDelaySeconds": 90}))]
    health = Health(drains=[Drain(node="a", at=60)], probes={"default/web": Probes(liveness=Probe(ProbeKind.LIVENESS))})
    assert simulate(objects, health=health).availability["ready"].min() == 1


def test_eviction_timer_continues_without_any_fault():
    objects = [unreachable("a", 0), *NODES[1:], *with_unready_pod()]
    with pytest.warns(InputWarning, match="when the node recovers"):
        assert simulate(snapshot(objects, 200)).pods["bound_s"].tolist() == [0, 100]


def test_node_without_its_taint_gets_it():
    with pytest.warns(InputWarning, match="when the node recovers"):
        assert simulate([unreachable("a"), *NODES[1:], *with_unready_pod()]).pods["bound_s"].tolist() == [0, 300]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*when the node recovers")
def test_dump_without_a_time_is_estimated_from_its_timers_and_heartbeats():
    objects = [unreachable("a", 0), node("b"), *with_unready_pod()]
    with pytest.warns(InputWarning, match="1 timer for .* may be off by up to 2m ?30s"):
        assert simulate(objects).pods["bound_s"].tolist() == [0, 150]
    for name, posted in (("c", "2026-01-01T00:58:30Z"), ("d", at(190))):
        condition = {"type": "Ready", "status": "True", "lastHeartbeatTime": posted}
        objects.append(node(name))
        objects[-1]["status"]["conditions"] = [condition]
    assert simulate(objects).pods["bound_s"].tolist() == [0, 100]


@pytest.mark.filterwarnings("ignore:.*when the node recovers")
@pytest.mark.parametrize("effect", ["down", "silent", "partition"])
def test_unreachable_node_recovers_after_a_short_fault(effect):
    fault = ListedFailures(events=[{"at": 0, "duration": 20, "node": "a", "effect": effect}])
    objects = snapshot([unreachable("a", 0), *NODES[1:], *with_unready_pod()], 200)
    frames = simulate(objects, faults=[fault], health=Health(drains=[Drain(node="a", at=600)]))
    assert [20, 1] in ready_steps(frames)
    assert frames.pods["ended_s"].iloc[0] == 630


def test_starting_pod_becomes_ready_but_a_broken_one_does_not():
    objects = [*NODES, *with_unready_pod(probed(readinessProbe={"initialDelaySeconds": 90}), startTime=at(0))]
    with pytest.warns(InputWarning, match="will be ready after starting"):
        assert ready_steps(simulate(snapshot(objects, 60)))[-1] == [30, 1]
    with pytest.warns(InputWarning, match="will stay not ready"):
        assert not simulate(snapshot(objects, 600)).availability["ready"].any()


def test_terminating_pod_is_gone_at_its_deletion_timestamp():
    controller, pod = running("StatefulSet", "db", ["a"])
    pod["metadata"]["deletionTimestamp"] = at(500)
    assert simulate(snapshot([*NODES, controller, pod], 100)).pods["bound_s"].tolist() == [0, 400]


def test_pod_keeps_its_quota_for_its_own_grace_period():
    web = running("Deployment", "web", ["a"], pod_spec(terminationGracePeriodSeconds=900))
    frames = simulate([*NODES, *web, quota({"pods": 1})], health=Health(drains=[Drain(node="a", at=60)]))
    assert frames.pods["bound_s"].tolist() == [0, 960]

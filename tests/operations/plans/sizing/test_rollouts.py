"""The rollouts that the patches of a plan start."""

import pytest

import k8slab
from k8slab.operations.plans.sizing.patches import patched_pod
from k8slab.operations.plans.sizing.rollouts import ResizedInPlace, with_pods
from k8slab.operations.what_if.change import Change
from tests.support.kubernetes.cluster_objects import node, pod_spec, running

pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]


def resized_in_place(objects, **cpu):
    """Return a node of 4 cores, on which the pods of each named workload have this request."""
    baseline = k8slab.ClusterWhatIf([node("a"), *objects], progress=False)._baseline()
    workloads = baseline.adoption.workloads_by_name
    old = {pod: request for name, request in cpu.items() for pod in workloads[f"default/{name}"].pods}
    new = [patched_pod(pod, {"main": {"requests": {"cpu": request}}}) for pod, request in old.items()]
    return ResizedInPlace(**with_pods(baseline, new), patched=[f"default/{name}" for name in cpu], old_pods=list(old))


def requested_milli(steady):
    state = steady.world.state
    return state.requested[state.schema.index("cpu"), 0]


@pytest.mark.long
def test_rollout_without_room_for_its_surge_is_undone_before_the_next_one():
    # The surge of web needs 2 cores, and 1 is free. Were its pod left Pending, it would start after the cut of db.
    objects = [*running("Deployment", "web", "a"), *running("StatefulSet", "db", "a", pod_spec("2"))]
    cluster = resized_in_place(objects, web="2", db="500m")
    assert cluster.failed_rollouts() == {"default/web"}
    rolled_out = cluster.for_commands(0)
    assert requested_milli(rolled_out.steady_state()) == 1500
    again = rolled_out.settle(Change(), rolled_out.dump, rolled_out.adoption)
    assert again.world is not rolled_out.steady_state().world
    assert requested_milli(again) == 1500


@pytest.mark.long
def test_replica_set_is_replaced_pod_by_pod_without_a_surge_or_an_outage():
    volumes = [{"name": "tmp", "emptyDir": {}}, {"name": "token", "projected": {}}]
    cluster = resized_in_place(running("ReplicaSet", "web", "aa", pod_spec("2", volumes=volumes), replicas=2), web="1")
    assert cluster.failed_rollouts() == set()
    assert requested_milli(cluster.for_commands(0).steady_state()) == 2000
    disruptions = cluster.disruptions()
    assert (disruptions.outages, disruptions.local_data) == (set(), {"default/web"})


def test_cluster_without_patches_has_no_rollouts():
    cluster = resized_in_place([])
    assert cluster.for_commands(0) is cluster
    assert cluster.failed_rollouts() == set()


@pytest.mark.long
def test_run_is_restored_only_after_its_release():
    rolled_out = resized_in_place(running("Deployment", "web", "a"), web="500m").for_commands(0)
    arguments = Change(), rolled_out.dump, rolled_out.adoption
    first = rolled_out.settle(*arguments)
    first.world.state.remove_pods(first.world.state.pods_on(0))
    rolled_out.release()
    assert (rolled_out.settle(*arguments) is first, requested_milli(first)) == (True, 500)
    assert rolled_out.settle(*arguments).world is not first.world


@pytest.mark.long
@pytest.mark.parametrize(("min_ready_s", "probe_s", "needed_minutes"), [(1200, 0, 60), (0, 1200, 60), (600, 1200, 90)])
def test_timeout_is_twice_the_duration_of_the_rollout(min_ready_s, probe_s, needed_minutes):
    spec = pod_spec()
    spec["containers"][0]["readinessProbe"] = {"tcpSocket": {"port": 80}, "initialDelaySeconds": probe_s}
    cluster = resized_in_place(running("StatefulSet", "db", "aaa", spec, minReadySeconds=min_ready_s), db="500m")
    assert cluster.minutes_for("default/db") == pytest.approx(2 * needed_minutes, abs=5)

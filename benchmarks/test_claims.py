"""The cost of volumes and resource claims, for pods that have them and for pods that do not, in CPU time."""

from functools import partial

import pytest

import k8slab
from benchmarks.measuring import cpu_seconds, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from tests.support.claims import builders as make

pytestmark = pytest.mark.filterwarnings("ignore:Bound .* new pods")

NODE_COUNT, RUNNING = sized(1_000, 100), sized(2_000, 200)
CLAIMS = {
    "zonal volume": {"volumes": [make.ephemeral()]},
    "local volume": {"volumes": [make.ephemeral("local")]},
    "device": {"templates": ["one"]},
}


def cluster_objects(with_claims):
    objects = [make.storage_class(), make.local_class(), make.device_class(), make.claim_template("one")] * with_claims
    for number in range(NODE_COUNT):
        name = f"n{number}"
        objects.append(make.node(name, "abc"[number % 3], cpu="64"))
        equipment = [make.csi_node(name, {make.DISK: 25}), make.volume(name, "local", host=name)]
        objects += [*equipment, *[make.resource_slice(name, 8, on=name)] * (number % 4 == 0)] * with_claims
    for number in range(RUNNING):
        node, claim = number % NODE_COUNT, f"data-db-{number}"
        objects += make.bound_claim(claim, zone="abc"[node % 3]) * with_claims
        objects.append(make.owned(make.pod(f"db-{number}", [claim] * with_claims, on=f"n{node}"), "StatefulSet", "db"))
    return objects


def deployment(name, replicas, **claims):
    template = {"metadata": {"labels": {"app": name}}, "spec": make.pod_spec(cpu="1", **claims)}
    return make.api_object("apps/v1", "Deployment", name, spec={"replicas": replicas, "template": template})


def timed(objects):
    return cpu_seconds(partial(k8slab.schedule, *k8slab.read_inputs(objects), progress=False), rounds=5)


@pytest.mark.parametrize("claiming", [0, 1])
def test_pods_without_claims_keep_their_speed(claiming):
    def workload(**claims):
        return [
            deployment("first", 10 * NODE_COUNT),
            deployment("one", 1, **claims),
            deployment("last", 10 * NODE_COUNT),
        ]

    plain, plain_seconds = timed([*cluster_objects(False), *workload()])
    mixed, seconds = timed([*cluster_objects(True), *workload(volumes=[make.ephemeral()] * claiming)])
    assert (mixed.path, mixed.node_rows.tolist()) == (plain.path, plain.node_rows.tolist())
    check_answer(mixed.node_rows)
    name = f"20,000 pods on 1,000 nodes with volumes, {claiming} with a claim, against a cluster without volumes"
    report(name, f"{seconds / plain_seconds:.1f} times the time")
    assert_full_size(seconds < 2 * plain_seconds)


@pytest.mark.parametrize("kind", CLAIMS)
def test_pods_with_claims(kind):
    placement, seconds = timed([*cluster_objects(True), deployment("web", NODE_COUNT // 2, **CLAIMS[kind])])
    assert placement.placed == NODE_COUNT // 2
    check_answer(placement.node_rows)
    report(f"A pod with a {kind}, on 1,000 nodes", f"{1000 * seconds / 500:.1f} ms")

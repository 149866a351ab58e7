"""The boundaries of the quotas on objects and storage."""

import pytest

from k8slab.operations.what_if.checks.object_quotas import check_object_quotas, device_quotas
from tests.support.kubernetes.cluster_objects import manifest, pod_spec, quota
from tests.support.kubernetes.parsed import api_object, dump_of, reported

SETS = "count/replicasets.apps"


def claim(name, size=3):
    return api_object("PersistentVolumeClaim", name, resources={"requests": {"storage": size}}).content


def database(replicas, size=3):
    return manifest("StatefulSet", "db", replicas=replicas, volumeClaimTemplates=[claim("data", size)])


def limit_range(kind="PersistentVolumeClaim", **limits):
    return api_object("LimitRange", limits=[{"type": kind, **{key: {"storage": size} for key, size in limits.items()}}])


@pytest.mark.parametrize(
    ("existing", "applied", "is_refused"),
    [
        ([quota({"requests.storage": 9})], [database(3)], False),
        ([quota({"requests.storage": 8})], [database(3)], True),
        ([quota({"requests.storage": 8}, scopes=["BestEffort"])], [database(3)], False),
        ([quota({"requests.storage": 8}, scopeSelector={"matchExpressions": []})], [database(3)], False),
        ([quota({"persistentvolumeclaims": 3}), claim("data-db-0"), claim("other")], [database(2)], False),
        ([quota({"persistentvolumeclaims": 2}), claim("data-db-0"), claim("other")], [database(2)], True),
        ([quota({"persistentvolumeclaims": 0}), claim("data-db-0")], [database(1)], False),
        ([quota({"persistentvolumeclaims": 1}), claim("data-db-0")], [database(0), claim("new")], True),
        ([quota({"services": 5}) | {"status": {"used": {"services": 5}}}], [api_object("Service").content], True),
        ([quota({"count/persistentvolumeclaims": 1})], [database(2)], True),
        ([quota({"count/persistentvolumeclaims": 1})], [database(None)], False),  # The default is one replica.
        ([quota({SETS: 0})], [manifest("Deployment", "web")], True),
        ([quota({SETS: 1})], [manifest("Deployment", "web")], False),
        ([quota({SETS: 0})], [manifest("Deployment", "web", namespace="other")], False),
        ([quota({SETS: 0}), manifest("Deployment", "web")], [manifest("Deployment", "web", replicas=2)], False),
        ([quota({SETS: 0}), manifest("Deployment", "web")], [manifest("Deployment", "web", pod_spec("2"))], True),
        ([limit_range(min=3, max=3), claim("old", 9)], [claim("new")], False),
        ([limit_range(min=3)], [claim("new"), claim("small", 2)], True),
        ([limit_range(min=3)], [claim("large", 9)], False),
        ([limit_range(max=2)], [claim("new")], True),
        ([limit_range("Container", max=2)], [claim("new")], False),
    ],
)
def test_added_objects_must_fit(existing, applied, is_refused):
    before = dump_of(*existing)
    after = before.copy()
    after.add_source(applied)
    check_object_quotas(before, after)
    assert bool(reported(after.report, "refused-manifest")) == is_refused


def test_device_quotas_are_those_of_one_namespace():
    dump = dump_of(quota({"cpu": 1, "count/resourceclaims.resource.k8s.io": 1}))
    assert device_quotas(dump, "default") == ["count/resourceclaims.resource.k8s.io"]
    assert device_quotas(dump, "other") == []


def test_applied_quota_keeps_the_recorded_usage():
    before = dump_of(quota({"services": 9}) | {"status": {"used": {"services": 5}}})
    after = before.copy()
    after.add_source([api_object("Service").content])
    after.put(api_object("ResourceQuota", "compute", previous=before.of("ResourceQuota")[0], hard={"services": 5}))
    check_object_quotas(before, after)
    assert reported(after.report, "refused-manifest")


def service(kind, *node_ports, metadata=None, **spec):
    ports = [{"port": 80, "nodePort": port} for port in node_ports]
    return api_object("Service", metadata=metadata, type=kind, ports=ports, **spec).content


BALANCERS = "services.loadbalancers"
NODE_PORTS = "services.nodeports"


@pytest.mark.parametrize(
    ("existing", "applied", "is_refused"),
    [
        ([quota({BALANCERS: 0})], service("LoadBalancer"), True),
        ([quota({BALANCERS: 0})], service("NodePort"), False),
        ([quota({BALANCERS: 0}), service("ClusterIP", metadata={"uid": "1"})], service("LoadBalancer"), True),
        ([quota({BALANCERS: 0}), service(None)], service("LoadBalancer"), True),
        ([quota({BALANCERS: 0}), service(None, metadata={"uid": "1"})], service("LoadBalancer"), False),
        ([quota({NODE_PORTS: 1})], service("NodePort", None, None), True),
        ([quota({NODE_PORTS: 1})], service("LoadBalancer", None, None), True),
        ([quota({NODE_PORTS: 1})], service("ClusterIP", None, None), False),
        ([quota({NODE_PORTS: 1})], service("LoadBalancer", None, 30080, allocateLoadBalancerNodePorts=False), False),
        ([quota({NODE_PORTS: 0})], service("LoadBalancer", None, 30080, allocateLoadBalancerNodePorts=False), True),
        ([quota({"count/poddisruptionbudgets.policy": 0})], api_object("PodDisruptionBudget").content, True),
    ],
)
def test_load_balancers_node_ports_and_budgets_are_counted(existing, applied, is_refused):
    before = dump_of(*existing)
    after = before.copy()
    after.add_source([applied])
    check_object_quotas(before, after)
    assert bool(reported(after.report, "refused-manifest")) == is_refused

"""The descheduler evicts a pod if any pod that it must avoid is in its domain."""

import pytest

import k8slab
from k8slab.domain.cluster.pod_spec import HOSTNAME
from tests.support.kubernetes.cluster_objects import node, pod_spec, running

STRATEGY = "RemovePodsViolatingInterPodAntiAffinity"
PROFILE = {
    "name": "main",
    "pluginConfig": [{"name": STRATEGY, "args": {}}],
    "plugins": {"deschedule": {"enabled": [STRATEGY]}},
}
POLICY = {"apiVersion": "descheduler/v1alpha2", "kind": "DeschedulerPolicy", "profiles": [PROFILE]}


@pytest.mark.mostly_long
@pytest.mark.parametrize(("rivals", "evicted_from"), [("ab", ["a"]), ("bb", [])])
def test_one_rival_on_the_node_suffices(rivals, evicted_from):
    term = {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "db"}}}
    template = pod_spec(affinity={"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}})
    objects = [*map(node, "abc"), *running("Deployment", "web", "a", template), *running("Deployment", "db", rivals)]
    assert k8slab.ClusterWhatIf(objects, progress=False).apply(POLICY).evictions["node"].tolist() == evicted_from

"""A change to a ConfigMap is not evaluated if Reloader would restart a workload for it."""

import pytest

import k8slab
from tests.support.kubernetes.cluster_objects import node, running

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("key", "value", "restarts"),
    [
        ("reloader.stakater.com/auto", "true", True),
        ("reloader.stakater.com/auto", "false", False),
        ("configmap.reloader.stakater.com/auto", "True", True),
        ("secret.reloader.stakater.com/auto", "true", False),
        ("configmap.reloader.stakater.com/reload", "other, settings", True),
        ("configmap.reloader.stakater.com/reload", "other", False),
    ],
)
def test_annotation_selects_the_sources_of_a_restart(key, value, restarts):
    web = running("Deployment", "web", "a")
    web[0]["metadata"]["annotations"] = {key: value}
    settings = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings", "namespace": "default"}}
    answer = k8slab.ClusterWhatIf([node("a"), *web], progress=False).apply(settings | {"data": {"level": "debug"}})
    assert ("unsimulated-change" in {notice.code for notice in answer.unevaluated}) == restarts

"""`KubernetesOrchestrator.deploy` takes a pod or its requests."""

import pytest

import k8slab
from k8slab.errors import InputError
from k8slab.infrastructure import SqlStorage

NODES = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "16Gi"})
REQUESTS = {"cpu": "1500m", "memory": "1Gi"}


@pytest.fixture
def service():
    with k8slab.KubernetesOrchestrator(cluster=NODES, background=False) as orchestrator:
        yield orchestrator


def requests_and_nodes(service):
    return [(pod.cpu_request, pod.memory_request, pod.node_id) for pod in service.pods.list_pods()]


def test_mapping_gives_the_requests_of_each_pod(service):
    service.deploy("web", REQUESTS, replicas=3)
    service.step()
    assert requests_and_nodes(service) == [(1.5, 1024, "a"), (1.5, 1024, "a"), (1.5, 1024, "")]


@pytest.mark.long
def test_deployment_from_a_mapping_survives_a_restart(tmp_path):
    url = f"sqlite:///{tmp_path / 'state.db'}"
    with k8slab.KubernetesOrchestrator(cluster=NODES, storage=SqlStorage(url), background=False) as first:
        first.deploy("web", REQUESTS)
        first.step()
    with k8slab.KubernetesOrchestrator(storage=SqlStorage(url), background=False) as second:
        second.scale("web", 2)
        second.step()
        assert requests_and_nodes(second) == [(1.5, 1024, "a")] * 2


@pytest.mark.parametrize("template", [k8slab.Deployment("web", REQUESTS), "nginx", None, {"kind": "Deployment"}])
def test_other_template_shows_the_call(service, template):
    with pytest.raises(InputError, match=r'expected a name, and a Pod or requests, as in deploy\("web", \{"cpu"'):
        service.deploy("web", template)


def test_requests_are_checked_as_in_a_deployment(service):
    with pytest.raises(InputError, match="is negative"):
        service.deploy("web", {"cpu": -1})
    with pytest.raises(InputError, match="does not track"):
        service.deploy("web", {"nvidia.com/gpu": 1})
    with pytest.raises(InputError, match="512 bytes"):
        service.deploy("web", {"memory": 512})

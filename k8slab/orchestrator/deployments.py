"""Convert the template of `KubernetesOrchestrator.deploy` to a Deployment."""

from collections.abc import Mapping

from k8slab.application.runtime.live_cluster import LiveCluster
from k8slab.application.workloads.spec import WorkloadSpec
from k8slab.domain.cluster.entity_columns import tracked_vector
from k8slab.domain.cluster.resources import PODS
from k8slab.domain.models import Pod
from k8slab.errors import InputError
from k8slab.units import Quantity, amount
lazy from k8slab.simulation.workloads.specs import Deployment


def deployment_spec(live: LiveCluster, name: str, template: Pod | Mapping[str, Quantity]) -> WorkloadSpec:
    """Return a Deployment of one pod. A mapping has the pod's requests, as in `k8slab.Deployment`."""
    if isinstance(template, Pod):
        return live.deployment_spec(name, template)
    if not isinstance(name, str) or not isinstance(template, Mapping) or "kind" in template:
        raise InputError(
            f"deploy: got {type(name).__name__} and {type(template).__name__}; expected a name, and a Pod or requests, "
            'as in deploy("web", {"cpu": "500m", "memory": "1Gi"}, replicas=3). For a manifest, use apply(manifest)'
        )
    deployment = Deployment(name, template)
    amounts = {resource: amount(resource, quantity) for resource, quantity in template.items()}
    request = tracked_vector(live.workloads.state.schema, {PODS: 1, **amounts}, str(deployment))
    return WorkloadSpec(name, "Deployment", request, spec=deployment.pod_spec())

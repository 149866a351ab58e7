"""The table of fields covers the OpenAPI schema of a real API server, and manifests merge as with kubectl apply."""

import json

import pytest

from k8slab.datasets.kubernetes.dump import API_VERSIONS, Dump
from k8slab.datasets.kubernetes.kinds.field_table import SCHEMAS, Use
from k8slab.datasets.kubernetes.pruning import redact
from tests.support.kubernetes.cluster_objects import manifest, pod_spec
from tests.support.servers.control_plane import ControlPlane

pytestmark = pytest.mark.servers

# Custom resources, and kinds that Kubernetes 1.34 does not serve by default.
NOT_SERVED = {"NodePool", "NodeClaim", "VerticalPodAutoscaler", "PodGroup", "Workload", "DeviceTaintRule"}


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with ControlPlane(tmp_path_factory.mktemp("control-plane"), controllers=None, scheduler=False) as started:
        yield started


def unclassified(definitions, definition, schema, path):
    """Yield the paths of the fields that the table lacks. A modeled object must classify its own fields."""
    for name, value in definition["properties"].items():
        reference = value.get("items", value).get("$ref", "").rpartition("/")[2]
        if name not in (schema or {}):
            yield f"{path}.{name}"
        elif schema[name].use is Use.MODELED and "properties" in definitions.get(reference, {}) and name != "status":
            yield from unclassified(definitions, definitions[reference], schema[name].fields, f"{path}.{name}")


def test_every_field_of_the_api_is_classified(plane):
    definitions = plane.request("GET", "/openapi/v2")["definitions"]
    served = {
        entry["kind"]: definition
        for definition in definitions.values()
        for entry in definition.get("x-kubernetes-group-version-kind", ())
        if API_VERSIONS.get(entry["kind"]) == f"{entry['group']}/{entry['version']}".lstrip("/")
    }
    assert API_VERSIONS.keys() - served.keys() <= NOT_SERVED
    assert [path for kind in served for path in unclassified(definitions, served[kind], SCHEMAS[kind], kind)] == []


def contains(whole, part):
    """Whether two values are equal, except for the defaults that the API server adds to objects."""
    if isinstance(part, dict):
        return all(contains(whole.get(key), value) for key, value in part.items())
    if isinstance(part, list):
        return len(whole) == len(part) and all(any(contains(one, item) for one in whole) for item in part)
    return whole == part


def test_manifests_merge_as_with_kubectl_apply(plane, tmp_path):
    def apply(template, **spec):
        written = {"apiVersion": "apps/v1", **manifest("Deployment", "web", template, **spec)}
        (tmp_path / "web.json").write_text(json.dumps(written))
        plane.kubectl("apply", "-f", str(tmp_path / "web.json"))
        return written

    def live():
        return plane.request("GET", "/apis/apps/v1/namespaces/default/deployments/web")

    first = pod_spec(limits={"cpu": "2"}, nodeSelector={"disk": "ssd"}, tolerations=[{"key": "a", "value": "1"}])
    first["containers"].append({"name": "logs", "image": "logs:1"})
    apply(first, replicas=6, strategy={"rollingUpdate": {"maxSurge": 2}})
    by_others = {"nodeSelector": {"team": "x"}, "containers": [{"name": "proxy", "image": "proxy:1"}], "hostPID": True}
    plane.kubectl("patch", "deployment", "web", "-p", json.dumps({"spec": {"template": {"spec": by_others}}}))
    before = live()
    second = pod_spec("2", nodeSelector={"arch": "arm"}, tolerations=[{"key": "b", "operator": "Exists"}])
    written = apply(second, strategy={"type": "Recreate"})
    expected = live()["spec"]
    assert (expected["replicas"], expected["template"]["spec"]["nodeSelector"]) == (1, {"arch": "arm", "team": "x"})
    (applied,) = Dump.read([before, written]).of("Deployment")
    assert contains(expected, applied.spec.content)
    assert contains(applied.spec.content, expected)
    (from_snapshot,) = Dump.read([redact(before), written]).of("Deployment")
    for key in ("nodeSelector", "tolerations", "hostPID"):
        assert from_snapshot.spec.inside("template", "spec").get(key) == expected["template"]["spec"][key]
    assert from_snapshot.spec.get("replicas") == 1

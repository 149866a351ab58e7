"""The sources of limits. On an idle node, the CPU that is available to a pod is its limit."""

import pytest

import k8slab
from k8slab.errors import InputError
from k8slab.simulation import Deployment, LimitRange, Namespace, PodStream, Quota, Replay
from tests.support.simulation.overcommit import nodes


def cpu_limits(simulation):
    usage = simulation.run(10).pod_usage()
    return dict(zip(usage["workload"].fillna(usage["pod"]), usage["cpu_available_milli"], strict=True))


def manifest(name, *limits, **spec):
    containers = [
        {"name": f"c{number}", "resources": {"requests": {"cpu": "500m"}, "limits": limit}}
        for number, limit in enumerate(limits)
    ]
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {"containers": containers, **spec}}


@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("source", ["table", "stream", "bound"])
@pytest.mark.parametrize(("limits", "expected"), [([{"cpu": 1}, {"cpu": "500m"}], 1500), ([{"cpu": 1}, {}], 4000)])
def test_limit_in_a_manifest_holds_if_every_container_has_one(source, limits, expected):
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "a"}}
    node["status"] = {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "10"}}
    node["status"]["conditions"] = [{"type": "Ready", "status": "True"}]
    pod = manifest("one", *limits, **({"nodeName": "a"} if source == "bound" else {}))
    cluster = k8slab.Cluster.from_kubernetes([node, pod])
    parts = [] if source == "bound" else k8slab.Workload.from_kubernetes([pod])
    if source == "stream":
        parts = PodStream("stream", parts, Replay([0]), k8slab.simulation.Fixed("1h"))
    assert list(cpu_limits(k8slab.Simulation(cluster, parts, usage="workloads")).values()) == [expected]


def test_missing_request_defaults_to_the_limit():
    assert Deployment("web", {"cpu": 1}, limits={"cpu": 2, "memory": "1Gi"}).requests == {"cpu": 1, "memory": "1Gi"}


@pytest.mark.parametrize(
    ("limits", "message"),
    [
        ({"cpu": "500m"}, "below the request"),
        ({"gpu": 1}, "resource 'gpu'"),
        ({"cpu": "x"}, "limits, cpu"),
        (2, "mapping"),
    ],
)
def test_invalid_limits_are_refused(limits, message):
    with pytest.raises(InputError, match=message):
        Deployment("web", {"cpu": 1}, limits=limits)


def test_limits_are_in_the_repr_only_if_given():
    assert "limits" not in repr(Deployment("web", {"cpu": 1}))
    assert "limits={'cpu': 2}" in repr(Deployment("web", {"cpu": 1}, limits={"cpu": 2}))


def test_quota_counts_limits():
    web = Deployment("web", {"cpu": "100m"}, replicas=5, limits={"cpu": 1})
    namespace = Namespace(quotas=[Quota(hard={"limits.cpu": 3})])
    assert k8slab.Simulation(nodes(), web, namespaces=[namespace]).run(10).metrics["pods_placed"][0] == 3


@pytest.mark.long
def test_limit_range_gives_the_default():
    parts = [Deployment("plain", {"cpu": "100m"}), Deployment("own", {"cpu": "100m"}, limits={"cpu": 1})]
    namespace = Namespace(limits=[LimitRange(default={"cpu": 2})])
    assert cpu_limits(k8slab.Simulation(nodes(), parts, namespaces=[namespace])) == {"plain": 2000, "own": 1000}


@pytest.mark.long
def test_table_gives_limits_in_the_units_of_its_headings(tmp_path):
    table = "pod,cpu,memory,CPU limit (m),Memory limits (GiB)\na,0,1Gi,1500,2\nb,0,1Gi,,\nc,0,1Gi,<none>,3\n"
    (tmp_path / "pods.csv").write_text(table)
    pods = k8slab.Workload.load(tmp_path / "pods.csv")
    assert pods.specs[0].limits == (("cpu", 1500), ("memory", 2 * 2**30))
    assert pods.specs[1] is None
    assert cpu_limits(k8slab.Simulation(nodes(), pods)) == {"a": 1500, "b": 4000, "c": 4000}
    assert k8slab.Workload.from_frame(pods.to_frame()).specs[2].limits == (("memory", 3 * 2**30),)


def test_limit_below_the_request_in_a_table_is_an_error():
    with pytest.raises(InputError, match="cpu_limit is 1; expected at least the request of 2 cores"):
        k8slab.Workload.from_frame({"pod": ["a"], "cpu": 2, "memory": "1Gi", "cpu_limit": 1})


@pytest.mark.long
def test_dump_limits_a_pod_only_if_all_its_containers_have_a_limit():
    def spec(*limits):
        resources = [{"requests": {"cpu": "0"}, "limits": {"cpu": limit} if limit else {}} for limit in limits]
        return {"containers": [{"name": f"c{i}", "image": "x", "resources": item} for i, item in enumerate(resources)]}

    def deployment(name, *limits):
        template = {"metadata": {"labels": {"app": name}}, "spec": spec(*limits)}
        body = {"selector": {"matchLabels": {"app": name}}, "template": template}
        return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": body}

    allocatable = {"cpu": "4", "memory": "8Gi", "pods": "110"}
    status = {"allocatable": allocatable, "conditions": [{"type": "Ready", "status": "True"}]}
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n0"}, "status": status}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "lone"}, "spec": spec("2")}
    items = [node, pod, deployment("both", "1", "500m"), deployment("sidecar", None, "500m")]
    limits = cpu_limits(k8slab.Simulation.from_kubernetes({"apiVersion": "v1", "kind": "List", "items": items}))
    assert {name.rpartition("/")[2]: limit for name, limit in limits.items()} == {
        "lone": 2000,
        "both": 1500,
        "sidecar": 4000,
    }

"""Services that lose their endpoints."""

import pytest

from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.datasets.kubernetes.pruning import redact
from tests.support.kubernetes.applications import cluster_of, found, named, stored
from tests.support.kubernetes.cluster_objects import live_pod, manifest, node, pod_spec, running

pytestmark = [pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning"), pytest.mark.usefixtures("one_order")]


def spec(port="http", protocol="TCP", cpu="1"):
    ports = [{"name": port, "containerPort": 8080, "protocol": protocol}]
    return merged(pod_spec(cpu), {"containers": [{"name": "main", "ports": ports}]})


def service(selector=None, targets=("http",), **fields):
    ports = [{"name": f"p{number}", "port": 80 + number, "targetPort": name} for number, name in enumerate(targets)]
    return named("Service", spec={"selector": selector or {"tier": "front"}, "ports": ports, **fields})


def web(tier="front", template=None, **fields):
    item = manifest("Deployment", "web", template or spec(), **{"replicas": 1, **fields})
    return merged(item, {"spec": {"template": {"metadata": {"labels": {"tier": tier}}}}})


def application(existing=None, **pod_labels):
    _, pod = running("Deployment", "web", ["a"], spec())
    pod = merged(pod, {"metadata": {"labels": {"tier": "front", **pod_labels}}})
    return [merged(stored(web()), {"status": {"replicas": 1}}), pod, stored(existing or service())]


@pytest.mark.long
@pytest.mark.parametrize(
    ("change", "cause"),
    [
        ([web("back"), service({"tier": "back"})], "until a new pod"),
        ([web(template=spec("web")), service(targets=["web"])], "until a new pod"),
        ([service({"app": "next"}), manifest("Deployment", "next", spec())], "until a new pod"),
        ([service({"tier": "back"})], "new selector tier=back"),
        ([service(targets=["web"])], "TCP port named web"),
        ([web("back")], "its selector tier=front"),
        ([web(template=spec("web"))], "TCP port named http"),
        ([web(template=spec(protocol="UDP"))], "TCP port named http"),
        ([web(replicas=0)], "its selector tier=front"),
        ([web("back", paused=True), service({"tier": "back"})], "new selector"),
    ],
)
def test_service_that_loses_its_endpoints_is_unsafe(change, cause):
    answer = cluster_of(*application()).apply(change)
    assert answer.verdict == "unsafe"
    assert cause in found(answer, "no endpoints")["Service default/web"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("existing", "change"),
    [
        (None, [web("back"), service({"app": "web"})]),
        (None, [service(targets=[8080]), web(template=spec("web"))]),
        (None, [service(targets=["http", "metrics"])]),
        (None, [service({"tier": "back"}, type="ExternalName", externalName="example.com")]),
        (None, [web("back", paused=True)]),
        (None, [merged(service({"app": "later"}), {"metadata": {"name": "new"}})]),
        (named("Service", spec={"ports": [{"port": 80}]}), [web("back")]),
        (service({"tier": "none"}), [service({"tier": "other"})]),
        (service(targets=["absent"]), [web("back")]),
        (service({"role": "primary"}), [web("back")]),  # An operator has added that label to the pod.
    ],
)
def test_harmless_change_is_safe(existing, change):
    assert cluster_of(*application(existing, role="primary")).apply(change).verdict == "safe"


@pytest.mark.long
def test_snapshot_shows_that_one_of_two_ports_loses_its_endpoints():
    cluster = cluster_of(*map(redact, application(service(targets=[9090, "http"]))))
    assert "port 81" in found(cluster.apply(web(template=spec("web"))), "no endpoints")["Service default/web"]


@pytest.mark.long
def test_pending_pod_is_not_reported_twice():
    answer = cluster_of(*application()).apply(web(template=spec(cpu="99"), strategy={"type": "Recreate"}))
    assert (bool(found(answer, "pending")), found(answer, "no endpoints")) == (True, {})


@pytest.mark.long
def test_drain_of_the_only_bare_pod_takes_the_endpoints():
    cluster = cluster_of(node("b"), live_pod("only", "a", spec(), labels={"tier": "front"}), stored(service()))
    assert list(found(cluster.drain("a"), "no endpoints")) == ["Service default/web"]
    assert cluster.change(drain="a", fail_on="-no-endpoints,-deleted").ok


@pytest.mark.long
def test_service_of_one_stateful_pod_follows_that_pod():
    of_second = service({"statefulset.kubernetes.io/pod-name": "db-1"}, targets=[5432])
    controller, *pods = running("StatefulSet", "db", ["a", "a"])
    for pod in pods:
        pod["metadata"]["labels"] = {"app": "db", "statefulset.kubernetes.io/pod-name": pod["metadata"]["name"]}
    cluster = cluster_of(controller, *pods, stored(of_second))
    assert cluster.apply(manifest("StatefulSet", "db", spec(), replicas=2)).ok
    assert found(cluster.apply(manifest("StatefulSet", "db", replicas=1)), "no endpoints")


def probed(port, probe):
    container = {"name": "main", probe: {"httpGet": {"port": "http"}}}
    return web(template=merged(spec(port), {"containers": [container]}))


@pytest.mark.long
@pytest.mark.parametrize(
    ("port", "probe", "verdict"),
    [
        ("web", "readinessProbe", "unsafe"),
        ("web", "startupProbe", "unsafe"),
        ("web", "livenessProbe", "safe"),
        ("http", "readinessProbe", "safe"),
    ],
)
def test_probe_that_keeps_the_old_name_of_a_port_is_unsafe(port, probe, verdict):
    answer = cluster_of(*application()).apply([probed(port, probe), service(targets=[8080])])
    assert answer.verdict == verdict
    assert list(found(answer, "never ready")) == (["default/web"] if verdict == "unsafe" else [])


@pytest.mark.mostly_long
@pytest.mark.parametrize(("port", "is_unchanged"), [({"port": 80}, True), ({"port": 80, "targetPort": 81}, False)])
def test_service_that_omits_the_defaults_of_its_ports_is_unchanged(port, is_unchanged):
    live = service(ports=[{"port": 80, "targetPort": 80, "protocol": "TCP"}], type="ClusterIP")
    answer = cluster_of(*application(live)).apply(service(ports=[port]))
    assert ("unchanged-object" in {notice.code for notice in answer.notices}) == is_unchanged


@pytest.mark.mostly_long
@pytest.mark.parametrize(("name", "number", "is_lost"), [("p1", 99, True), ("new", 81, True), ("new", 99, False)])
def test_one_dead_port_is_a_loss_if_its_name_or_number_had_endpoints(name, number, is_lost):
    changed = service()
    changed["spec"]["ports"].append({"name": name, "port": number, "targetPort": "absent"})
    old = service(targets=["http", "http"])
    answer = cluster_of(*application(stored(old, old))).apply(changed)
    assert bool(found(answer, "no endpoints")) == is_lost


@pytest.mark.long
def test_renamed_container_does_not_keep_its_old_port():
    template = spec("web")
    template["containers"][0]["name"] = "server"
    controller, *others = application()
    answer = cluster_of(stored(controller, web()), *others).apply(web(template=template))
    assert "TCP port named http" in found(answer, "no endpoints")["Service default/web"]


@pytest.mark.mostly_long
@pytest.mark.parametrize(("policy", "never_ready"), [("Always", ["default/task"]), ("Never", []), ("OnFailure", [])])
def test_pod_that_runs_to_completion_need_not_pass_its_readiness_probe(policy, never_ready):
    template = pod_spec(restartPolicy=policy)
    template["containers"][0]["readinessProbe"] = {"httpGet": {"port": "absent"}}
    answer = cluster_of().apply({"kind": "Pod", "metadata": {"name": "task"}, "spec": template})
    assert list(found(answer, "never ready")) == never_ready

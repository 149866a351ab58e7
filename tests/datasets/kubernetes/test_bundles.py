"""Support bundles, must-gather folders, kubectl's text output and the aliases of the default scheduler."""

import io
import json
import shutil
import tarfile

import pytest
import yaml

import k8slab
from k8slab import Cluster, Workload, read_inputs
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.errors import InputError
from tests.support.kubernetes.dumps import dump, node, pod
from tests.support.paths import ROOT

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

EVENT = {"apiVersion": "v1", "involvedObject": {"kind": "Pod", "name": "web"}, "kind": "Event", "message": "Started"}
PODS = json.dumps(dump(pod("web", phase="Pending"), pod("db", phase="Pending")))

INSIGHTS = ROOT / "tests/recorded/inputs/cases-3/11-insights-archive/archive"


@pytest.fixture
def bundle(tmp_path):
    def write(name, content):
        path = tmp_path / "bundle" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        return tmp_path / "bundle"

    write("nodes.json", json.dumps(dump(node("a"))))
    write("pods/default.json", PODS)
    return write


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("events/default.json", json.dumps({"items": [EVENT, EVENT]})[:-20]),
        ("core/events.yaml", yaml.safe_dump({"items": [EVENT]}) + '  note: "cut'),
        ("events/paged.json", json.dumps({"kind": "EventList", "metadata": {"continue": "x"}, "items": []})),
        ("etcd_info/health.json", '{"endpoint": "a", "health": tr'),
        ("host/firmware.json", b"\x00\x01\x02\x81binary"),
        ("analysis.json", '{"kind": 3}'),
        ("secrets.yaml", "kind: Secret\ndata:\n\ta: b\n"),
    ],
)
def test_damaged_file_without_scheduling_objects_is_skipped_with_a_notice(bundle, name, content):
    _, workload = read_inputs(bundle(name, content))
    assert len(workload) == 2
    assert [name in notice.message for notice in workload.notices if notice.code == "damaged-file"] == [True]


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("pods/shop.json", PODS[:-30]),
        ("pods/shop.json", "{"),
        ("pods/shop.json", ""),
        ("pods/shop.json", json.dumps({"kind": "Status", "status": "Failure", "code": 403})),
        ("all-nodes.json", b"\x00\x01\x02\x81binary"),
        ("export.json", PODS[:-30].encode("utf-16")),
        ("export.json.gz", b"\x1f\x8b\x08\x00"),
        ("a.yaml", "kind: ConfigMap\n---\nkind: PodDisruptionBudget\nspec: [\n"),
        ("a.yaml", "kind: Rollout\nspec:\n  template:\n    spec:\n      containers: [\n"),
    ],
)
def test_damaged_file_that_may_hold_scheduling_objects_is_an_error(bundle, name, content):
    with pytest.raises(InputError, match=name.rpartition("/")[2]):
        read_inputs(bundle(name, content))


def test_items_without_a_kind_take_it_from_the_name_of_their_folder(bundle):
    item = pod("old", phase="Pending")
    item["metadata"]["uid"] = "1"
    del item["kind"]
    assert len(read_inputs(bundle("pods/shop.json", json.dumps([item])))[1]) == 3


def packed(folder, path, mode="w:gz", prefix="."):
    with tarfile.open(path, mode) as archive:
        archive.add(folder, prefix)
    return path


@pytest.mark.long
@pytest.mark.parametrize(("name", "mode"), [("bundle.tar.gz", "w:gz"), ("bundle.tar", "w"), ("download", "w:gz")])
def test_packed_bundle_equals_its_folder(bundle, tmp_path_factory, name, mode):
    folder = bundle("version", "1")
    path = packed(folder, tmp_path_factory.mktemp("packed") / name, mode, "bundle")
    for source in path, io.BytesIO(path.read_bytes()):
        for found, expected in zip(read_inputs(source), read_inputs(folder), strict=True):
            assert found.to_frame().equals(expected.to_frame())


@pytest.mark.parametrize("size", [512, 1024, 1100, 2048])
def test_truncated_archive_is_an_error(tmp_path, size):
    content = packed(INSIGHTS, tmp_path / "whole.tar", "w").read_bytes()
    with pytest.raises(InputError, match="truncated or damaged"):
        read_inputs(io.BytesIO(content[:size]))


@pytest.mark.parametrize("form", ["folder", "tar.gz", "without suffixes"])
def test_insights_archive_takes_kinds_from_paths_and_says_that_pods_are_missing(tmp_path, form):
    source = shutil.copytree(INSIGHTS, tmp_path / "archive")
    (source / "config/node/logs").mkdir()
    (source / "config/node/logs/alder.log").write_text("started")
    (source / "config/crd.json").write_text('{"metadata": {"uid": "1"}, "spec": {"names": {"kind": "Pod"}}}')
    for file in list(source.rglob("*.json")) if form == "without suffixes" else []:
        file.rename(file.with_suffix(""))
    source = packed(source, tmp_path / "insights.tar.gz") if form == "tar.gz" else source
    cluster, workload = read_inputs(source)
    assert (list(cluster.names), len(workload)) == (["alder", "birch"], 2)
    assert "The archive's 2 nodes may run many more pods" in workload.notices[0].message


@pytest.mark.parametrize("name", ["metrics", "export.txt", "export.prom", "export.yaml"])
@pytest.mark.parametrize(
    "comments", ["", "# HELP go_threads Threads.\n# TYPE go_threads gauge\n" + "go_threads 7\n" * 500]
)
def test_scrape_of_kube_state_metrics_is_refused_with_the_remedy(tmp_path, name, comments):
    (tmp_path / name).write_text(comments + 'kube_pod_info{pod="a",created_by_kind="Job"} 1\n')
    with pytest.raises(InputError, match=r"Prometheus metrics.*-o json"):
        read_inputs(tmp_path / name)


@pytest.mark.parametrize("name", ["nodes.txt", "nodes.yaml", "nodes.out"])
@pytest.mark.parametrize(
    ("command", "text"),
    [
        ("top", "$ kubectl top nodes\nNAME  CPU(cores)  CPU%  MEMORY(bytes)  MEMORY%\na   1200m  30%  4100Mi  27%\n"),
        ("get", "NAME   STATUS   ROLES    AGE   VERSION\na      Ready    <none>   3d    v1.34.0\n"),
        ("get", "NAMESPACE   NAME   READY   STATUS    RESTARTS   AGE\nshop  web  1/1  Running  0  3d\n"),
        ("describe", "Name:      a\r\nRoles:     <none>\r\nAllocatable:\r\n  cpu:  4\r\n  memory:  8Gi\r\n"),
    ],
)
def test_kubectl_text_is_refused_with_the_command_that_works(tmp_path, name, command, text):
    (tmp_path / name).write_text(text, encoding="utf-16")
    with pytest.raises(InputError, match=f"`kubectl {command}`.*kubectl get nodes,pods -A -o json"):
        read_inputs(tmp_path / name)


def test_usage_is_refused_as_node_sizes_and_as_requests():
    with pytest.raises(InputError, match="not the sizes of nodes"):
        Cluster.load(io.StringIO("NAME,CPU(cores),MEMORY(bytes)\na,1200m,4100Mi\n"))
    with pytest.raises(InputError, match=r"current usage.*not requests"):
        Workload.load(io.StringIO("NAME   CPU(cores)   MEMORY(bytes)\nweb   12m   41Mi\n"))
    assert len(Cluster.load(io.StringIO("NAME   CPU   MEMORY   AGE\na      4     8Gi      3d\n"))) == 1


@pytest.mark.parametrize("running", [{"on": "a"}, {"phase": "Pending"}])
def test_aliases_of_the_default_scheduler_are_placed_with_a_notice(running):
    pods = [pod(name, **running) for name in ("gke", "batch")]
    for item, scheduler in zip(pods, ("gke.io/optimize-utilization-scheduler", "volcano"), strict=True):
        item["spec"]["schedulerName"] = scheduler
    _, workload = read_inputs(dump(node("a"), *pods))
    assert list(workload.names) == ["default/gke"]
    assert [notice.count for notice in workload.notices if notice.code == "scheduler-alias"] == [1]
    assert list(read_inputs(dump(node("a"), *pods), schedulers=["volcano"])[1].names) == ["default/batch"]


@pytest.mark.parametrize("header", [{}, {"kind": "PodDisruptionBudget", "apiVersion": "policy/v1beta1"}])
def test_insights_archive_has_disruption_budgets(tmp_path, header):
    source = shutil.copytree(INSIGHTS, tmp_path / "archive")
    spec = {"minAvailable": 2, "selector": {"matchLabels": {"app": "router"}}}
    budget = {**header, "metadata": {"name": "router", "namespace": "edge", "uid": "1"}, "spec": spec}
    (source / "config/pdbs/edge").mkdir(parents=True)
    (source / "config/pdbs/edge/router.json").write_text(json.dumps(budget))
    assert [item.full_name for item in Dump.read(source).of("PodDisruptionBudget")] == ["edge/router"]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_what_if_answers_repeat_that_an_insights_archive_lacks_pods():
    cluster = k8slab.ClusterWhatIf(INSIGHTS)
    assert "may run many more pods" in cluster.drain("alder").text
    assert "may run many more pods" in cluster.removable_nodes().text

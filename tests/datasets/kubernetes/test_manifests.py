"""The input pipeline: sources, controller expansion, API server defaults, running pods and notices."""

import copy
import io
import json

import pytest
import yaml
from typer.testing import CliRunner

from k8slab import Cluster, Workload, read_inputs, schedule
from k8slab.cli import app
from k8slab.errors import InputError, InputWarning
from k8slab.experiments.runtime.scenario import parse_scenario
from tests.support.paths import SHARED

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

HOST = "kubernetes.io/hostname"
DUMPS = SHARED / "data" / "kubernetes"


def make(kind, name, spec=None, metadata=None, **fields):
    content = {"kind": kind, "metadata": {"name": name, **(metadata or {})}, **fields}
    return content if spec is None else {**content, "spec": spec}


def node(name, cpu=8, **spec):
    allocatable = {"cpu": cpu, "memory": "16Gi", "pods": 110}
    return make("Node", name, spec, {"labels": {HOST: name}}, status={"allocatable": allocatable})


def pod_spec(cpu="1", **spec):
    return {"containers": [{"name": "main", "image": "app:1", "resources": {"requests": {"cpu": cpu}}}], **spec}


def pod(name="solo", **spec):
    return make("Pod", name, pod_spec(**spec))


def controller(kind="Deployment", name="web", template=None, status=None, **spec):
    labels = {"app": name}
    spec["template"] = {"metadata": {"labels": labels}, "spec": template or pod_spec()}
    if kind != "Job":
        spec["selector"] = labels if kind == "ReplicationController" else {"matchLabels": labels}
    return make(kind, name, spec, status=status)


def running(name, on="a", owner=("ReplicaSet", "web-abc"), **spec):
    references = [{"apiVersion": "apps/v1", "kind": owner[0], "name": owner[1], "controller": True}] if owner else []
    metadata = {"uid": name, "labels": {"app": "web", "pod-template-hash": "abc"}, "ownerReferences": references}
    return make("Pod", name, pod_spec(nodeName=on, **spec), metadata, status={"phase": "Running"})


def names(pods):
    return [name.removeprefix("default/") for name in pods.names] if pods else []


def counts(workload):
    return {notice.code: notice.count for notice in workload.notices}


def messages(workload):
    return " ".join(map(str, workload.notices))


NODES = [node("a"), node("b")]
WEB_PODS = [running("web-abc-x"), running("web-abc-y", "b")]
LIVE_WEB = controller(replicas=2, status={"replicas": 2})


# -- controllers ---------------------------------------------------------------


@pytest.mark.parametrize(
    ("manifest", "pods"),
    [
        (controller(), 1),
        (controller(replicas=None), 1),
        (controller(replicas=0), 0),
        (controller(paused=True), 0),
        (controller(paused=True, status={"observedGeneration": 1}), 0),
        (controller(status={"conditions": [{"type": "ReplicaFailure", "status": "True"}]}), 0),
        ({**controller(replicas=2), "apiVersion": "extensions/v1beta1"}, 2),
        (controller("ReplicaSet", replicas=3), 3),
        (controller("ReplicationController", replicas=3), 3),
        (controller("StatefulSet", replicas=3, status={"replicas": 0}), 3),
        (controller("Job", completions=5), 1),
        (controller("Job", parallelism=5), 5),
        (controller("Job", parallelism=5, completions=3, completionMode="Indexed"), 3),
        (controller("Job", parallelism=5, completions=9, status={"succeeded": 7}), 2),
        (controller("Job", suspend=True), 0),
        (controller("Job", status={"conditions": [{"type": "Failed", "status": "True"}]}), 0),
        ({**controller("Job"), "apiVersion": "batch.volcano.sh/v1alpha1"}, 0),
        (make("CronJob", "nightly", {"jobTemplate": controller("Job")}), 0),
    ],
)
def test_controller_creates_pods_or_is_named_in_a_notice(manifest, pods):
    before = copy.deepcopy(manifest)
    _, workload = read_inputs(NODES, [pod(), manifest])
    assert len(workload) == 1 + pods
    assert pods or manifest["kind"] in messages(workload)
    assert Workload.from_kubernetes([pod(), manifest]).content_hash() == workload.content_hash()
    assert manifest == before


def test_pod_names_are_unique_and_stateful_sets_keep_theirs():
    stateful = controller("StatefulSet", replicas=2, ordinals={"start": 1})
    generated = {**pod(), "metadata": {"generateName": "run-"}}
    _, workload = read_inputs(NODES, [controller(replicas=2), stateful, generated, generated])
    assert names(workload) == ["web-0", "web-3", "web-1", "web-2", "run-g0004", "run-g0005"]
    assert workload.labels["apps.kubernetes.io/pod-index"][3] == "2"


def test_daemon_set_runs_on_selected_and_tolerated_nodes_without_a_pod():
    nodes = [
        node("a"),
        node("cordoned", unschedulable=True),
        node("soft", taints=[{"key": "k", "effect": "PreferNoSchedule"}]),
        node("hard", taints=[{"key": "k", "effect": "NoSchedule"}]),
        running("web-x", owner=("DaemonSet", "web")),
    ]
    selective = controller("DaemonSet", "one", pod_spec(nodeSelector={HOST: "a"}))
    placement = schedule(*read_inputs(nodes, [controller("DaemonSet"), selective]))
    assert placement.to_frame()["node"].tolist() == ["cordoned", "soft", "a"]


def test_deployment_gets_default_topology_spreading():
    placement = schedule(*read_inputs([node("a", 64), node("b")], controller(replicas=4)))
    assert set(placement.to_frame()["node"]) == {"a", "b"}


def test_autoscaler_minimum_applies_to_a_manifest():
    spec = {"scaleTargetRef": {"kind": "Deployment", "name": "web"}, "minReplicas": 3, "maxReplicas": 9}
    _, workload = read_inputs(NODES, [controller(), make("HorizontalPodAutoscaler", "web", spec)])
    assert (len(workload), counts(workload)) == (3, {"autoscaled": 1})


@pytest.mark.parametrize("live", [[], [LIVE_WEB]], ids=["pods only", "with controller"])
@pytest.mark.parametrize(
    ("manifest", "kept", "created"),
    [
        (controller(replicas=2, template=pod_spec("1000m", nodeSelector={})), 2, 0),
        (controller(), 2, 0),
        (controller(replicas=5), 2, 3),
        (controller(replicas=1), 1, 0),
        (controller(replicas=3, template=pod_spec("2")), 0, 3),
        (controller(template=pod_spec(nodeSelector={HOST: "a"})), 0, 2),
        (controller(replicas=2, template=pod_spec("2"), paused=True), 2, 0),
        (controller(name="other", replicas=2), 2, 2),
    ],
)
def test_manifest_applied_over_a_dump(live, manifest, kept, created):
    cluster, workload = read_inputs([*NODES, *WEB_PODS, *live], [manifest, pod()])
    assert (len(names(cluster.bound)), len(workload) - 1) == (kept, created)


def test_manifest_keeps_the_status_of_a_live_budget():
    budget = make("PodDisruptionBudget", "web", {"minAvailable": 1})
    cluster, _ = read_inputs([*NODES, {**budget, "status": {"disruptionsAllowed": 2}}], [budget, pod()])
    assert cluster.objects.budgets[0].allowed == 2


def test_injected_sidecar_is_not_a_template_change():
    meshed = running("web-abc-x")
    meshed["spec"]["containers"].append({"name": "proxy", "image": "proxy:1"})
    cluster, workload = read_inputs([*NODES, meshed], controller(replicas=2))
    assert (len(cluster.bound), len(workload)) == (1, 1)


def test_stateful_set_rollout_respects_partition():
    pods = [running(f"web-{n}", owner=("StatefulSet", "web")) for n in range(3)]
    strategy = {"rollingUpdate": {"partition": 1}}
    manifest = controller("StatefulSet", replicas=2, template=pod_spec("2"), updateStrategy=strategy)
    cluster, workload = read_inputs([*NODES, *pods], manifest)
    assert (names(cluster.bound), names(workload)) == (["web-0"], ["web-1"])


@pytest.mark.parametrize("deployment", [LIVE_WEB, controller(replicas=2)], ids=["live", "trimmed"])
def test_dump_taken_during_a_rollout_keeps_all_pods(deployment):
    surge = running("web-def-z", owner=("ReplicaSet", "web-def"), cpu="2")
    assert len(Cluster.from_kubernetes([*NODES, deployment, *WEB_PODS, surge]).bound) == 3


def test_pod_manifest_replaces_a_running_pod_only_if_it_differs():
    live = [running(name, owner=None) for name in ("same", "bigger")]
    cluster, workload = read_inputs([*NODES, *live], [pod("same"), pod("bigger", cpu="2")])
    assert (names(cluster.bound), names(workload)) == (["same"], ["bigger"])


@pytest.mark.parametrize(
    "manifests",
    [
        [controller(replicas=10**9)],
        [controller("Job", parallelism=10**30)],
        [controller(name=f"web{n}", replicas=10**7) for n in range(11)],
        [controller("StatefulSet", replicas=10**7)],
    ],
)
def test_too_many_replicas_are_rejected_before_expansion(manifests):
    with pytest.raises(InputError, match="exceed the limit"):
        read_inputs(NODES, manifests)


# -- API server defaults -------------------------------------------------------


@pytest.mark.parametrize(
    ("limit", "resources", "cpu_milli"),
    [
        ({"defaultRequest": {"cpu": "1"}, "default": {"cpu": "2"}}, {}, [1000]),
        ({"default": {"cpu": "2"}}, None, [2000]),
        ({"max": {"cpu": "3"}, "min": {"cpu": "1"}}, {}, [3000]),
        ({"min": {"cpu": "1"}}, {}, [1000]),
        ({"defaultRequest": {"cpu": "1"}}, {"limits": {"cpu": "2"}}, [2000]),
        ({"defaultRequest": {"cpu": "1"}}, {"requests": {"cpu": "0"}}, [0]),
        ({"default": {"cpu": "1"}}, {"requests": {"cpu": "2"}}, []),
        ({"max": {"cpu": "1"}}, {"limits": {"cpu": "2"}}, []),
    ],
)
def test_limit_range_defaults_or_rejects_new_pods_of_its_namespace(limit, resources, cpu_milli):
    limits = make("LimitRange", "limits", {"limits": [{"type": "Container", **limit}]})
    elsewhere = make("Pod", "p", {"containers": [{}]}, {"namespace": "other"})
    manifest = controller(template={"containers": [{"resources": resources}]})
    cluster, workload = read_inputs(
        [*NODES, limits, running("old", owner=("Job", "j"), containers=[{}])], [elsewhere, manifest]
    )
    assert workload.requests[:, 0].tolist() == [0, *cpu_milli]
    assert counts(workload) == ({} if cpu_milli else {"rejected": 1})
    assert cluster.bound.requests[0, 0] == 0


def test_runtime_class_adds_overhead_selector_and_tolerations():
    scheduling = {"nodeSelector": {HOST: "c"}, "tolerations": [{"key": "vm", "operator": "Exists"}]}
    kata = make("RuntimeClass", "kata", overhead={"podFixed": {"cpu": "250m"}}, scheduling=scheduling)
    pods = [pod(runtimeClassName="kata"), pod("conflict", runtimeClassName="kata", nodeSelector={HOST: "a"})]
    frame = schedule(*read_inputs([*NODES, node("c", 2, taints=[{"key": "vm"}]), kata], pods)).to_frame()
    assert frame[["node", "cpu_milli"]].values.tolist() == [["c", 1250]]


def test_host_network_makes_container_ports_host_ports():
    containers = [{"ports": [{"containerPort": 53, "protocol": "UDP"}]}]
    workload = Workload.from_kubernetes([pod(str(on), containers=containers, hostNetwork=on) for on in (False, True)])
    assert [[port.port for port in workload.specs[row].ports] for row in (0, 1)] == [[], [53]]


def test_affinity_label_keys_of_new_pods_are_merged_into_the_selector():
    term = {"topologyKey": HOST, "labelSelector": {}, "matchLabelKeys": ["app"]}
    spec = pod_spec(affinity={"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}})
    pods = [make("Pod", f"{app}{n}", spec, {"labels": {"app": app}}) for app in "xy" for n in range(3)]
    assert schedule(*read_inputs(NODES, pods)).placed == 4


# -- notices and errors --------------------------------------------------------


@pytest.mark.parametrize(
    ("manifest", "text"),
    [
        (controller(replica=3), "spec.replica in Deployment default/web (did you mean replicas?)"),
        (controller(nodeSelector={}), "spec.nodeSelector in Deployment default/web (check its indentation)"),
        (controller(template=pod_spec(affinity={"podAntiaffinity": {}})), "did you mean podAntiAffinity?"),
        (pod(containers=[{"resources": {"request": {}}}]), "spec.containers[0].resources.request in Pod"),
        (pod(containers=[{"resources": {"limits": {"gpu": 1}}}]), "did you mean nvidia.com/gpu?"),
        (controller(replicas=3, template=pod_spec(schedulerName="volcano")), "3 pods of other schedulers: volcano"),
        (
            controller("StatefulSet", replicas=2, volumeClaimTemplates=[{"metadata": {"name": "data"}}]),
            "the volumes of 2 pods need: StorageClass (default)",
        ),
        (pod(resourceClaims=[{"name": "gpu", "resourceClaimName": "one"}]), "need: ResourceClaim default/one"),
        (pod(schedulingGates=[{"name": "quota"}]), "1 pod with scheduling gates"),
        (pod(priorityClassName="gold"), "PriorityClass gold"),
        (pod(nodeName="a"), "Bound 1 new pod by spec.nodeName"),
        (pod(nodeSelector={"kubernetes.io/os": "linux"}), "requires: kubernetes.io/os"),
        (running("lost", "gone"), "not in the cluster: gone"),
        (node("extra"), "only in the workload input: extra"),
        (make("Pod", "test", pod_spec(), {"annotations": {"helm.sh/hook": "test"}}), "1 Helm hook"),
        (make("ResourceQuota", "q"), "not enforced for 1 new pod"),
        (make("AllowList", "l", apiVersion="example.com/v1"), "AllowList"),
        ({"Pulled": "chart:1"}, "1 document without a Kubernetes kind"),
    ],
)
def test_notice_is_a_warning_at_the_caller_and_stays_on_the_workload(manifest, text):
    with pytest.warns(InputWarning) as caught:
        _, workload = read_inputs(NODES, [pod("other"), manifest])
    assert text in messages(workload)
    assert [(str(one.message), one.filename) for one in caught] == [(messages(workload), __file__)]


def paths_in(value, path=()):
    if isinstance(value, dict | list):
        for key in value if isinstance(value, dict) else range(len(value)):
            yield (*path, key)
            yield from paths_in(value[key], (*path, key))


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("wrong", [{"env": [{"value": "hunter2"}]}, [{"value": "hunter2"}], [["hunter2"]], 7, None])
def test_wrong_type_in_any_field_neither_crashes_nor_exposes_values(wrong):
    spec = pod_spec(tolerations=[{"key": "k"}], nodeSelector={HOST: "a"}, volumes=[{}], runtimeClassName="r")
    text = json.dumps(
        [
            node("a"),
            running("web-abc-x"),
            {**controller(template=spec, replicas=2), "apiVersion": "apps/v1"},
            controller("DaemonSet", "d"),
            make("PodDisruptionBudget", "b", {"minAvailable": 1}, {"namespace": "n"}),
            make("LimitRange", "l", {"limits": [{"type": "Container", "max": {"cpu": 2}}]}),
            make("RuntimeClass", "r", overhead={"podFixed": {"cpu": 1}}),
        ]
    )
    for *parents, last in paths_in(json.loads(text)):
        parent = objects = json.loads(text)
        for key in parents:
            parent = parent[key]
        parent[last] = wrong
        try:
            output = messages(read_inputs(objects)[1])
        except InputError as error:
            output = str(error)
        assert "hunter2" not in output, (parents, last)


def test_template_error_names_file_controller_path_and_type(tmp_path):
    (tmp_path / "app.json").write_text(json.dumps(controller(template={"containers": "hunter2"})))
    with pytest.raises(InputError) as caught:
        read_inputs(NODES, tmp_path / "app.json")
    assert str(caught.value) == (
        "app.json: Deployment default/web: spec.template.spec.containers is a string; expected a list"
    )


# -- running pods --------------------------------------------------------------


def test_healthy_cluster_places_its_movable_pods_again():
    fixed = [
        running("daemon", owner=("DaemonSet", "logs")),
        running("static", owner=("Node", "a")),
        running("disk", volumes=[{"persistentVolumeClaim": {"claimName": "data"}}]),
        running("batch", schedulerName="volcano"),
    ]
    for arguments in ([[*NODES, *WEB_PODS, *fixed]], [NODES, [*WEB_PODS, *fixed]]):
        cluster, workload = read_inputs(*arguments)
        assert names(cluster.bound) == ["daemon", "static", "disk", "batch"]
        assert workload.take([1, 0]).current_nodes.to_array().tolist() == ["b", "a"]
        assert counts(workload) == {"placed-again": 2, "immovable": 4, "volumes": 1}


def test_running_pods_can_be_placed_on_other_nodes():
    cluster, workload = read_inputs([node("new")], [*NODES, *WEB_PODS])
    assert (list(cluster.names), len(workload), workload.current_nodes) == (["new"], 2, None)


def test_workload_without_pods_is_rejected_with_the_reason():
    with pytest.raises(InputError, match=r"no pods to place.*not modeled.*CronJob"):
        read_inputs([*NODES, *WEB_PODS], make("CronJob", "nightly"))


def test_explicit_workload_leaves_out_the_pending_pods_of_the_cluster():
    _, workload = read_inputs([*NODES, pod("stuck")], pod("new"))
    assert (names(workload), counts(workload)) == (["new"], {"outside-workload": 1})


@pytest.mark.long
@pytest.mark.skipif(not DUMPS.is_dir(), reason="the samples of a real API server are not part of the project")
def test_real_dumps_count_each_pod_once():
    cluster, workload = read_inputs(DUMPS / "three-zones-with-volumes.json.gz")
    assert (len(cluster.bound), len(workload)) == (88, 76)
    kinds = ("nodes", "pods", "deployments", "statefulsets", "daemonsets", "jobs", "limitranges")
    cluster, workload = read_inputs([DUMPS / f"small-api-{kind}.json" for kind in kinds])
    assert (len(cluster.bound), len(workload)) == (24, 3)
    whole = DUMPS / "small-kubectl-all.json"
    separate = Cluster.from_kubernetes(whole), Workload.from_kubernetes(whole)
    assert [one.content_hash() for one in read_inputs(whole)] == [one.content_hash() for one in separate]


# -- sources -------------------------------------------------------------------


@pytest.mark.parametrize("serialize", [json.dumps, lambda value: yaml.safe_dump(value, explicit_start=True)])
def test_cluster_info_dump_on_one_stream(serialize):
    def listed(kind, items):
        return serialize({"kind": f"{kind}List", "items": items and [{**item, "kind": None} for item in items]}) + "\n"

    logs = '==== START logs for container c of pod n/p ====\n{"a": [\nx==== END logs for container c of pod n/p ====\n'
    text = listed("Node", NODES) + listed("Event", None) + logs * 2 + listed("Pod", [pod(), *WEB_PODS]) + logs
    cluster, workload = read_inputs(io.StringIO(text))
    assert (len(cluster), len(cluster.bound), len(workload)) == (2, 2, 1)


@pytest.mark.parametrize(
    ("files", "remedy"),
    [
        ({"Chart.yaml": "name: x", "templates/a.yaml": ""}, "helm template"),
        ({"a.yaml": "kind: Pod\n{{- if .Values.on }}\nspec: {}\n{{- end }}"}, "helm template"),
        ({"kustomization.yaml": "patches: [{path: p.yaml}]"}, "kubectl kustomize"),
    ],
)
def test_unrendered_folder_error_gives_the_render_command(tmp_path, files, remedy):
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    with pytest.raises(InputError, match=remedy):
        read_inputs(NODES, tmp_path)


@pytest.mark.long
def test_tables_and_manifests_mix():
    nodes, pods = io.StringIO("node,cpu,memory,gpu\nt,4,8Gi,1\n"), io.StringIO("pod,cpu,memory\nrow,1,1Gi\n")
    trainer = pod(containers=[{"resources": {"limits": {"nvidia.com/gpu": 1}}}])
    objects = [controller("DaemonSet", "logs"), running("old", "t"), trainer]
    cluster, workload = read_inputs([nodes, NODES], [pods, objects])
    assert cluster.requested()[0].tolist() == [0, 0, 1000]
    assert names(workload) == ["logs-0", "logs-1", "logs-2", "solo", "row"]
    assert schedule(cluster, workload).node_rows[:4].tolist() == [0, 1, 2, -1]
    assert counts(workload) == {"gpu-name": 1}
    with pytest.raises(InputError, match="node 'a' is in more than one input"):
        read_inputs([io.StringIO("node,cpu,memory\na,4,8Gi\n"), NODES], pod())


@pytest.mark.long
def test_saved_cluster_and_its_dump_count_running_pods_once(tmp_path):
    objects = [*NODES, *WEB_PODS, pod()]
    saved = Cluster.from_kubernetes(objects)
    saved.save(tmp_path / "nodes.csv")
    assert read_inputs(tmp_path / "nodes.csv", objects)[0].content_hash() == saved.content_hash()


@pytest.mark.long
@pytest.mark.parametrize("text", [yaml.safe_dump(controller(replicas=2)), "pod,cpu,memory\nx,1,1Gi\ny,1,1Gi\n"])
def test_command_line_reads_standard_input(tmp_path, text):
    (tmp_path / "nodes").write_text(json.dumps(NODES))
    result = CliRunner().invoke(app, ["schedule", "--cluster", str(tmp_path / "nodes"), "--workload", "-"], input=text)
    assert "placed 2 of 2 pods on 2 nodes" in result.stderr


@pytest.mark.parametrize("cluster", ['file = "nodes.json"', 'file = ["nodes.json"]', "nodes = 2"])
def test_scenario_reads_cluster_and_manifests_as_one_set(tmp_path, cluster):
    (tmp_path / "nodes.json").write_text(json.dumps(NODES))
    (tmp_path / "app").mkdir()
    (tmp_path / "app" / "all.json").write_text(json.dumps([controller("DaemonSet", "logs"), controller(replicas=3)]))
    scenario = parse_scenario(f'[cluster]\n{cluster}\n[[trace]]\nfile = "app"', folder=tmp_path)
    assert len(scenario.simulation.run("1m").frames.pods) == 5

"""`what-if --server-dry-run` on a real control plane with a mutating webhook. No test may store anything."""

import json
import re
from typing import NamedTuple

import pytest
import yaml
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app
from k8slab.datasets.kubernetes.kinds.merging import merged
from tests.support.kubernetes.cluster_objects import manifest, node, pod_spec
from tests.support.paths import ROOT
from tests.support.servers.control_plane import ControlPlane
from tests.support.servers.kubelets import Kubelets
from tests.support.servers.processes import wait_until
from tests.support.servers.webhook import Webhook

pytestmark = [pytest.mark.servers, pytest.mark.filterwarnings("ignore::UserWarning")]
CONTROLLERS = "deployment,replicaset,serviceaccount,resourcequota"
AUDIT_POLICY = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": ["RequestReceived"]}
AUDIT_POLICY["rules"] = [
    {"level": "None", "verbs": ["get", "list", "watch"]},
    {"level": "None", "users": ["system:apiserver"]},
    {"level": "Metadata"},
]
PASSWORD = "not-for-the-log"


def named(kind, name, namespace=None, api_version="v1", **fields):
    metadata = {"name": name, **({"namespace": namespace} if namespace else {})}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}


def workload(name, namespace="shop", *, image="app:1", cpu="500m", labels=None, kind="Deployment", pod=None, **spec):
    template = pod_spec(cpu, **(pod or {}))
    template["containers"][0] |= {"image": image, "env": [{"name": "PASSWORD", "value": PASSWORD}]}
    item = {"apiVersion": "apps/v1", **manifest(kind, name, template, namespace, **spec)}
    return merged(item, {"spec": {"template": {"metadata": {"labels": labels or {}}}}})


def job(name, image="app:1", **annotations):
    item = workload(name, image=image, kind="Job", pod={"restartPolicy": "Never"})
    return merged(
        item, {"apiVersion": "batch/v1", "metadata": {"annotations": annotations}, "spec": {"selector": None}}
    )


def definition(kind, **properties):
    spec = {"type": "object", "properties": {"size": {"type": "integer"}, **properties}}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    names = {"kind": kind, "plural": f"{kind.lower()}s"}
    spec = {"group": "example.com", "scope": "Namespaced", "names": names}
    spec["versions"] = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    return named("CustomResourceDefinition", f"{kind.lower()}s.example.com", None, "apiextensions.k8s.io/v1", spec=spec)


def custom(kind, name, **spec):
    return named(kind, name, "shop", "example.com/v1", spec=spec)


def limit_range(cpu):
    return named("LimitRange", "small", "limited", spec={"limits": [{"type": "Container", "max": {"cpu": cpu}}]})


def review(obj):
    """Inject a sidecar of the size in a pod's label, refuse one image, and double the replicas of a Deployment."""
    labels = obj["metadata"].get("labels") or {}
    if obj["kind"] == "Deployment" and "twice" in labels:
        return [{"op": "replace", "path": "/spec/replicas", "value": 2 * obj["spec"]["replicas"]}]
    if obj["kind"] != "Pod":
        return []
    if obj["spec"]["containers"][0]["image"] == "app:unsigned":
        return "the image has no signature"
    if "batch" in labels:
        return [{"op": "replace", "path": "/spec/schedulerName", "value": "volcano"}]
    if "inject" not in labels:
        return []
    sidecar = {"name": "proxy", "image": "proxy:1", "resources": {"requests": {"cpu": labels["inject"]}}}
    return [{"op": "add", "path": "/spec/containers/-", "value": sidecar}]


MODE = {"type": "string", "default": "fast"}
WEB = workload("web", replicas=2)
IN_PLACE = {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}
SECRET = named("Secret", "login", "shop", stringData={"password": PASSWORD})
SERVICE = named(
    "Service", "web", "shop", spec={"type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 80}]}
)
BY_KUBECTL = [WEB, SECRET, SERVICE, custom("Cache", "applied", size=1), job("migrate")]
# Helm and Argo CD leave no annotation with the manifest.
BY_HELM = [workload("api", pod={"hostUsers": False}), custom("Cache", "installed", size=1)]
HOOK = job("hook", **{"helm.sh/hook": "pre-upgrade"})


class Lab(NamedTuple):
    server: ControlPlane
    webhook: Webhook
    configuration: dict
    cluster: k8slab.ClusterWhatIf

    def apply(self, *manifests, **options):
        options = {"kubeconfig": self.server.kubeconfig, **options}
        return self.cluster.apply(list(manifests), server_dry_run=True, **options)

    def writes(self):
        """Return the URL of each request of k8slab so far, other than the reads."""
        events = map(json.loads, (self.server.folder / "audit.log").read_text().splitlines())
        return [event["requestURI"] for event in events if event.get("userAgent") == "k8slab"]

    def versions(self):
        """Return the version of every object of the kinds that the tests send, in all namespaces."""
        paths = [f"/api/v1/{name}" for name in ("pods", "secrets", "services", "serviceaccounts", "namespaces")]
        paths += [f"/api/v1/{name}" for name in ("limitranges", "resourcequotas", "configmaps")]
        paths += ["/apis/apps/v1/deployments", "/apis/apps/v1/statefulsets", "/apis/batch/v1/jobs"]
        paths += ["/apis/example.com/v1/caches", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"]
        paths += ["/apis/scheduling.k8s.io/v1/priorityclasses", "/apis/node.k8s.io/v1/runtimeclasses"]
        items = [item["metadata"] for path in paths for item in self.server.request("GET", path)["items"]]
        return {item["uid"]: item["resourceVersion"] for item in items}


def kubectl(server, verb, *objects):
    path = server.folder / "manifests.json"
    path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
    server.kubectl(verb, "-f", path)


def install(server, configuration):
    """Create a node with 8 cores, of which the pods and Jobs use 4.5. The quota of the namespace `full` is used up."""
    namespaces = [named("Namespace", name) for name in ("shop", "full", "limited", "strict")]
    namespaces[-1]["metadata"]["labels"] = {"pod-security.kubernetes.io/enforce": "baseline"}
    quota = named("ResourceQuota", "compute", "full", spec={"hard": {"requests.cpu": "2"}})
    disks = named("StorageClass", "disks", None, "storage.k8s.io/v1", provisioner="example.com/disks")
    rules = [disks, definition("Cache", mode=MODE), quota, limit_range("1"), configuration]
    kubectl(server, "apply", {"apiVersion": "v1", **node("a", cpu="8")}, *namespaces, *rules)
    server.kubectl("wait", "--for=condition=Established", "crd/caches.example.com")
    page = (ROOT / "docs/reference/what-if.md").read_text()
    rights = yaml.safe_load_all(re.search(r"```yaml\n(# dry-run-rbac.yaml\n.*?)```", page, re.DOTALL)[1])
    kubectl(server, "apply", *rights, *BY_KUBECTL, workload("worker", "full", cpu="1", replicas=2))
    kubectl(server, "create", *BY_HELM, HOOK)

    def is_ready():
        deployments = server.list("Deployment", "apps/v1")
        return all(item["status"].get("availableReplicas") == item["spec"]["replicas"] for item in deployments)

    wait_until(is_ready, "the pods to run")


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    folder = tmp_path_factory.mktemp("dry-run")
    (folder / "audit.json").write_text(json.dumps(AUDIT_POLICY))
    flags = [f"--audit-policy-file={folder / 'audit.json'}", f"--audit-log-path={folder / 'audit.log'}"]
    with ControlPlane(folder, controllers=CONTROLLERS, api_flags=flags) as server, Webhook(server, review) as webhook:
        Kubelets(server)
        configuration = webhook.configuration("all", {"apiGroups": ["*"], "resources": ["*"], "scope": "Namespaced"})
        install(server, configuration)
        server.stop("kube-scheduler")
        server.stop("kube-controller-manager")  # Only k8slab could change an object from now on.
        dump = folder / "dump.json"
        result = CliRunner().invoke(app, ["snapshot", "-o", str(dump), "--kubeconfig", str(server.kubeconfig)])
        assert result.exit_code == 0, result.output
        yield Lab(server, webhook, configuration, k8slab.ClusterWhatIf(dump))


@pytest.fixture(scope="module", autouse=True)
def stores_nothing(lab):
    before = lab.versions()
    yield
    assert lab.versions() == before
    assert all("dryRun=All" in address for address in lab.writes())


def said(answer):
    return " ".join(notice.message for notice in answer.unevaluated)


def test_webhook_sees_only_dry_runs_of_the_objects_and_of_one_pod_each(lab):
    lab.webhook.requests.clear()
    claims = [{"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "disks"}}]
    claims[0]["spec"]["resources"] = {"requests": {"storage": "1Gi"}}
    database = workload("db", kind="StatefulSet", replicas=0, volumeClaimTemplates=claims)
    database["spec"]["template"]["spec"]["containers"][0]["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
    secret = SECRET | {"stringData": {"password": "other"}}
    answer = lab.apply(workload("web", image="app:2", replicas=2), database, secret, SERVICE)
    assert (answer.verdict, len(answer.moved)) == ("safe", 2), answer.text
    requests = [item for item in lab.webhook.requests if item["kind"]["kind"] not in ("Lease", "Service")]
    assert all(item["dryRun"] for item in requests)
    assert sorted(item["kind"]["kind"] for item in requests) == ["Deployment", "Pod", "Pod", "Secret", "StatefulSet"]
    assert "did not run" not in answer.text
    wait_until(lambda: any("/pods?" in address for address in lab.writes()), "the audit log")


def test_unchanged_objects_of_any_kind_are_safe(lab):
    manifests = [*BY_KUBECTL, *BY_HELM, lab.configuration, definition("Cache", mode=MODE)]
    answer = lab.apply(*manifests)
    assert (answer.verdict, len(answer.pods)) == ("safe", 0), answer.text
    assert any(note.startswith(f"Found no change in {len(manifests)} applied objects") for note in answer._answer_notes)
    assert lab.cluster.apply(manifests).verdict == "not evaluated"


@pytest.mark.parametrize("name", ["applied", "installed"])
@pytest.mark.parametrize("spec", [{"size": 2}, {}, {"size": 1, "mode": "slow"}], ids=["edited", "removed", "added"])
def test_changed_object_of_an_unknown_kind_needs_acceptance(lab, name, spec):
    assert lab.apply(custom("Cache", name, **spec)).verdict == "not evaluated"
    assert lab.apply(custom("Cache", name, **spec), accept="Cache").verdict == "safe"


def test_hook_runs_again(lab):
    answer = lab.apply(HOOK)
    assert (answer.verdict, answer.pods["outcome"].tolist()) == ("safe", ["scheduled"]), answer.text


REFUSED = {
    "immutable field": (merged(SERVICE, {"spec": {"clusterIP": "10.96.0.77"}}), "may not change once set"),
    "job template": (job("migrate", image="app:2"), "field is immutable"),
    "invalid name": (named("ConfigMap", "Settings_", "shop"), "RFC 1123"),
    "unknown field": (SECRET | {"typo": 1}, 'unknown field "typo"'),
    "schema of a CRD": (custom("Cache", "new", size="large"), "must be of type integer"),
    "absent kind": (custom("Queue", "new"), "not served"),
    "absent namespace": (named("ConfigMap", "settings", "absent"), 'namespaces "absent" not found'),
    "absent account": (workload("new", pod={"serviceAccountName": "absent"}), 'serviceaccount "absent" not found'),
    "absent class": (workload("new", pod={"priorityClassName": "absent"}), "no PriorityClass with name absent"),
    "webhook": (workload("web", image="app:unsigned", replicas=2), "the image has no signature"),
    "pod security": (workload("new", "strict", pod={"hostPID": True}), "violates PodSecurity"),
    "limit range": (workload("new", "limited", pod={"limits": {"cpu": "2"}}), "maximum cpu usage per Container"),
}


@pytest.mark.parametrize(("item", "message"), REFUSED.values(), ids=REFUSED)
def test_refusal_is_unsafe_even_if_accepted(lab, item, message):
    answer = lab.apply(item, accept=item["kind"])
    assert answer.verdict == "unsafe"
    assert message in said(answer)
    assert PASSWORD not in json.dumps(answer.to_dict())
    assert "bm90LWZvci10aGUtbG9n" not in said(answer)  # The same in base64.


def test_refused_pod_leaves_its_rollout_stuck(lab):
    findings = lab.apply(workload("web", image="app:unsigned", replicas=2)).findings
    assert "no signature" in findings.set_index("finding").loc["stuck rollout", "cause"]


PRIORITY = named("PriorityClass", "high", None, "scheduling.k8s.io/v1", value=10)
RUNTIME = named("RuntimeClass", "sandbox", None, "node.k8s.io/v1", handler="runsc")
ACCOUNT = named("ServiceAccount", "own", "shop")
REFERENCES = {"serviceAccountName": "own", "priorityClassName": "high", "runtimeClassName": "sandbox"}
EXPLAINED = {
    "namespace": [workload("new", "fresh"), named("Namespace", "fresh")],
    "kind": [custom("Queue", "new"), definition("Queue")],
    "field of a kind": [custom("Cache", "applied", size=1, disk=1), definition("Cache", disk={"type": "integer"})],
    "account and classes": [workload("new", pod=REFERENCES), ACCOUNT, PRIORITY, RUNTIME],
    "limit range": [workload("new", "limited", pod={"limits": {"cpu": "2"}}), limit_range("2")],
    "pod security": [workload("new", "strict", pod={"hostPID": True}), named("Namespace", "strict")],
}


@pytest.mark.parametrize("manifests", EXPLAINED.values(), ids=EXPLAINED)
def test_refusal_that_the_same_change_resolves_is_no_finding(lab, manifests):
    assert lab.apply(manifests[0], accept=["Queue", "Cache"]).verdict == "unsafe"
    if manifests[-1] == named("Namespace", "strict"):
        labels = {"pod-security.kubernetes.io/enforce": "privileged"}
        manifests = [manifests[0], merged(manifests[-1], {"metadata": {"labels": labels}})]
    answer = lab.apply(*manifests, accept=["Queue", "Cache"])
    assert answer.verdict == "safe", answer.text


def test_new_dependency_hides_no_other_refusal(lab):
    invalid = workload("new", "fresh", pod={"dnsPolicy": "Sometimes"})
    assert "dnsPolicy" in said(lab.apply(named("Namespace", "fresh"), invalid))
    privileged = workload("new", "strict", pod={"hostPID": True, "priorityClassName": "high"})
    assert "violates PodSecurity" in said(lab.apply(PRIORITY, privileged))
    unsigned = lab.apply(ACCOUNT, workload("new", image="app:unsigned", pod={"serviceAccountName": "own"}))
    assert (unsigned.verdict, "no signature" in said(unsigned)) == ("not evaluated", True)


@pytest.mark.parametrize(("sidecar", "verdict"), [("3", "safe"), ("3001m", "unsafe")])
def test_injected_sidecar_takes_room(lab, sidecar, verdict):
    item = workload("new", labels={"inject": sidecar})
    assert lab.apply(item).verdict == verdict
    assert lab.cluster.apply(item).verdict == "not evaluated"


@pytest.mark.parametrize(("sidecar", "verdict"), [("500m", "safe"), ("4", "unsafe")])
def test_rollout_gets_the_injected_sidecar(lab, sidecar, verdict):
    assert lab.apply(workload("web", labels={"inject": sidecar}, replicas=2)).verdict == verdict


def test_returned_object_is_simulated(lab):
    answer = lab.apply(merged(workload("new", replicas=2), {"metadata": {"labels": {"twice": "yes"}}}))
    assert answer.pods["outcome"].tolist() == ["scheduled"] * 4


def test_scheduler_from_a_webhook_is_not_evaluated(lab):
    answer = lab.apply(workload("new", labels={"batch": "yes"}))
    assert (answer.verdict, "admission adds scheduler volcano" in said(answer)) == ("not evaluated", True)


def test_simulation_decides_on_a_full_quota(lab):
    def updated(**fields):
        return workload("worker", "full", image="app:2", cpu="1", replicas=2, **fields)

    assert lab.apply(updated(strategy=IN_PLACE)).verdict == "safe"
    assert lab.apply(updated()).findings["finding"].tolist()[:1] == ["stuck rollout"]
    # The server returns no pod, but its refusal shows the size with the sidecar.
    assert lab.apply(updated(strategy=IN_PLACE, labels={"inject": "1"})).verdict == "unsafe"


def test_dump_that_differs_from_the_server_is_not_trusted(lab):
    items = json.loads((lab.server.folder / "dump.json").read_text())["items"]

    def ask(dump, item):
        return k8slab.ClusterWhatIf(dump).apply(item, server_dry_run=True, kubeconfig=lab.server.kubeconfig)

    old = json.loads(json.dumps(items).replace("app:1", "app:0"))
    assert "different templates" in said(ask(old, workload("web", image="app:0", replicas=2)))
    unchanged = ask(old, WEB)
    assert (unchanged.verdict, "Take a new snapshot" in unchanged.text) == ("safe", True)
    is_system = [item["metadata"]["name"] == "kube-system" for item in items]
    items[is_system.index(True)]["metadata"]["uid"] = "other"
    assert "not of the cluster" in said(ask(items, WEB))
    no_quota = [item for item in items if item["kind"] not in ("ResourceQuota", "Namespace")]
    assert "the dump lacks its quota" in said(ask(no_quota, workload("new", "full")))


def test_command_reads_the_manifests_once(lab, tmp_path):
    arguments = ["what-if", str(lab.server.folder / "dump.json"), "--apply", "-", "--out", str(tmp_path / "a.html")]
    arguments += ["--server-dry-run", "--kubeconfig", str(lab.server.kubeconfig), "--context", "lab"]
    result = CliRunner().invoke(app, arguments, input=json.dumps(workload("web", image="app:2", replicas=2)))
    assert result.exit_code == 0, result.output
    assert "The API server accepted 2 dry runs, and stored nothing: Deployment, Pod." in result.stdout


def test_documented_role_suffices_and_a_missing_right_is_not_evaluated(lab):
    token = lab.server.kubectl("create", "token", "k8slab-dry-run", "-n", "shop").strip()
    kubeconfig = lab.server.write_kubeconfig("pipeline", token)
    manifests = [workload("web", image="app:2", replicas=2), workload("new"), SECRET, SERVICE]
    assert lab.apply(*manifests, kubeconfig=kubeconfig).verdict == "safe"
    answer = lab.apply(custom("Cache", "applied", size=1), kubeconfig=kubeconfig)
    assert (answer.verdict, 'cannot get resource "caches"' in said(answer)) == ("not evaluated", True)


def test_namespace_label_is_safe_unless_a_policy_reads_it(lab):
    namespace = merged(named("Namespace", "shop"), {"metadata": {"labels": {"example.com/team": "payments"}}})
    assert (lab.cluster.apply(namespace).verdict, lab.apply(namespace).verdict) == ("not evaluated", "safe")
    spec = {
        "podSelector": {},
        "ingress": [{"from": [{"namespaceSelector": {"matchLabels": {"example.com/team": "a"}}}]}],
    }
    kubectl(lab.server, "apply", named("NetworkPolicy", "teams", "full", "networking.k8s.io/v1", spec=spec))
    answer = lab.apply(namespace)
    assert (answer.accept_to_pass, "NetworkPolicy teams" in said(answer)) == (("Namespace/shop",), True)


def test_new_autoscaler_without_replicas_drops_pods(lab):
    spec = {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "maxReplicas": 4}
    autoscaler = named("HorizontalPodAutoscaler", "web", "shop", "autoscaling/v2", spec={**spec, "minReplicas": 2})
    assert [item.finding for item in lab.apply(workload("web"), autoscaler).untested_findings] == ["replica drop"]
    assert lab.apply(WEB, autoscaler).verdict == "safe"

"""The rules of a dry run, with given replies. tests/servers/test_dry_run.py checks them with a real API server."""

import pytest

import k8slab
from k8slab.datasets.kubernetes.kinds.custom import EXPANDED_FROM
from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.datasets.kubernetes.pruning import prune
from k8slab.errors import InputError
from k8slab.infrastructure.kubernetes.dry_run import Problem, Reply
from k8slab.operations.what_if import change
from k8slab.operations.what_if.applying.manifest_files import read_manifests
from k8slab.operations.what_if.dry_run.dependencies import Dependencies
from k8slab.operations.what_if.dry_run.namespace_labels import judge_namespace_labels
from k8slab.operations.what_if.dry_run.objects import validate_objects
from k8slab.operations.what_if.dry_run.pods import creating_controllers, validate_pod
from k8slab.operations.what_if.dry_run.validation import validate
from tests.support.kubernetes.cluster_objects import manifest, node, pod_spec, quota, running
from tests.support.kubernetes.parsed import dump_of, parsed, reported

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


class Server:
    """Has some objects, and gives `answer(namespace, body)` for a write: a problem, a reply or None to accept it."""

    server = "https://lab"

    def __init__(self, stored=(), answer=lambda namespace, body: None):
        self.stored = {(item["kind"], item["metadata"]["name"]): item for item in stored}
        self.answer = answer
        self.sent = []

    def get(self, api_version, key):
        found = self.stored.get((key.kind, key.name))
        return Reply(found) if found else Reply(problem=Problem.NOT_FOUND)

    def list_all(self, api_version, kinds):
        items = [item for item in self.stored.values() if item.get("apiVersion") == api_version]
        return Reply({"items": [item for item in items if kinds is None or item["kind"] in kinds]})

    def create(self, api_version, key, body):
        self.sent.append(body)
        result = self.answer(key.namespace, body)
        return Reply(problem=result, message="no") if isinstance(result, Problem) else result or Reply(body)

    def update(self, api_version, key, stored, body):
        return self.create(api_version, key, body)

    def __enter__(self):
        return self

    def __exit__(self, *error):
        pass


def named(kind, name, api_version="v1", **fields):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}


def refusing(kind, result):
    return lambda namespace, body: result if body["kind"] == kind else None


def codes(server, *applied, dump=()):
    """Return the notice codes about the first manifest and about the pods."""
    manifests = validate(server, read_manifests(dump_of(*dump), list(applied), None), (), progress=False)
    remarks = [*manifests.entries[0].remarks, *(item for pod in manifests.pods.values() for item in pod.remarks)]
    return [remark.code.removeprefix("server-") for remark in remarks]


def definition(version):
    spec = {"group": "example.com", "names": {"kind": "Cache"}, "versions": [{"name": version, "served": True}]}
    return named("CustomResourceDefinition", "caches.example.com", "apiextensions.k8s.io/v1", spec=spec)


def labeled(item):
    return merged(item, {"metadata": {"labels": {"a": "b"}}})


WEB = manifest("Deployment", "web")
CACHE = named("Cache", "a", "example.com/v1")
CLAIM = named("PersistentVolumeClaim", "data", spec={"storageClassName": "disks"})
BINDING = named("RoleBinding", "a", "rbac.authorization.k8s.io/v1", roleRef={"kind": "Role", "name": "reader"})
LIMITS = named("LimitRange", "small")
NAMESPACE = named("Namespace", "default")
SETTINGS = named("ConfigMap", "settings")


@pytest.mark.parametrize(
    ("item", "problem", "other", "expected"),
    [
        (CACHE, Problem.NO_KIND, definition("v1"), "deferred"),
        (CACHE, Problem.NO_KIND, definition("v2"), "refused-manifest"),
        (named("Queue", "a", "example.com/v1"), Problem.NO_KIND, definition("v1"), "refused-manifest"),
        (CACHE, Problem.UNKNOWN_FIELD, definition("v1"), "deferred"),
        (CACHE, Problem.INVALID, definition("v1"), "unchecked"),
        (CACHE, Problem.INVALID, SETTINGS, "refused-manifest"),
        (CACHE, Problem.DENIED, definition("v1"), "refused-manifest"),
        (CACHE, Problem.NO_RIGHTS, SETTINGS, "unchecked"),
        (CACHE, Problem.UNAVAILABLE, SETTINGS, "unchecked"),
        (CLAIM, Problem.DENIED, named("StorageClass", "disks", "storage.k8s.io/v1"), "deferred"),
        (CLAIM, Problem.DENIED, named("StorageClass", "other", "storage.k8s.io/v1"), "refused-manifest"),
        (CLAIM, Problem.QUOTA_EXCEEDED, quota({}), "deferred"),
        (CLAIM, Problem.QUOTA_NEEDS_FIELDS, LIMITS, "deferred"),
        (CLAIM, Problem.LIMIT_RANGE, LIMITS, "deferred"),
        (CLAIM, Problem.LIMIT_RANGE, merged(LIMITS, {"metadata": {"namespace": "other"}}), "refused-manifest"),
        (BINDING, Problem.NOT_FOUND, named("Role", "reader", "rbac.authorization.k8s.io/v1"), "deferred"),
        (BINDING, Problem.NOT_FOUND, SETTINGS, "refused-manifest"),
    ],
)
def test_refusal_counts_unless_another_manifest_explains_it(item, problem, other, expected):
    assert codes(Server(answer=refusing(item["kind"], problem)), item, other) == [expected]


@pytest.mark.parametrize(
    ("in_default", "expected"),
    [
        (None, "deferred"),
        (Problem.QUOTA_EXCEEDED, "deferred"),
        (Problem.DENIED, "unchecked"),
        (Problem.INVALID, "refused-manifest"),
        (Problem.UNKNOWN_FIELD, "refused-manifest"),
    ],
)
def test_object_of_a_new_namespace_is_validated_in_another(in_default, expected):
    server = Server(answer=lambda namespace, body: Problem.NOT_FOUND if namespace == "fresh" else in_default)
    item = merged(SETTINGS, {"metadata": {"namespace": "fresh"}})
    assert codes(server, item, named("Namespace", "fresh")) == [expected]


def test_pod_is_sent_without_what_the_change_creates():
    fields = {"serviceAccountName": "own", "priorityClassName": "high", "priority": 1, "runtimeClassName": "old"}
    applied = [manifest("Deployment", "web", pod_spec(**fields)), named("ServiceAccount", "own")]
    applied.append(named("PriorityClass", "high", "scheduling.k8s.io/v1", value=1))
    server = Server(answer=refusing("Pod", Problem.DENIED))
    assert codes(server, *applied) == ["validated", "unchecked"]
    assert list(server.sent[-1]["spec"]) == ["containers", "runtimeClassName"]


@pytest.mark.parametrize(
    ("problem", "stored", "other", "expected"),
    [
        (None, [], LIMITS, "validated"),
        (None, [LIMITS], LIMITS, "validated"),
        (None, [LIMITS], labeled(LIMITS), "deferred"),
        (Problem.DENIED, [], SETTINGS, "refused-pod"),
        (Problem.DENIED, [NAMESPACE], labeled(NAMESPACE), "unchecked"),
        (Problem.UNKNOWN_FIELD, [NAMESPACE], labeled(NAMESPACE), "refused-pod"),
        (Problem.POD_SECURITY, [NAMESPACE], labeled(NAMESPACE), "deferred"),
        (Problem.POD_SECURITY, [], named("Namespace", "other"), "refused-pod"),
        (Problem.QUOTA_EXCEEDED, [], SETTINGS, "unchecked"),
    ],
)
def test_pod_counts_unless_the_change_edits_its_admission(problem, stored, other, expected):
    assert codes(Server(stored, refusing("Pod", problem)), WEB, other) == ["validated", expected]


@pytest.mark.parametrize("added", [{"schedulerName": "volcano"}, {"schedulingGates": [{"name": "queue"}]}])
def test_queue_from_admission_is_reported(added):
    server = Server(answer=lambda namespace, body: body["kind"] == "Pod" and Reply(merged(body, {"spec": added})))
    assert codes(server, WEB) == ["validated", "validated", "other-queue"]


def test_server_decides_what_is_unchanged():
    larger = manifest("Deployment", "web", pod_spec("2"))
    assert codes(Server([WEB]), WEB, dump=[WEB]) == ["unchanged-object"]
    assert codes(Server([WEB]), WEB, dump=[larger]) == ["unchanged-object", "stale-dump"]
    assert codes(Server([larger]), WEB, dump=[WEB]) == ["validated", "stale-template"]
    with_default = CACHE | {"spec": {"mode": "fast"}}
    assert codes(Server([with_default], refusing("Cache", Reply(with_default))), CACHE) == ["unchanged-object"]


def test_hook_is_sent_under_a_new_name_and_settings_are_not_sent():
    hook = merged(manifest("Job", "migrate"), {"metadata": {"annotations": {"helm.sh/hook": "pre-upgrade"}}})
    server = Server([hook])
    codes(server, hook, {"apiVersion": "descheduler/v1alpha2", "kind": "DeschedulerPolicy"})
    assert [(body["kind"], body["metadata"].get("name")) for body in server.sent] == [("Job", None), ("Pod", None)]


def test_pruned_manifest_is_not_sent():
    item = manifest("Deployment", "web", pod_spec(imagePullSecrets=[{"name": "login"}]))
    with pytest.raises(InputError, match="needs the whole manifest"):
        codes(Server(), prune(item))


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ({}, {"replicas": 2}, True),
        ({"replicas": 2}, {}, False),
        ({"paused": True}, {}, True),
        ({}, {"paused": True}, False),
        ({}, {"template": {"spec": pod_spec("2")}}, True),
    ],
)
def test_pod_is_sent_only_if_the_workload_creates_some(old, new, expected):
    before, after = (dump_of(merged(WEB, {"spec": spec})) for spec in (old, new))
    assert bool(list(creating_controllers(before, after))) is expected


@pytest.fixture
def ask(monkeypatch):
    def apply(objects, server, item):
        monkeypatch.setattr(change, "DryRunApi", lambda kubeconfig, context: server)
        return k8slab.ClusterWhatIf([node("a"), *objects]).apply(item, server_dry_run=True)

    return apply


@pytest.mark.long
@pytest.mark.parametrize(("cpu", "verdict"), [("3", "safe"), ("3001m", "unsafe")])
def test_simulation_uses_the_returned_pod(ask, cpu, verdict):
    sidecar = {"spec": {"containers": [{"name": "proxy", "resources": {"requests": {"cpu": cpu}}}]}}
    server = Server(answer=lambda namespace, body: body["kind"] == "Pod" and Reply(merged(body, sidecar)))
    injected = merged(WEB, {"spec": {"template": {"metadata": {"labels": {"inject": "true"}}}}})
    assert ask([], server, injected).verdict == verdict


@pytest.mark.long
@pytest.mark.parametrize("resource", ["requests.cpu", "limits.cpu"])
@pytest.mark.parametrize(("amount", "verdict"), [("2", "safe"), ("2001m", "unsafe")])
@pytest.mark.usefixtures("one_order")
def test_full_quota_is_simulated_with_the_requested_amount(ask, resource, amount, verdict):
    full = Reply(problem=Problem.QUOTA_EXCEEDED, quota="compute", requested={resource: amount, "pods": "1"})
    objects = [quota({resource: "2"}), *running("Deployment", "web", ["a"], pod_spec("2", limits={"cpu": "2"}))]
    item = manifest("Deployment", "web", pod_spec(limits={"cpu": "1"}), strategy={"type": "Recreate"})
    assert ask(objects, Server(answer=refusing("Pod", full)), item).verdict == verdict


@pytest.mark.long
def test_refused_object_is_left_out_and_a_refused_pod_is_a_finding(ask):
    answer = ask([], Server(answer=refusing("Deployment", Problem.INVALID)), WEB)
    assert (answer.verdict, len(answer.pods)) == ("unsafe", 0)
    answer = ask([], Server(answer=refusing("Pod", Problem.DENIED)), WEB)
    assert answer.pods[["outcome", "reason"]].to_numpy().tolist() == [["not created", "no"]]


@pytest.mark.mostly_long
@pytest.mark.parametrize(("uid", "verdict"), [("1", "safe"), ("2", "not evaluated")])
def test_dump_must_be_of_the_same_cluster(ask, uid, verdict):
    system = named("Namespace", "kube-system")
    in_dump, on_server = (merged(system, {"metadata": {"uid": text}}) for text in ("1", uid))
    assert ask([in_dump], Server([on_server]), SETTINGS).verdict == verdict


@pytest.mark.long
def test_server_is_contacted_only_on_request(ask):
    line = "The API server's validation did not run"
    cluster = k8slab.ClusterWhatIf([node("a")])
    answers = [cluster.apply(SETTINGS), cluster.cordon("a"), ask([], Server(), SETTINGS)]
    assert [line in answer.text for answer in answers] == [True, False, False]
    with pytest.raises(InputError, match="also set server_dry_run"):
        cluster.apply(SETTINGS, context="lab")
    with pytest.raises(InputError, match="expected True or False"):
        cluster.apply(SETTINGS, server_dry_run="no")
    with pytest.raises(InputError, match="also give the manifests"):
        cluster.change(cordon="a", server_dry_run=True)


def webhook(**selector):
    hooks = [{"name": "a", "namespaceSelector": selector}]
    return named("MutatingWebhookConfiguration", "mesh", "admissionregistration.k8s.io/v1", webhooks=hooks)


def policy(expression):
    spec = {"validations": [{"expression": expression}]}
    return named("ValidatingAdmissionPolicy", "rules", "admissionregistration.k8s.io/v1", spec=spec)


def network_policy(key):
    spec = {"ingress": [{"from": [{"namespaceSelector": {"matchLabels": {key: "a"}}}]}]}
    return named("NetworkPolicy", "allow", "networking.k8s.io/v1", spec=spec)


def is_label_evaluated(server, key):
    applied = merged(NAMESPACE, {"metadata": {"labels": {key: "a"}}})
    dump = dump_of(merged(NAMESPACE, {"metadata": {"uid": "1"}}))
    manifests = validate(server, read_manifests(dump, applied, None), (), progress=False)
    edited = change.Change(apply=applied).edited(dump, (), manifests)
    return "unsimulated-change" not in [notice.code for notice in edited.report.notices()]


@pytest.mark.parametrize(
    ("key", "reader", "is_harmless"),
    [
        ("example.com/team", webhook(matchLabels={"example.com/mesh": "on"}), True),
        ("example.com/team", webhook(matchExpressions=[{"key": "example.com/team", "operator": "Exists"}]), False),
        ("example.com/team", policy("'example.com/team' in namespaceObject.metadata.labels"), False),
        ("example.com/team", network_policy("example.com/team"), False),
        ("team", network_policy("team"), False),
        ("name", policy("object.metadata.name != 'a'"), True),
        ("istio.io/dataplane-mode", SETTINGS, False),
        ("istio-injection", SETTINGS, False),
    ],
)
def test_namespace_label_is_harmless_unless_something_reads_it(key, reader, is_harmless):
    assert is_label_evaluated(Server([NAMESPACE, reader]), key) == is_harmless


def test_namespace_label_stays_unevaluated_without_the_right_to_list_its_readers():
    server = Server([NAMESPACE])
    server.list_all = lambda api_version, kinds: Reply(problem=Problem.NO_RIGHTS)
    assert (is_label_evaluated(server, "example.com/team"), is_label_evaluated(server, "team")) == (False, True)


def entries_of(*applied):
    return read_manifests(dump_of(), list(applied), None).entries


def validated(server, *applied):
    """Return the first manifest after the dry run of the objects."""
    entries, _ = validate_objects(server, entries_of(*applied), dump_of(), lambda: None)
    return entries[0]


def pod_result(server, controller, *changed):
    return validate_pod(server, parsed(controller), dump_of(), Dependencies(entries_of(controller, *changed)), ())


@pytest.mark.parametrize(
    ("in_dump", "on_server", "is_other"),
    [("1", "1", False), ("1", "2", True), (None, "2", False), ("1", None, False)],
)
def test_uid_of_kube_system_tells_another_cluster(in_dump, on_server, is_other):
    system = named("Namespace", "kube-system")
    server = Server([merged(system, {"metadata": {"uid": on_server}})] if on_server else [])
    dump = dump_of(merged(system, {"metadata": {"uid": in_dump}}))
    manifests = validate(server, read_manifests(dump, SETTINGS, None), (), progress=False)
    assert list(reported(manifests.dump.report, "other-cluster")) == (["https://lab"] if is_other else [])


def test_progress_advances_twice_for_each_manifest():
    steps = []
    validate_objects(Server(), entries_of(SETTINGS, LIMITS), dump_of(), lambda: steps.append(1))
    assert len(steps) == 4


@pytest.mark.parametrize(("problem", "is_left_out"), [(Problem.INVALID, True), (Problem.NO_RIGHTS, False)])
def test_only_a_refused_manifest_is_left_out(problem, is_left_out):
    entry = validated(Server(answer=refusing("ConfigMap", problem)), SETTINGS)
    assert (entry.is_left_out, entry.remarks[0].detail) == (is_left_out, "ConfigMap settings (no)")


def test_object_that_cannot_be_fetched_is_unchecked_and_not_sent():
    class Forbidding(Server):
        def get(self, api_version, key):
            return Reply(problem=Problem.NO_RIGHTS)

    server = Forbidding()
    assert (validated(server, SETTINGS).remarks[0].code, server.sent) == ("server-unchecked", [])


def test_new_object_is_sent_under_its_name_without_managed_fields():
    server = Server()
    validated(server, merged(SETTINGS, {"metadata": {"managedFields": [{"manager": "helm"}]}}))
    assert server.sent == [SETTINGS]


def test_only_a_changed_object_is_sent_as_an_update_of_the_stored_one_without_its_status():
    updates = []

    class Recording(Server):
        def update(self, api_version, key, stored, body):
            updates.append((stored, body["metadata"]["labels"]))
            return Reply(body)

    server = Recording([CACHE | {"status": {"ready": True}}])
    assert validated(server, CACHE).is_unchanged
    assert not validated(server, labeled(CACHE)).is_unchanged
    assert updates == [(CACHE, {"a": "b"})]


def test_returned_object_has_the_given_status_and_only_the_given_and_the_added_annotations():
    stored = merged(CACHE, {"metadata": {"annotations": {"stays": "1", "given": "1"}}})
    given = merged(CACHE, {"metadata": {"annotations": {"given": "1"}}, "spec": {"size": 1}, "status": {"size": 2}})
    returned = merged(stored, {"metadata": {"annotations": {"added": "1"}}, "spec": {"size": 1, "mode": "fast"}})
    obj = validated(Server([stored], refusing("Cache", Reply(returned))), given).obj
    assert obj.metadata.get("annotations") == {"given": "1", "added": "1"}
    assert (obj.spec.content, obj.status.content) == ({"size": 1, "mode": "fast"}, {"size": 2})


@pytest.mark.parametrize(
    ("other", "code", "detail"),
    [
        (SETTINGS, "server-validated", "Pod"),
        (labeled(LIMITS), "server-deferred", "Pod shell (LimitRange small)"),
        (named("ServiceAccount", "own"), "server-deferred", "object that the change creates"),
    ],
)
def test_new_bare_pod_is_deferred_if_the_change_affects_its_admission(other, code, detail):
    pod = named("Pod", "shell", spec=pod_spec(serviceAccountName="own"))
    (remark,) = validated(Server([LIMITS]), pod, other).remarks
    assert remark.code == code
    assert detail in remark.detail


def test_fields_from_a_new_runtime_class_are_neither_sent_nor_taken_from_the_reply():
    web = manifest("Deployment", "web", pod_spec(runtimeClassName="new", overhead={"cpu": "1"}))
    runtime_class = named("RuntimeClass", "new", "node.k8s.io/v1")
    server = Server(answer=lambda namespace, body: Reply(merged(body, {"spec": {"dnsPolicy": "Default"}})))
    assert pod_result(server, web, runtime_class).admission.returned == {"dnsPolicy": "Default"}
    assert list(server.sent[0]["spec"]) == ["containers"]
    (remark,) = pod_result(Server(answer=refusing("Pod", Problem.DENIED)), web, runtime_class).remarks
    assert "without its runtimeClassName" in remark.detail


def test_priority_from_admission_is_recorded():
    server = Server(answer=lambda namespace, body: Reply(merged(body, {"spec": {"priority": 7}})))
    assert pod_result(server, WEB).admission.returned == {"priority": 7}


@pytest.mark.parametrize(
    ("kind", "owner", "claim"), [("Deployment", "ReplicaSet", None), ("StatefulSet", "StatefulSet", "data-db-0")]
)
def test_pod_is_sent_with_the_owner_and_the_volumes_that_its_controller_gives_it(kind, owner, claim):
    volumes = [{"name": "tmp", "emptyDir": {}}, {"name": "data", "emptyDir": {}}]
    claims = [{"metadata": {"name": "data"}}] if claim else []
    server = Server()
    pod_result(server, manifest(kind, "db", pod_spec(volumes=volumes), volumeClaimTemplates=claims))
    (sent,) = server.sent
    assert (sent["metadata"]["generateName"], sent["metadata"]["ownerReferences"][0]["kind"]) == ("db-", owner)
    data = {"name": "data", "persistentVolumeClaim": {"claimName": claim}} if claim else volumes[1]
    assert sent["spec"]["volumes"] == [volumes[0], data]


@pytest.mark.parametrize(
    ("problem", "code"), [(Problem.INVALID, "server-deferred"), (Problem.DENIED, "server-unchecked")]
)
def test_refusal_of_a_template_that_an_operator_completes_does_not_count(problem, code):
    expanded = merged(WEB, {"metadata": {"annotations": {EXPANDED_FROM: "RayCluster/web"}}})
    result = pod_result(Server(answer=refusing("Pod", problem)), expanded)
    assert (result.admission, result.remarks[0].code) == (None, code)


def test_own_gates_and_those_of_kueue_are_no_other_queue():
    gates = [{"name": "own"}, {"name": "kueue.x-k8s.io/admission"}]
    server = Server(answer=lambda namespace, body: Reply(merged(body, {"spec": {"schedulingGates": gates}})))
    result = pod_result(server, manifest("Deployment", "web", pod_spec(schedulingGates=gates[:1])))
    assert [remark.code for remark in result.remarks] == ["server-validated"]


def test_full_quota_of_the_dump_is_left_to_the_simulation():
    server = Server(
        answer=refusing("Pod", Reply(problem=Problem.QUOTA_EXCEEDED, quota="compute", requested={"cpu": "2"}))
    )
    result = validate_pod(server, parsed(WEB), dump_of(quota({"cpu": "1"})), Dependencies([]), ())
    assert (result.admission.requested, result.remarks[0].code) == ({"cpu": "2"}, "server-deferred")


def test_no_pod_is_sent_for_a_controller_that_was_not_applied_or_is_live():
    before = dump_of(WEB)
    after = before.copy()
    after.add_source(running("Deployment", "api", ["a"]))
    assert list(creating_controllers(before, after)) == []


@pytest.mark.parametrize(
    ("key", "selected", "is_read"),
    [("example.com/team", "example.com/team", True), ("example.com/team", "other", False), ("team", "team", False)],
)
def test_affinity_in_the_dump_reads_only_a_namespace_label_with_a_domain(key, selected, is_read):
    term = {"topologyKey": "zone", "namespaceSelector": {"matchLabels": {selected: "a"}}}
    affinity = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    dump = dump_of(manifest("Deployment", "web", pod_spec(affinity=affinity)))
    entries = entries_of(merged(NAMESPACE, {"metadata": {"labels": {key: "a"}}}))
    (entry,) = judge_namespace_labels(Server(), entries, dump)
    assert entry.judged_labels == {key}
    assert ["Deployment web reads" in remark.detail for remark in entry.remarks] == ([True] if is_read else [])


def test_labels_of_a_namespace_that_is_left_out_are_not_judged():
    (entry,) = entries_of(labeled(NAMESPACE))
    left_out = entry.unchanged()
    assert judge_namespace_labels(Server(), [left_out], dump_of()) == (left_out,)

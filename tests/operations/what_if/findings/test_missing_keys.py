"""Pods that require a key which an applied Secret or ConfigMap lacks."""

import json

import pytest

from k8slab.datasets.kubernetes.key_references import required_keys
from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.datasets.kubernetes.pruning import redact
from tests.support.kubernetes.applications import cluster_of, found, named, stored
from tests.support.kubernetes.cluster_objects import manifest, pod_spec, running

pytestmark = [pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning"), pytest.mark.usefixtures("one_order")]


def env(key, field="secretKeyRef", **options):
    variable = {"name": "VALUE", "valueFrom": {field: {"name": "settings", "key": key, **options}}}
    return merged(pod_spec(), {"containers": [{"name": "main", "env": [variable]}]})


def volume(key, field="secret", projected=False, **options):
    name = "secretName" if field == "secret" and not projected else "name"
    source = {field: {name: "settings", "items": [{"key": key, "path": "file"}], **options}}
    return pod_spec(volumes=[{"name": "files", **({"projected": {"sources": [source]}} if projected else source)}])


def source(kind="Secret", **keys):
    return named(kind, "settings", **{field: dict.fromkeys(names.split(), "eA==") for field, names in keys.items()})


def web(template):
    return manifest("Deployment", "web", template, replicas=1)


def test_references_are_found_wherever_the_kubelet_reads_them():
    init = {"initContainers": env("a")["containers"]}
    for spec in (env("a"), init, volume("a"), volume("a", projected=True)):
        assert [reference[:3] for reference in required_keys(spec)] == [("Secret", "settings", "a")]
    for spec in (env("a", "configMapKeyRef"), volume("a", "configMap"), volume("a", "configMap", projected=True)):
        assert [reference[:3] for reference in required_keys(spec)] == [("ConfigMap", "settings", "a")]
    for spec in (env("a", optional=True), volume("a", optional=True), {"volumes": [3, {"secret": []}]}, None):
        assert not list(required_keys(spec))


@pytest.mark.long
@pytest.mark.parametrize(
    ("template", "applied", "is_missing"),
    [
        (env("relay"), source(stringData="database"), True),
        (env("relay"), source(data="database", stringData="relay"), False),
        (env("relay"), source(), True),
        (env("relay"), source("ConfigMap", data="database"), False),
        (env("relay"), merged(source(), {"metadata": {"namespace": "other"}}), False),
        (env("relay", "configMapKeyRef"), source("ConfigMap", binaryData="relay"), True),
        (volume("relay", "configMap"), source("ConfigMap", binaryData="relay"), False),
        (volume("relay", projected=True), source(data="database"), True),
        (env("token"), {**source(), "type": "kubernetes.io/service-account-token"}, False),
    ],
)
def test_new_pod_needs_its_keys(template, applied, is_missing):
    answer = cluster_of().apply([applied, web(template)])
    assert answer.verdict == ("unsafe" if is_missing else "safe")
    assert ("relay" in found(answer, "missing key").get("default/web", "")) == is_missing


OLD = source(data="database relay")


@pytest.mark.long
@pytest.mark.parametrize("prune", [dict, redact])
@pytest.mark.parametrize(
    ("existing", "change", "is_missing"),
    [
        ([], [source(data="database")], True),
        ([], [source(data="database"), web(env("relay"))], True),
        ([], [source(data="smtp"), web(env("smtp"))], False),
        ([], [source(data="relay")], False),
        ([], [source()], False),  # A controller fills in a Secret without data.
        ([stored(OLD, source(data=""))], [source(data="")], False),
        ([stored(OLD, OLD)], [source(data="")], True),
        ([], [source() | {"data": None}], True),
        ([stored(OLD, OLD)], [source(data="database")], True),
        ([stored(OLD, source(data="database"))], [source(data="other")], False),  # kubectl keeps what others have set.
        ([stored(source(data="database"))], [source(data="other")], False),  # The key was missing before.
    ],
)
def test_running_pod_needs_the_keys_that_a_change_removes(prune, existing, change, is_missing):
    cluster = cluster_of(*map(prune, running("Deployment", "web", ["a"], env("relay"))), *existing)
    assert list(found(cluster.apply(change), "missing key")) == (["default/web"] if is_missing else [])


def test_snapshot_has_only_hashes_of_the_references():
    text = json.dumps(redact(web(env("relay"))))
    assert ("required-keys" in text, "relay" in text, "settings" in text) == (True, False, False)


def test_empty_data_keeps_the_keys_that_a_controller_has_written():
    cluster = cluster_of(*running("Deployment", "web", ["a"], volume("ca", "configMap")))
    assert cluster.apply(source("ConfigMap", data="")).verdict == "safe"


@pytest.mark.long
@pytest.mark.parametrize(("label", "is_missing"), [("example.test/fill", False), ("app.kubernetes.io/name", True)])
def test_new_pod_may_read_an_empty_object_that_is_marked_for_a_controller(label, is_missing):
    empty = merged(source(data=""), {"metadata": {"labels": {label: "true"}}})
    assert bool(found(cluster_of().apply([empty, web(env("ca"))]), "missing key")) == is_missing


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize(
    ("keys", "before", "is_missing"),
    [
        ("bucket", "bucket", True),
        ("bucket region", "bucket", False),
        ("bucket", "region", False),  # The key was missing before.
        ("", "bucket", False),  # The keys are unknown.
    ],
)
def test_new_reference_needs_its_key_in_a_config_map_of_the_dump(keys, before, is_missing):
    workload = running("Deployment", "web", ["a"], env(before, "configMapKeyRef"))
    answer = cluster_of(stored(source("ConfigMap", data=keys)), *workload).apply(web(env("region", "configMapKeyRef")))
    expected = {"default/web": "ConfigMap default/settings lacks the key region"} if is_missing else {}
    assert found(answer, "missing key") == expected

"""The names, namespaces and remarks of applied objects."""

from dataclasses import replace

import pytest

from k8slab.datasets.kubernetes.sources import Item
from k8slab.errors import InputError
from k8slab.operations.what_if.applying.manifest_files import Manifest, Manifests, read_manifests
from tests.support.kubernetes.applications import autoscaler
from tests.support.kubernetes.cluster_objects import manifest, running
from tests.support.kubernetes.parsed import api_object, dump_of, reported

WEB = manifest("Deployment", "web") | {"metadata": {"name": "web"}}
DB = manifest("StatefulSet", "db") | {"metadata": {"name": "db"}}
SCALER = autoscaler() | {"metadata": {"name": "scaler"}}
CONTROLLER, POD = running("Deployment", "web", "a", namespace="shop")
_, DB_POD = running("StatefulSet", "db", "a", namespace="shop")


def entry(kind="Job", version="batch/v1", **metadata):
    return Manifest(Item(kind, version, {"metadata": metadata}), "app.yaml", 0, "default")


@pytest.mark.parametrize(
    ("metadata", "title"),
    [({"name": "a", "namespace": "shop"}, "Job shop/a"), ({"generateName": "a-"}, "Job a-"), ({}, "Job")],
)
def test_title_has_only_what_the_manifest_states(metadata, title):
    assert entry(**metadata).title == title


@pytest.mark.parametrize(
    ("kind", "version", "key", "expected"),
    [
        ("Job", "batch/v1", "helm.sh/hook", True),
        ("Pod", "v1", "argocd.argoproj.io/hook", True),
        ("Job", "batch/v1", "team", False),
        ("Job", "batch.volcano.sh/v1alpha1", "helm.sh/hook", False),
        ("Secret", "v1", "helm.sh/hook", False),
    ],
)
def test_only_a_hook_with_pods_runs_again(kind, version, key, expected):
    assert entry(kind, version, annotations={key: "x"}).runs_again == expected


def test_remarks_add_up_and_a_refused_manifest_stays_left_out():
    plain = entry(name="a")
    noted = plain.remarked("first")
    refused = noted.remarked("second", "denied", is_left_out=True).remarked("third")
    unchanged = plain.unchanged()
    assert refused.remarks == (("first", "Job a"), ("second", "Job a (denied)"), ("third", "Job a"))
    assert [item.is_left_out for item in (noted, refused, unchanged)] == [False, True, True]
    assert Manifests(dump_of(), "default", (noted, refused, unchanged)).not_refused == [noted, unchanged]


def test_objects_of_a_dry_run_take_precedence():
    dump = dump_of(manifest("Job", "a"))
    offline = entry(name="a")
    assert (offline.is_stored, offline.as_written, offline.existing(dump)) == (False, offline.obj, dump.of("Job")[0])
    online = replace(offline, stored=api_object("Job"), written=api_object("Job"))
    assert (online.is_stored, online.as_written, online.existing(dump)) == (True, online.written, online.stored)


@pytest.mark.parametrize(
    ("existing", "applied", "expected"),
    [
        ([CONTROLLER], WEB, "shop"),
        ([POD], WEB, "shop"),
        ([DB_POD], DB, "shop"),
        ([CONTROLLER], SCALER, "shop"),
        ([CONTROLLER, POD], DB, "default"),
        ([CONTROLLER, manifest("Deployment", "web")], WEB, "default"),
        ([CONTROLLER], manifest("Deployment", "web", namespace="test"), "default"),
    ],
)
def test_default_namespace_is_that_of_the_existing_workloads(existing, applied, expected):
    manifests = read_manifests(dump_of(*existing), [applied], None)
    assert manifests.namespace == expected
    assert list(reported(manifests.dump.report, "assumed-namespace")) == ([] if expected == "default" else [expected])


def test_workloads_in_two_namespaces_need_a_choice_which_spares_stated_namespaces():
    dump = dump_of(CONTROLLER, manifest("Deployment", "web", namespace="test"))
    with pytest.raises(InputError, match="exist in shop and test"):
        read_manifests(dump, [WEB], None)
    entries = read_manifests(dump, [WEB, manifest("Job", "a", namespace="batch")], "test").entries
    assert [item.namespace for item in entries] == ["test", "batch"]

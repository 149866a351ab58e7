"""Which files of an archive are read, and as which kinds."""

import io
import json
import tarfile

import pytest

from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.sources import read_source
from k8slab.errors import InputError
from tests.support.kubernetes.parsed import reported

KINDS = ("Node", "Pod", "PodDisruptionBudget")
NODE = {"kind": "Node", "metadata": {"name": "n"}}
WITHOUT_KIND = {"metadata": {"name": "x", "uid": "1"}}


def read(files, report=None):
    """Return the items of a tar archive of these documents. None stands for a link."""
    stream = io.BytesIO()
    with tarfile.open(fileobj=stream, mode="w") as archive:
        for path, document in files.items():
            member = tarfile.TarInfo(path)
            content = b"" if document is None else json.dumps(document).encode()
            member.size = len(content)
            if document is None:
                member.type = tarfile.SYMTYPE
                member.linkname = "missing"
            archive.addfile(member, io.BytesIO(content))
    stream.seek(0)
    return [item for _, items in read_source(stream, report or Report(), KINDS) for item in items]


@pytest.mark.parametrize(
    ("path", "kinds"),
    [
        ("../a.json", ["Node"]),
        ("a/.hidden/a.json", []),
        ("a.txt", []),
        ("config/node/n", ["Node"]),
    ],
)
def test_hidden_and_other_files_are_skipped(path, kinds):
    assert [item.kind for item in read({path: NODE})] == kinds


def test_only_a_link_that_is_named_like_a_manifest_is_an_error():
    assert len(read({"a.json": NODE, "latest": None})) == 1
    with pytest.raises(InputError, match="is a link"):
        read({"a.json": None})


def test_helm_chart_has_a_description_and_templates():
    assert len(read({"c/Chart.yaml": {}, "d/templates/a.json": NODE, "d/b.json": NODE})) == 2
    with pytest.raises(InputError, match="holds a Helm chart"):
        read({"c/Chart.yaml": {}, "c/templates/a.json": NODE})


def test_kustomization_without_a_suffix_is_checked():
    with pytest.raises(InputError, match="has patches"):
        read({"Kustomization": {"patches": ["a"]}})


@pytest.mark.parametrize(
    ("node_path", "version", "selector", "expected"),
    [
        ("config/node/n.json", "policy/v1beta1", {"matchLabels": {"a": "b"}}, "policy/v1"),
        ("config/node/n.json", "policy/v1beta1", {}, "policy/v1beta1"),
        ("config/node/n.json", "other/v1", {"matchLabels": {"a": "b"}}, "other/v1"),
        ("config/node/n.yaml", "policy/v1beta1", {"matchLabels": {"a": "b"}}, "policy/v1beta1"),
        ("n.json", "policy/v1beta1", {"matchLabels": {"a": "b"}}, "policy/v1beta1"),
    ],
)
def test_only_an_insights_archive_has_its_budgets_converted(node_path, version, selector, expected):
    budget = {**WITHOUT_KIND, "apiVersion": version, "spec": {"selector": selector}}
    items = read({node_path: NODE, "config/pdbs/b.json": budget})
    assert [item.api_version for item in items if item.kind == "PodDisruptionBudget"] == [expected]


def test_insights_archive_implies_the_kinds_of_nodes_and_pods_only():
    report = Report()
    files = {"config/node/n": WITHOUT_KIND, "config/pod/a/p": WITHOUT_KIND, "z/a.json": {**WITHOUT_KIND, "spec": {}}}
    assert [item.kind for item in read(files, report)] == ["Node", "Pod"]
    assert reported(report, "insights-archive") == {"": 1}
    assert list(reported(report, "other-document").values()) == [1]

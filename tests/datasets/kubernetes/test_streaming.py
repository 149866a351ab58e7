"""Large JSON is streamed and pruned, with the same results and errors as small JSON."""

import copy
import gc
import gzip
import io
import json
import warnings

import pytest
from hypothesis import given
from hypothesis import strategies as st

import k8slab
from benchmarks.production_dump import production_dump
from k8slab._collector import promote_young_objects
from k8slab.datasets import inputs
from k8slab.datasets.kubernetes import sources
from k8slab.datasets.kubernetes.pruning import ObjectShrinker
from k8slab.errors import InputError
from k8slab.files import text
from k8slab.files.documents import parse_documents, parse_json
from k8slab.files.json_stream import stream_documents
from tests.support.kubernetes.kubernetes_api import node_manifest, pod_manifest
from tests.support.paths import SHARED

VALUES = st.recursive(
    st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text(max_size=90),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.sampled_from(["items", "a", "é"]), inner),
)
ITEMS = [node_manifest("zürich"), pod_manifest("a", nodeName="zürich"), pod_manifest("b", schedulerName="")]
DUMP = json.dumps({"items": ITEMS, "kind": "List"}, indent=2, ensure_ascii=False)
LOG = "\n==== START logs for container c ====\n{ not JSON\n==== END logs for container c ====\n"
FORMS = {
    "utf-8": DUMP.encode(),
    "byte order mark": DUMP.encode("utf-8-sig"),
    "utf-16": DUMP.replace("\n", "\r\n").encode("utf-16"),
    "gzip": gzip.compress(DUMP.encode()),
    "array": json.dumps(ITEMS).encode(),
    "lines": "\n".join(map(json.dumps, ITEMS)).encode(),
    "separators": "\n---\n".join(map(json.dumps, ITEMS)).encode(),
    "logs": LOG.join(map(json.dumps, ITEMS)).encode(),
}


def stream(content, size):
    chunks = (content[start : start + size] for start in range(0, len(content), size))
    return stream_documents(chunks, "x", lambda item, document: item)


def summary(source):
    with warnings.catch_warnings(action="ignore"):
        cluster, workload = k8slab.read_inputs(source)
    return cluster.content_hash(), workload.content_hash(), [notice.code for notice in workload.notices]


@pytest.mark.long
@given(
    st.lists(st.lists(VALUES) | st.fixed_dictionaries({"items": VALUES, "b": VALUES}), min_size=1), st.integers(1, 99)
)
def test_stream_parses_like_the_standard_library(documents, size):
    content = "\n".join(json.dumps(document, indent=size % 3 or None) for document in documents)
    assert stream(content, size) == parse_documents(content, "x")


@pytest.mark.long
def test_damaged_json_gives_the_same_error_and_position():
    for position in range(1, len(DUMP), 5):
        for damaged in (DUMP[:position], DUMP[:position] + "\x01" + DUMP[position:]):
            with pytest.raises(InputError) as whole:
                parse_json(damaged, "x")
            with pytest.raises(InputError) as streamed:
                stream(damaged, 7)
            assert str(streamed.value) == str(whole.value)


def test_deep_nesting_is_rejected():
    with pytest.raises(InputError, match="nesting exceeds"):
        stream("[" * 100_000, 1000)


@pytest.mark.parametrize("form", FORMS)
def test_every_form_of_a_dump_can_be_streamed(form, monkeypatch):
    expected = summary(ITEMS)
    monkeypatch.setattr(sources, "STREAM_BYTES", 100)
    monkeypatch.setattr(inputs, "STREAM_BYTES", 100)
    monkeypatch.setattr(text, "_CHUNK_BYTES", 33)
    monkeypatch.setattr(sources, "parse_documents", None)
    assert summary(io.BytesIO(FORMS[form])) == expected


@pytest.mark.long
@pytest.mark.parametrize(
    "name", ["small-kubectl-all.json", "medium-kubectl-all.json.gz", "three-zones-with-volumes.json.gz"]
)
def test_pruning_does_not_change_recorded_dumps(name, monkeypatch):
    if not (path := SHARED / "data" / "kubernetes" / name).exists():
        pytest.skip("needs the shared data")
    expected = summary(path)
    monkeypatch.setattr(sources, "STREAM_BYTES", 100)
    assert summary(path) == expected


def test_replicas_share_memory_but_values_of_different_types_do_not():
    shrink = ObjectShrinker()
    first, second = (shrink(pod_manifest(name, overhead={"cpu": cpu}), {}) for name, cpu in (("a", 1), ("b", True)))
    assert first["spec"]["containers"] is second["spec"]["containers"]
    assert second["spec"]["overhead"]["cpu"] is True


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_a_streamed_dump_tells_templates_apart_by_their_environment(monkeypatch):
    items = [item for item in production_dump(3) if item["kind"] != "HorizontalPodAutoscaler"]
    live = next(item for item in items if item["kind"] == "Deployment")
    metadata = {key: live["metadata"][key] for key in ("name", "namespace")}
    same = {"kind": "Deployment", "metadata": metadata, "spec": live["spec"]}
    edited = copy.deepcopy(same)
    edited["spec"]["template"]["spec"]["containers"][0]["env"][0]["value"] = "another"
    monkeypatch.setattr(sources, "STREAM_BYTES", 100)
    cluster = k8slab.ClusterWhatIf(io.BytesIO(json.dumps(items).encode()), progress=False)
    assert cluster.apply(same).pods.empty
    assert (cluster.apply(edited).pods["to_node"].fillna("") != "").sum() == live["spec"]["replicas"]


@pytest.mark.long
def test_promoting_young_objects_leaves_the_frozen_ones_frozen():
    gc.freeze()
    try:
        promote_young_objects()
        assert gc.get_freeze_count() > 0
    finally:
        gc.unfreeze()

"""Every reader takes UTF-8 and what a byte order mark says, and refuses other encodings with the line."""

import gzip
import io
import json

import pytest

import k8slab
from k8slab.datasets import load_trace
from k8slab.datasets.kubernetes import sources
from k8slab.errors import InputError
from k8slab.files.text import decode, decode_chunks, named_stream
from k8slab.simulation import InstanceCatalogue, RecordedLoad
from tests.support.kubernetes.kubernetes_api import node_manifest, pod_manifest

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

NAME = "узел"
MARK = "\ufeff"
TABLE = f"node,cpu,memory\n{NAME},4,16Gi\n"
NODE = "\n" + json.dumps(node_manifest(NAME), ensure_ascii=False)
SERIES = {"metric": {"pod": NAME}, "values": [[0, "1"], [60, "2"]]}
ANSWER = json.dumps({"status": "success", "data": {"resultType": "matrix", "result": [SERIES]}}, ensure_ascii=False)
PODS = [pod_manifest("a", schedulerName="")]
JOB = "1 0 0 60 4 -1 -1 4 60 -1 1 1 1 1 1 1 -1 -1"
# By file name: a text with NAME in line 2, and a test of what its reader returns.
READERS = {
    "nodes.csv": (TABLE, lambda file: k8slab.Cluster.load(file).names[0] == NAME),
    "nodes.txt": (TABLE, lambda file: k8slab.read_inputs(file, PODS)[0].names[0] == NAME),
    "nodes.json": (NODE, lambda file: k8slab.read_inputs(file, PODS)[0].names[0] == NAME),
    "nodes.yaml": (f"---{NODE}", lambda file: k8slab.Cluster.from_kubernetes(file).names[0] == NAME),
    "nodes.jsonl": (
        f'[\n{{"node": "{NAME}", "cpu": 4, "memory": "1Gi"}}]',
        lambda file: k8slab.Cluster.load(file).names[0] == NAME,
    ),
    "jobs.csv": (f"job,submit,duration,cpu\n{NAME},0,60,1\n", lambda file: load_trace(file).jobs["job"][0] == NAME),
    "jobs.swf": (f"; Version: 2\n; Computer: {NAME}\n{JOB}\n", lambda file: load_trace(file).card.source == NAME),
    "load.json": (f"\n{ANSWER}", lambda file: RecordedLoad.from_file(file).cpu_milli.tolist() == [1000, 2000]),
    "prices.csv": (
        f"name,cpu,memory,price_per_hour\n{NAME},4,16Gi,1\n",
        lambda file: InstanceCatalogue.load(file)[NAME].price_per_hour == 1,
    ),
}
# By encoding: the start of the file, and the first line that shows the encoding.
REFUSED = {
    "cp1251": ("", 2),
    "shift_jis": ("", 2),
    "utf-16-le": ("", "[12]"),
    "utf-16-be": ("", 1),
    "utf-32-le": (MARK, 1),
    "utf-32-be": (MARK, 1),
}


@pytest.mark.mostly_long
@pytest.mark.parametrize("name", READERS)
def test_reader_takes_utf8_and_what_a_mark_says(name, tmp_path):
    text, is_right = READERS[name]
    for content in (text.encode(), *((MARK + text).encode(form) for form in ("utf-8", "utf-16-le", "utf-16-be"))):
        (tmp_path / name).write_bytes(content)
        assert is_right(tmp_path / name)


@pytest.mark.mostly_long
@pytest.mark.parametrize("name", READERS)
def test_reader_refuses_other_encodings(name, tmp_path):
    text, is_right = READERS[name]
    for encoding, (start, line) in REFUSED.items():
        (tmp_path / name).write_bytes((start + text).encode(encoding))
        with pytest.raises(InputError, match=f'{name}, line {line}: not UTF-8 text.*"CSV UTF-8"'):
            is_right(tmp_path / name)


def test_compressed_input_and_standard_input_follow_the_rule(monkeypatch):
    with pytest.raises(InputError, match=r"a\.csv\.gz, line 2: not UTF-8"):
        k8slab.Cluster.load(named_stream(gzip.compress(TABLE.encode("cp1251")), "a.csv.gz"))
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(TABLE.encode("cp1251")), encoding="cp1252"))
    with pytest.raises(InputError, match="standard input, line 2: not UTF-8"):
        k8slab.Cluster.load("-")


def test_file_that_the_user_opened_as_text_keeps_its_encoding():
    assert k8slab.Cluster.load(io.TextIOWrapper(io.BytesIO(TABLE.encode("cp1251")), "cp1251")).names[0] == NAME


@pytest.mark.parametrize("encoding", REFUSED)
def test_refused_file_in_a_folder_is_not_skipped(encoding, tmp_path):
    (tmp_path / "a.json").write_text(json.dumps(node_manifest("a")))
    (tmp_path / "b.json").write_bytes((REFUSED[encoding][0] + NODE).encode(encoding))
    with pytest.raises(InputError, match=r"b\.json, line [12]: not UTF-8"):
        k8slab.Cluster.from_kubernetes(tmp_path)


def test_streamed_dump_follows_the_rule(monkeypatch):
    monkeypatch.setattr(sources, "STREAM_BYTES", 10)
    with pytest.raises(InputError, match=r"a\.json, line 2: not UTF-8"):
        k8slab.Cluster.from_kubernetes(named_stream(NODE.encode("cp1251"), "a.json"))


@pytest.mark.parametrize("ending", ["\n", "\r\n", "\r"])
def test_error_counts_lines_with_any_ending(ending):
    with pytest.raises(InputError, match="x, line 3:"):
        decode(ending.join(["a", "b", "Zürich"]).encode("cp1252"), "x")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_chunks_may_split_marks_and_characters(encoding):
    chunks = [bytes([byte]) for byte in f"a{MARK}\n計算\n😀".encode(encoding)]
    assert "".join(decode_chunks(chunks, "x")) == f"a{MARK}\n計算\n😀"
    with pytest.raises(InputError, match="x, line 3:"):
        list(decode_chunks(chunks[:-1], "x"))

"""Tables as people type them and as spreadsheets save them."""

import gzip
import io
import re

import pytest

from k8slab import Cluster, Workload
from k8slab.datasets import openb, swf
from k8slab.domain.notices import collected_warnings
from k8slab.errors import InputError, InputWarning
from k8slab.files import text
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue

GIB = 2**30
NODES = "node,cpu,memory\nash,2.5,16Gi\nbjörk,4,8Gi\n"


@pytest.fixture
def file(tmp_path):
    def write(content, name="t.csv"):
        (tmp_path / name).write_bytes(content.encode() if isinstance(content, str) else content)
        return tmp_path / name

    return write


def assert_two_nodes(cluster):
    assert list(cluster.names) == ["ash", "björk"]
    assert cluster.allocatable.tolist() == [[2500, 4000], [16 * GIB, 8 * GIB], [110, 110]]


@pytest.mark.parametrize(
    "content",
    [
        *(NODES.encode(encoding) for encoding in ("utf-8-sig", "utf-16")),
        *(NODES.replace(",", separator) for separator in (";", "\t", "|", " , ", "    ", ",\u00a0", ",,")),
        *(NODES.replace("\n", ending) for ending in ("\r\n", "\r", "\r\r\n", "\n\n", ",\n", "\n,,\n", "\n  \n")),
        gzip.compress(NODES.encode("utf-16"), mtime=0),
        "sep=;\r\n\r\nnode;cpu;memory\r\nash;2,5;16Gi\r\nbjörk;4;8Gi",
        'Node Name,vCPUs,"Memory\n(GiB)"\nash,"2,5",16\nbjörk,4 cores,8192 MiB\n',
        'NAME,CPU (m),RAM [MiB],Max pods\nash,"2,500","16,384",\nbjörk,4 000,8192,110\n',
        "node;cpu_milli;memory_bytes\nash;2.500;17.179.869.184\nbjörk;4.000;8589934592\n",
    ],
)
def test_forms_of_one_table_give_the_same_cluster(file, content):
    assert_two_nodes(Cluster.load(file(content)))


def test_streams_and_standard_input_are_read(monkeypatch):
    assert_two_nodes(Cluster.load(io.StringIO(NODES)))
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(NODES.encode("utf-16"))))
    assert_two_nodes(Cluster.load("-"))


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("CPU and memory per node,,\nMay\n\n" + NODES, "2 title rows: line 1"),
        (NODES + "Total,6.5,24Gi\n", "1 total row: line 4"),
        (NODES + "\nGrand total:,=SUM(B2:B3),\n", "1 total row: line 5"),
        (NODES + "sum,6.5,0\n", "1 total row"),
        (NODES + ",6.5,24Gi\n", "1 total row"),
        (NODES.replace("björk", "Subtotal,2.5,16Gi\nbjörk"), "1 total row: line 3"),
        (NODES.replace("björk", "# a, b, c, d\nbjörk"), "1 comment row: line 3"),
        (NODES.replace("björk", "node,cpu,memory\nbjörk"), "1 repeated header row: line 3"),
        (NODES + "\nSource: inventory\n", "1 footnote row: line 5"),
        ("|node|cpu|memory|\n|---|---|---|\n|ash|2.5|16Gi|\n|björk|4|8Gi|\n", "1 rule row"),
        ("name,node,cpu,memory,Cost/h\nx,ash,2.5,16Gi,1\ny,björk,4,8Gi,2\n", "2 columns: name, Cost/h"),
        (NODES.replace("memory", "memory,zone"), "line 2: the row has 3 cells.* 2 such rows"),
    ],
)
def test_skipped_rows_and_columns_are_reported(file, content, message):
    with collected_warnings() as warned:
        cluster = Cluster.load(file(content))
    assert_two_nodes(cluster)
    (notice,) = cluster.notices
    assert re.search(message, notice.message)
    assert warned == ([notice.message] if re.search("footnote|columns|cells", message) else [])


def test_rows_that_only_resemble_totals_are_kept(file):
    assert len(Workload.load(file("pod,cpu,memory\nconsumer,1,1Gi\nsum,1,1Gi\ntotal-api,2,2Gi\n"))) == 3
    with pytest.warns(InputWarning, match="line 4: 'total' was read as data"):
        assert len(Cluster.load(file(NODES + "total,1,1Gi\n"))) == 3


@pytest.mark.parametrize(
    ("rows", "message"),
    [
        ("a,4,16Gi,110\nb,8,8Gi,110", "line 2: the row has 4 cells, but the header has 3 columns"),
        ('"a\nb",1,1Gi\n\nc,2-4,1Gi', "line 5, column cpu: '2-4' is not a quantity"),
        ('a,"1,500",1Gi', "line 2, column cpu: '1,500' is ambiguous"),
        ("a,4 GB,1Gi", "line 2, column cpu: '4 GB' is not a quantity"),
        ("a,2 4,1Gi", "line 2, column cpu: '2 4' is not a quantity"),
        ("a,1,", "line 2 .*memory is missing"),
        ('a,1,1Gi\n"b,1,1Gi\nc,1,1Gi', "line 3: a quoted cell is not closed"),
    ],
)
def test_unreadable_row_error_gives_file_line_and_cause(file, rows, message):
    with pytest.raises(InputError, match=rf"t\.csv, {message}"):
        Workload.load(file(f"pod,cpu,memory\n{rows}\n"))


@pytest.mark.parametrize(
    ("cells", "message"),
    [("1,12", "'12' means 12 B"), ("1,512m", "0.512 bytes.*'512Mi'"), ("500,1Gi", "500 cores")],
)
def test_impossible_amounts_are_refused(file, cells, message):
    with pytest.raises(InputError, match=rf"t\.csv, line 2, .*{message}"):
        Workload.load(file(f"pod,cpu,memory\nweb,{cells}\n"))


def test_other_cells_decide_the_decimal_mark(file):
    pods = Workload.load(file("Pod;CPU request;Memory (GB);gpus\na;1,500;1.024;\nb;0,5;8 gb;2\n"))
    assert pods.requests.tolist() == [[1500, 1024 * 10**9, 1, 0], [500, 8 * 10**9, 1, 2000]]


def test_ambiguous_thousands_separator_is_rejected(file):
    with pytest.raises(InputError, match=r"line 2 .pod 'a'., column priority: '1\.000' is ambiguous"):
        Workload.load(file("pod;cpu;memory;priority\na;1;1.5Gi;1.000\n"))


def test_counts_repeat_rows(file):
    with pytest.warns(InputWarning, match="1 row with Replicas 0"):
        pods = Workload.load(file("pod,cpu,memory,Replicas\nweb,1,1Gi,2\nold,2,1Gi,0\ndb,3,1Gi,\n"))
    assert dict(zip(pods.names, pods.requests[:, 0], strict=True)) == {"web-0": 1000, "web-1": 1000, "db": 3000}
    nodes = Cluster.from_frame({"CPU": [4], "Memory (GiB)": [1.5], "count": [2]})
    assert (list(nodes.names), nodes.totals()[1]) == (["node-0", "node-1"], 3 * GIB)


@pytest.mark.parametrize(("count", "message"), [(10**9, "limit"), (10**7, "limit"), (-1, "whole"), (1.5, "whole")])
@pytest.mark.parametrize("kind", [Cluster, Workload])
def test_impossible_counts_are_rejected(file, kind, count, message):
    with pytest.raises(InputError, match=f"line 3.*count.*{message}"):
        kind.load(file(f"name,cpu,memory,count\na,1,1Gi,1\nb,1,1Gi,{count}\n"))


@pytest.mark.long
def test_load_recognizes_the_openb_layout(file):
    nodes = file("sn,cpu_milli,memory_mib,gpu,model\nash,48000,1024,4,T4\n", "n.csv")
    pods = file("name,cpu_milli,memory_mib,num_gpu,gpu_milli,gpu_spec\na,2000,4096,2,1000,T4|A10\n")
    for cluster, workload in (Cluster.load(nodes), Workload.load(pods)), openb(pods=str(pods), nodes=str(nodes)):
        assert cluster.allocatable.T.tolist() == [[48000, GIB, 250, 4000]]
        assert workload.requests.tolist() == [[2000, 4 * GIB, 1, 2000]]
        assert (cluster.labels["gpu-model"][0], workload.labels["gpu-spec"][0]) == ("T4", "T4|A10")


@pytest.mark.long
def test_catalogs_are_parsed_like_other_tables(file):
    content = "Instance Type;vCPU;Memory (GiB);GPUs;Price/hour;Notes;Launch failure\nbox;4;7,5;1;1,250 €;new;5 %\n"
    with pytest.warns(InputWarning, match="1 column: Notes"):
        box = InstanceCatalogue.load(file(content))["box"]
    assert box.amounts() == {"cpu": 4000, "memory": 7.5 * GIB, "pods": 110, "nvidia.com/gpu": 1}
    assert (box.price_per_hour, box.launch_failure) == (1.25, 0.05)
    with pytest.raises(InputError, match="line 3: the price is in USD"):
        InstanceCatalogue.load(file(content + "big;8;16;;$2;;\n"))
    with pytest.raises(InputError, match="price_per_hour"):
        InstanceCatalogue.load(file(content.replace("/hour", "/month")))


def test_workbook_is_rejected_with_a_pointer_to_csv(file):
    with pytest.raises(InputError, match=r"t\.xlsx.*as CSV"):
        Cluster.load(file(b"PK\x03\x04", "t.xlsx"))


@pytest.mark.parametrize("load", [Cluster.load, Workload.load, InstanceCatalogue.load, swf])
def test_damaged_or_huge_gzip_is_rejected(file, monkeypatch, load):
    monkeypatch.setattr(text, "MIN_EXPANSION_BYTES", 1000)
    good = gzip.compress(NODES.encode())
    cases = {"truncated": good[:-12], "corrupt": good[:10] + b"\xff" * 30, "limit": gzip.compress(b"\n" * 10**6)}
    for cause, content in cases.items():
        with pytest.raises(InputError, match=rf"\A.*t\.csv\.gz.*{cause}.*\Z"):
            load(file(content, "t.csv.gz"))


def test_swf_is_decoded_and_limited(file):
    job = "1 0 0 60 {} -1 -1 4 -1 -1 1 7 -1 -1 -1 -1 -1 -1\r\n"
    assert swf(file(job.format(4).encode("utf-16"), "a.swf")).requests[:, 0].tolist() == [4000]
    with pytest.raises(InputError, match="exceed the limit"):
        swf(file(job.format(10**12), "a.swf"))

"""Saved data sets are complete or reported as incomplete, and remain ordinary tables."""

import csv
import shutil
from dataclasses import replace

import pandas as pd
import pytest

from k8slab import Cluster, Workload
from k8slab.errors import InputError, InputWarning, OutputError
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue

NAMES = ["=1+1", "'=x", "+a", "-b", "@c", "\td", "-5", " e ", "#1", "---", "pod", 'a,"b"\nc', "Total"]


def pods_named(names):
    return Workload.from_frame({"pod": names, "cpu": 1, "memory": "1Gi", "label:app": names})


def cluster_with_pods(pods):
    namespace = {"kind": "Namespace", "metadata": {"name": "shop", "labels": {"team": "a"}}}
    node = {
        "kind": "Node",
        "metadata": {"name": "=n"},
        "status": {"allocatable": {"cpu": 9, "memory": "9Gi", "pods": 9}},
    }
    return replace(Cluster.from_kubernetes([node, namespace]), bound=Workload.synthetic(pods), bound_node=[0] * pods)


@pytest.mark.mostly_long
@pytest.mark.parametrize("names", [NAMES, ["a\r=1", "\rb"]])
def test_formulas_are_escaped_and_restored(tmp_path, names):
    pods_named(names).save(tmp_path / "p.csv")
    with (tmp_path / "p.csv").open(newline="") as file:
        assert {cell for row in csv.reader(file) for cell in row if cell.startswith(tuple("=+-@\t\r"))} <= {"-5"}
    assert Workload.load(tmp_path / "p.csv").content_hash() == pods_named(names).content_hash()


def test_catalogue_names_are_escaped_and_restored(tmp_path):
    InstanceCatalogue([replace(InstanceCatalogue.example()["general-4"], name="=1+1")]).save(tmp_path / "t.csv")
    assert pd.read_csv(tmp_path / "t.csv")["instance_type"].tolist() == ["'=1+1"]
    assert list(InstanceCatalogue.load(tmp_path / "t.csv")) == ["=1+1"]


def test_files_saved_without_a_stamp_keep_every_name(tmp_path):
    pods_named(NAMES).to_frame().to_csv(tmp_path / "p.csv", index=False)
    assert Workload.load(tmp_path / "p.csv").content_hash() == pods_named(NAMES).content_hash()


@pytest.mark.long
@pytest.mark.parametrize("suffix", [".csv", ".csv.gz", ".parquet"])
@pytest.mark.parametrize("pattern", ["{}.bound{}", "{}{}.objects.json"])
def test_missing_truncated_or_mismatched_part_is_rejected(tmp_path, suffix, pattern):
    file, part = tmp_path / f"a{suffix}", tmp_path / pattern.format("a", suffix)
    cluster_with_pods(3).save(file)
    cluster_with_pods(2).save(tmp_path / f"b{suffix}")
    assert Cluster.load(file).content_hash() == cluster_with_pods(3).content_hash()
    content = part.read_bytes()
    for size in (0, 30, content.rfind(b"\n", 0, -1) + 1, len(content) - 3):
        part.write_bytes(content[:size])
        with pytest.raises(InputError, match=part.name):
            Cluster.load(file)
    shutil.copy(tmp_path / pattern.format("b", suffix), part)
    with pytest.raises(InputError, match="different cluster"):
        Cluster.load(file)
    part.unlink()
    with pytest.raises(InputError, match=f"{part.name}.* is missing"):
        Cluster.load(file)


@pytest.mark.long
def test_truncation_is_detected_at_every_byte(tmp_path):
    file = tmp_path / "p.csv"
    pods_named(["a", "b"]).save(file)
    content = file.read_bytes()
    for size in range(len(content) - 1):
        file.write_bytes(content[:size])
        if content[:size].endswith((b"a,1", b"a,1\n")) and b"default" in content[:size]:
            with pytest.raises(InputError, match="saved with 2 rows but ends after 1"):
                Workload.load(file)
        else:
            with pytest.raises(InputError):
                Workload.load(file)


def test_saved_table_may_be_edited(tmp_path):
    file = tmp_path / "p.csv"
    pods_named([*"abcd"]).save(file)
    frame = pd.read_csv(file)
    assert Workload.from_frame(frame).content_hash() == pods_named([*"abcd"]).content_hash()
    frame.iloc[[2, 0]].assign(cpu_milli=7).to_csv(file, index=False)
    file.write_text(file.read_text() + "new,9,1,default,0,,x")
    pods = Workload.load(file)
    assert dict(zip(pods.names, pods.requests[:, 0], strict=True)) == {"c": 7, "a": 7, "new": 9}


@pytest.mark.mostly_long
@pytest.mark.parametrize("make", [Workload.synthetic, cluster_with_pods])
def test_failed_save_keeps_the_previous_data_set(tmp_path, make):
    resource = pytest.importorskip("resource")
    old, new = make(3), make(500)
    old.save(tmp_path / "d.csv")
    before = {file: file.read_bytes() for file in tmp_path.iterdir()}
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (4096, hard))
    try:
        with pytest.raises(OutputError, match="too large"):
            new.save(tmp_path / "d.csv")
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    assert {file: file.read_bytes() for file in tmp_path.iterdir()} == before


@pytest.mark.long
def test_total_row_added_to_a_saved_table_is_skipped(tmp_path):
    file = tmp_path / "p.csv"
    pods_named(["a", "b"]).save(file)
    file.write_text(file.read_text() + f"  \nTotal,2000,{2**31},,0,,,3\n")
    pods = Workload.load(file)
    assert list(pods.names) == ["a", "b"]
    assert "1 total row: line 5" in pods.notices[0].message


@pytest.mark.parametrize(("heading", "cell"), [("k8slab:rows=1", "1"), ("launch_failure,limit,labels,taints", "0,,,")])
@pytest.mark.parametrize(
    ("cpu", "memory", "amounts"), [(2000, "1Gi", (2_000_000, 2**30)), (2, 100, (2000, 100)), (2, "512m", (2000, 1))]
)
def test_saved_catalog_keeps_an_unlikely_amount_with_a_warning(heading, cell, cpu, memory, amounts, tmp_path):
    path = tmp_path / "types.csv"
    path.write_text(f"instance_type,cpu,memory,price_per_hour,{heading}\nm,{cpu},{memory},1,{cell}\n")
    with pytest.warns(InputWarning, match=r"types.csv, line 2, .* means"):
        found = InstanceCatalogue.load(path)["m"].amounts()
    assert (found["cpu"], found["memory"]) == amounts


def test_catalog_keeps_an_unlikely_amount_only_with_a_unit(tmp_path):
    path = tmp_path / "types.csv"
    path.write_text("instance_type,cpu,memory,price_per_hour,ephemeral-storage (bytes)\nm,2000000m,16Gi,1,100\n")
    amounts = InstanceCatalogue.load(path)["m"].amounts()
    assert (amounts["cpu"], amounts["ephemeral-storage"]) == (2_000_000, 100)
    path.write_text("instance_type,cpu,memory,price_per_hour,ephemeral-storage\nm,4,16Gi,1,100\n")
    with pytest.raises(InputError, match="'100' means 100 B"):
        InstanceCatalogue.load(path)

"""The units of queried usage, the mistakes in its queries, and exports of Grafana."""

import json

import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputError, InputWarning
from k8slab.simulation import RecordedUsage
from tests.support.simulation.measured_usage import GIB, MIB, container, deployment, node, reply, series

POD, GPU = "cart-5c8d7-bcdf4", "nvidia.com/gpu"


def values(resource, *results):
    return RecordedUsage({resource: reply(*results)}).frame[resource].tolist()


def test_sample_below_one_mebibyte_is_read():
    assert values("memory", series([409_600], pod="a")) == [409_600]
    assert values("memory", series([4096, GIB], pod="a")) == [4096, GIB]


@pytest.mark.parametrize(("cells", "expected"), [([4096, GIB], [4096, GIB]), (["400Ki", "1Gi"], [409_600, GIB])])
def test_small_cell_of_a_table_is_read_if_its_unit_is_clear(cells, expected):
    assert RecordedUsage(pd.DataFrame({"pod": ["a", "b"], "memory": cells})).frame["memory"].tolist() == expected


@pytest.mark.parametrize("cells", [[512, 65_536], ["512", "1Gi"], ["512m", "1Gi"]])
def test_small_cell_of_a_table_is_rejected_if_it_lacks_its_unit(cells):
    with pytest.raises(InputError):
        RecordedUsage(pd.DataFrame({"pod": ["a", "b"], "memory": cells}))


@pytest.mark.parametrize("labels", [{"__name__": "DCGM_FI_DEV_GPU_UTIL"}, {}])
def test_percentages_of_gpus_are_added_up_as_gpus(labels):
    first, second = series([40], pod="a", UUID="x", **labels), series([100], pod="a", UUID="y", **labels)
    assert values("gpu", first, second) == [1.4]


def test_pod_of_the_exporter_is_not_taken_for_the_pod_that_uses_the_gpu():
    exporter = {"__name__": "DCGM_FI_DEV_GPU_UTIL", "namespace": "monitoring", "pod": "dcgm-x7k2p"}
    used = series([1], exported_namespace="ml", exported_pod="train-0", gpu="0", **exporter)
    with pytest.warns(InputWarning, match="skipped 1 of 2 series without a pod"):
        frame = RecordedUsage({"gpu": reply(used, series([0], gpu="1", **exporter))}).frame
    assert frame.to_numpy().tolist() == [["ml/train-0", 0, 0.01]]


@pytest.mark.parametrize(
    ("resource", "samples", "metric", "message"),
    [
        ("cpu", [86_000, 86_150, 86_300], "", "may be a counter of seconds"),
        ("cpu", [GIB, GIB + MIB, GIB + 2 * MIB], "", "may be memory in bytes"),
        ("cpu", [0], "container_memory_working_set_bytes", "is not the usage of cpu"),
        ("memory", [0.5, 0.7], "", "Is it CPU, or in MiB"),
        ("memory", [GIB], "kube_pod_container_resource_requests", "is not the usage of memory"),
        ("gpu", [1], "DCGM_FI_DEV_FB_USED", "is not the usage of gpu"),
    ],
)
def test_impossible_usage_is_rejected_with_the_likely_mistake(resource, samples, metric, message):
    with pytest.raises(InputError, match=message):
        values(resource, series(samples, pod="a", __name__=metric))


@pytest.mark.parametrize(("resource", "value", "message"), [("cpu", 250, "millicores"), ("gpu", 40, "a percentage")])
def test_doubtful_usage_is_read_with_a_warning(resource, value, message):
    with pytest.warns(InputWarning, match=message):
        assert values(resource, series([value], pod="a")) == [value]


def doubts(containers, **results):
    dump = [node(cpu="8", memory="32Gi", **{GPU: "4"}), *deployment("cart", containers=containers)]
    usage = RecordedUsage({resource: reply(*found) for resource, found in results.items()})
    run = k8slab.Simulation.from_kubernetes(dump, usage=usage).run("1s")
    return [notice.message for notice in run.notices if notice.code == "doubtful-usage"]


LIMITED = container("main", {"cpu": "1", "memory": "2Gi"}, {"cpu": "1", "memory": "2Gi"})


@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize(
    ("containers", "results", "expected"),
    [
        ([LIMITED], {"memory": [series([GIB, 3 * GIB], pod=POD)]}, "shop/cart with 3 GiB of at most 2 GiB. Unless"),
        ([LIMITED], {"cpu": [series([2], pod="cart-66f9b-x7k2p")]}, "with 2 cores of at most 1 core. Unless"),
        (
            [LIMITED, container("logs")],
            {"memory": [series([3 * GIB], pod=POD, container="main")]},
            "a limit in the dump, in shop/cart (container main)",
        ),
        (None, {"cpu": [series([20, 50, 80], pod=POD)]}, "of at most 8 cores. The series keeps rising"),
        (None, {"memory": [series([64 * GIB], pod=POD)]}, "of at most 32 GiB. The series may be a sum"),
        (
            [container("main", {GPU: "1"}, {GPU: "1"})],
            {"gpu": [series([9], pod=POD)]},
            "The series may be a percentage",
        ),
    ],
)
def test_usage_above_a_limit_or_the_capacity_is_doubted(containers, results, expected):
    (message,) = doubts(containers, **results)
    assert expected in message


def test_usage_at_the_limits_is_not_doubted():
    assert not doubts([LIMITED], cpu=[series([1.05] * 2, pod=POD)], memory=[series([2 * GIB], pod=POD)])


def exported(folder, resource, text, encoding="utf-8-sig"):
    (folder / "export.csv").write_text(text, encoding=encoding)
    return RecordedUsage({resource: folder / "export.csv"})


FORMATTED = '"Time","web-0","web-1"\r\n2026-01-01 00:00:00,1.50 GiB,undefined\r\n2026-01-01 00:05:00,512 KiB,1 MiB'


@pytest.mark.parametrize(
    ("text", "encoding"),
    [
        ('"Time","web-0","web-1"\r\n1767225600000,1610612736,\r\n1767225900000,524288,1048576', "utf-8-sig"),
        (f"sep=,\r\n{FORMATTED}", "utf-8-sig"),
        (FORMATTED.replace(",", "\t"), "utf-16"),
        ("sep=;\nTime;web-0;web-1\n2026-01-01T00:00:00Z;1,5 GiB;null\n2026-01-01T00:05:00Z;524288;1048576\n", "utf-8"),
    ],
)
def test_export_of_grafana_has_a_column_for_each_pod(tmp_path, text, encoding):
    rows = exported(tmp_path, "memory", text, encoding).frame.to_numpy().tolist()
    assert rows == [["web-0", 0, 1.5 * GIB], ["web-0", 300, MIB / 2], ["web-1", 300, MIB]]


@pytest.mark.parametrize(
    ("heading", "name", "containers"),
    [
        ('{container=""main"", namespace=""shop"", pod=""web-0""}', "shop/web-0", ("main",)),
        ("shop/web-0/main", "shop/web-0", ("main",)),
        ("shop / web-5c8d7-x7k2p", "shop/web-5c8d7-x7k2p", ()),
        ("web-0 (main)", "web-0", ("main",)),
        ("web-5c8d7-x7k2p - main", "web-5c8d7-x7k2p", ("main",)),
    ],
)
def test_legend_of_an_export_names_the_pod_and_the_container(tmp_path, heading, name, containers):
    usage = exported(tmp_path, "cpu", f'"Time","{heading}"\n1767225600000,250m\n')
    assert (usage.frame.to_numpy().tolist(), usage._containers(0, "cpu").names) == ([[name, 0, 0.25]], containers)


def test_export_without_names_of_pods_is_by_workload(tmp_path):
    with pytest.warns(InputWarning, match="read each series as the usage of one pod"):
        assert exported(tmp_path, "cpu", "Time,shop/web\n1767225600000,1\n").subject == "workload"


def test_lines_for_requests_and_limits_in_an_export_are_skipped(tmp_path):
    with pytest.warns(InputWarning, match="skipped 1 column: quota - limits"):
        assert exported(tmp_path, "cpu", "Time,web-0,quota - limits\n1767225600000,1,8\n").names == ("web-0",)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("Time,web-0\n1767225600000,1.2 GiB\n", "line 2.*expected cores"),
        ("Time,web-0\n1767225600000,25%\n", "line 2.*units={'cpu': 'percent'}"),
        ("Time,Value #A\n1767225600000,1\n", "'Value #A' names no pod"),
        ("Time,web-0,web-0\n1767225600000,1,2\n", "appears twice"),
    ],
)
def test_export_that_would_be_misread_is_rejected(tmp_path, text, message):
    with pytest.raises(InputError, match=message):
        exported(tmp_path, "cpu", text)


def test_file_with_several_replies_is_joined(tmp_path):
    parts = [reply(series([1], pod="a")), reply(series([2], 1, pod="a"))]
    (tmp_path / "cpu.json").write_text("\n".join(map(json.dumps, parts)))
    assert RecordedUsage({"cpu": tmp_path / "cpu.json"}).frame["cpu"].tolist() == [1, 2]


@pytest.mark.long
def test_export_may_have_a_row_for_each_sample(tmp_path):
    rows = [
        "namespace,Pod,id,timestamp,value",
        "shop,a,x,1767225600.5,1",
        "shop,a,y,1767225600.5,2",
        "shop,b,,1767225660.5,3",
    ]
    assert exported(tmp_path, "cpu", "\n".join(rows)).frame.to_numpy().tolist() == [["shop/a", 0, 2], ["shop/b", 60, 3]]


@pytest.mark.parametrize("layout", [{"separators": (",", ":")}, {}, {"indent": 2}])
def test_saved_reply_equals_the_parsed_one(tmp_path, layout):
    parsed = reply(series([0.1, 1e-7], pod="a", note='"values":[[1,"2"]]'), series([], pod="b"), series([3], pod="c"))
    (tmp_path / "cpu.json").write_text(json.dumps(parsed, **layout))
    assert RecordedUsage({"cpu": tmp_path / "cpu.json"}) == RecordedUsage({"cpu": parsed})


@pytest.mark.parametrize("samples", ["[[]]", '[[1,"2",3]]', '[[1,"x"]]', '[[1,"2"],[]]', '[[1e12,"2"]]', '[[1,"2"]'])
def test_saved_reply_with_an_invalid_sample_is_rejected(tmp_path, samples):
    (tmp_path / "cpu.json").write_text('[{"metric":{"pod":"a"},"values":' + samples + "}]")
    with pytest.raises(InputError, match=r"cpu\.json"):
        RecordedUsage({"cpu": tmp_path / "cpu.json"})


@pytest.mark.parametrize("cell", ["40", "40%"])
def test_percentage_in_an_export_is_converted_once(tmp_path, cell):
    text = f'Time,"DCGM_FI_DEV_GPU_UTIL{{pod=""a""}}"\n1767225600000,{cell}\n'
    assert exported(tmp_path, "gpu", text).frame["gpu"].tolist() == [0.4]

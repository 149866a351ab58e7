"""Usage tables, as people and kubectl write them."""

import pandas as pd
import pytest

from k8slab.datasets.tables.usage_samples import read_usage_table
from k8slab.errors import InputError

AMOUNTS = {"cpu": 2.5, "memory": 2**28}


def rows(samples):
    parts = [0] * len(samples.codes) if samples.parts is None else samples.parts
    return [
        (samples.names[code], samples.containers[part], {name: values[row] for name, values in samples.amounts.items()})
        for row, (code, part) in enumerate(zip(samples.codes, parts, strict=True))
    ]


@pytest.mark.parametrize(
    "text",
    [
        "workload,CPU (cores),memory\nweb,2.5,256Mi\n",
        "workload,cpu_milli,memory_bytes\nweb,2500,268435456\n",
        "Deployment;Max CPU usage (m);Memory used (GiB)\nweb;2500;0,25\n",
        "workload,cpu_p95,memory_working_set_bytes\nweb,2500m,268435456\n",
    ],
)
def test_units_of_headings_apply(text, tmp_path):
    (tmp_path / "usage.csv").write_text(text)
    usage = read_usage_table(tmp_path / "usage.csv")
    assert rows(usage) == [("web", "", AMOUNTS)]
    assert (usage.subject, usage.notices) == ("workload", [])


@pytest.mark.parametrize(
    ("text", "name", "container"),
    [
        ("NAME    CPU(cores)   MEMORY(bytes)\nweb-0   2500m        256Mi\n", "web-0", ""),
        (
            "NAMESPACE  POD    NAME  CPU(cores)  MEMORY(bytes)\nshop       web-0  log   2500m  256Mi\n",
            "shop/web-0",
            "log",
        ),
    ],
)
def test_output_of_kubectl_top_is_read_under_any_name(text, name, container, tmp_path):
    (tmp_path / "top.out").write_text(text)
    usage = read_usage_table(tmp_path / "top.out")
    assert rows(usage) == [(name, container, AMOUNTS)]
    assert (usage.subject, usage.notices) == ("pod", [])


def test_skipped_columns_are_named():
    usage = read_usage_table(pd.DataFrame({"pod": ["a"], "CPU request": 4, "CPU usage": 1, "memory_limit": "1Gi"}))
    assert usage.amounts == {"cpu": 1}
    assert "skipped 2 columns: CPU request, memory_limit" in usage.notices[0].message


def test_names_may_be_in_the_index():
    samples = pd.DataFrame({"namespace": "shop", "workload": "web", "cpu": [1, 2]})
    usage = read_usage_table(samples.groupby(["namespace", "workload"]).max())
    assert rows(usage) == [("shop/web", "", {"cpu": 2})]


@pytest.mark.parametrize(
    ("columns", "message"),
    [(["pod"], "Found: .*columns="), (["cpu"], "Found: .*columns=")],
)
def test_table_needs_one_name_and_one_amount(columns, message):
    with pytest.raises(InputError, match=message):
        read_usage_table(pd.DataFrame(columns=columns))


def test_memory_is_zero_or_at_least_one_mebibyte():
    usage = read_usage_table(pd.DataFrame({"pod": list("abc"), "memory": ["0", "1Mi", ""]}))
    assert usage.amounts["memory"].tolist() == pytest.approx([0, 2**20, float("nan")], nan_ok=True)
    for text, message in (("1", "less than 1Mi"), ("1048575", "less than 1Mi"), ("-1", "0 or more")):
        with pytest.raises(InputError, match=f"row 1: memory is '{text}'.*{message}"):
            read_usage_table(pd.DataFrame({"pod": list("ab"), "memory": ["1Gi", text]}))

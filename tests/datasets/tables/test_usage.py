"""Usage tables, as people and kubectl write them."""

from fractions import Fraction

import pandas as pd
import pytest

from k8slab.datasets.tables.usage import read_usage
from k8slab.errors import InputError

AMOUNTS = {"cpu": Fraction(5, 2), "memory": 2**28}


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
    usage = read_usage(tmp_path / "usage.csv")
    assert [row[1:] for row in usage.rows] == [("web", "", AMOUNTS)]
    assert (usage.names_pods, usage.notices) == (False, [])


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
    usage = read_usage(tmp_path / "top.out")
    assert [row[1:] for row in usage.rows] == [(name, container, AMOUNTS)]
    assert (usage.names_pods, usage.notices) == (True, [])


def test_skipped_columns_are_named():
    usage = read_usage(pd.DataFrame({"pod": ["a"], "CPU request": 4, "CPU usage": 1, "gpus": 1, "Memory %": 50}))
    assert usage.rows[0].amounts == {"cpu": 1}
    assert "skipped 3 columns: gpus, CPU request, Memory %" in usage.notices[0].message


def test_names_may_be_in_the_index():
    samples = pd.DataFrame({"namespace": "shop", "workload": "web", "cpu": [1, 2]})
    usage = read_usage(samples.groupby(["namespace", "workload"]).max())
    assert [row[1:] for row in usage.rows] == [("shop/web", "", {"cpu": 2})]


@pytest.mark.parametrize(
    ("columns", "message"),
    [(["pod"], "Found: .*columns="), (["cpu"], "Found: .*columns="), (["pod", "vCPU", "cores"], "both")],
)
def test_table_needs_one_name_and_one_amount(columns, message):
    with pytest.raises(InputError, match=message):
        read_usage(pd.DataFrame(columns=columns))


def test_memory_is_zero_or_at_least_one_mebibyte():
    usage = read_usage(pd.DataFrame({"pod": list("abc"), "memory": ["0", "1Mi", ""]}))
    assert [row.amounts for row in usage.rows] == [{"memory": 0}, {"memory": 2**20}, {}]
    for text, message in (("1", "less than 1Mi"), ("1048575", "less than 1Mi"), ("-1", "0 or more")):
        with pytest.raises(InputError, match=f"row 1: memory '{text}'.*{message}"):
            read_usage(pd.DataFrame({"pod": list("ab"), "memory": ["1Gi", text]}))

"""The unit that the heading of a mapped column states."""

import pandas as pd
import pytest

from k8slab import Workload
from k8slab.datasets import load_trace
from k8slab.datasets.tables.column_mapping import ColumnMapping
from k8slab.datasets.tables.usage_samples import read_usage_table
from k8slab.errors import InputError

PERCENTAGES = [
    "cpu_percent_5m",
    "cpu_pct_1m",
    "cpu_pct30s",
    "cpu_p95_pct",
    "cpu_p95pct",
    "cpu0_pct",
    "cpu_pct_64_cores",
]


def pod_milli(heading, value, field="cpu"):
    pods = Workload.from_frame({"pod": ["a"], heading: value, "memory": "1Gi"}, columns={field: heading})
    return pods.to_frame()["cpu_milli"].item()


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("heading", "value"),
    [
        *((heading, 2) for heading in ("cpu_pct95_cores", "cpu_pct_95_cores", "n_cores")),
        *((heading, 2000) for heading in ("cpu_pct99.9_m", "m_cores", "usedMilliCores", "web_mcores")),
        *((heading, 200) for heading in PERCENTAGES),
        ("usageNanoCores", 2 * 10**9),
    ],
)
def test_every_table_reads_two_cores(heading, value):
    assert pod_milli(heading, value) == 2000
    jobs = pd.DataFrame({"submit_s": [0], "duration_s": 5, heading: value})
    assert load_trace(jobs, columns={"cpu": heading}).jobs["cpu_milli"].item() == 2000
    usage = read_usage_table(pd.DataFrame({"pod": ["a"], heading: value}), ColumnMapping.of({"cpu": heading}, None))
    assert usage.amounts["cpu"].item() == pytest.approx(2)


@pytest.mark.parametrize("heading", ["cpu_pct95", "cpu_95pct", "cpu_95th_pct", "cpu_pct_95"])
def test_heading_of_a_percentile_or_a_percentage_is_refused(heading):
    with pytest.raises(InputError, match=r"units={'cpu': 'cores'}.* percentile.*units={'cpu': 'percent'}"):
        pod_milli(heading, 2)


def test_unit_in_two_words_agrees_with_its_field():
    table = {"pod": ["a"], "m_cores": 500, "memory": "1Gi", "durationNanoSeconds": 5 * 10**9}
    pods = Workload.from_frame(table, columns={"cpu_milli": "m_cores", "duration_ns": "durationNanoSeconds"})
    assert (pods.duration_ns.item(), pods.to_frame()["cpu_milli"].item()) == (5 * 10**9, 500)


def test_unit_in_two_words_overrides_another_field():
    assert pod_milli("nano_cores", 2 * 10**9, "cpu_milli") == 2000


@pytest.mark.parametrize(
    ("field", "unit", "column", "expected"),
    [
        ("cpu", "nanocores", "cpu_milli", 2),
        ("cpu", "n", "cpu_milli", 2),
        ("memory", "kibibytes", "memory_bytes", 2048e6),
    ],
)
def test_long_name_of_a_unit_can_be_given(field, unit, column, expected):
    jobs = pd.DataFrame({"submit_s": [0], "duration_s": 5, "cpu": 1, field: 2 * 10**6})
    assert load_trace(jobs, units={field: unit}).jobs[column].item() == expected

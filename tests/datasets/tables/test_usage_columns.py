"""The column that is read as the usage, its missing samples, and usage that is given in place of sizes."""

import io

import numpy as np
import pandas as pd
import pytest

from k8slab import Cluster
from k8slab import simulation as sim
from k8slab.datasets.tables.column_mapping import ColumnMapping
from k8slab.datasets.tables.usage_samples import read_usage_table
from k8slab.errors import InputError


def table(columns):
    rows = max((len(cells) for cells in columns.values() if isinstance(cells, list)), default=2)
    return pd.DataFrame({"pod": "a", "time": np.arange(rows) * 60, **columns})


REFUSED = "refused"
PERCENT = "CPU usage [%]"
MHZ = "CPU usage [MHZ]"
# Every table with a choice: its columns, the headings from which the CPU usage is read, and that usage.
CHOICES = [
    # A plain usage wins over a peak, a size and another unit.
    ({"max_cpu_usage": 4, "cpu": 0.2}, ["cpu"], 0.2),
    ({"cpu_usage_p95": 4, "CPU": 0.2}, ["CPU"], 0.2),
    ({"peak CPU used": 4, "cpu usage": 0.2}, ["cpu usage"], 0.2),
    ({PERCENT: 4, "CPU(cores)": [0.2, 0.3]}, ["CPU(cores)"], [0.2, 0.3]),
    ({"avg_cpu_capacity": 4, "cpu": 0.2}, ["cpu"], 0.2),
    ({"cpu_median": 4, "cpu": 0.2}, ["cpu"], 0.2),
    ({"vcpus": 4, "cpu_fraction": 0.2}, ["cpu_fraction"], 0.2),
    ({"cpu_max": 4, "cpu_fraction": 0.2}, ["cpu_fraction"], 0.2),
    ({"cpu_count": 2, "cpu": 0.25}, ["cpu"], 0.25),
    ({"cpu": 2, "cpu_usage": 0.25}, ["cpu_usage"], 0.25),
    ({"CPU": 2, "CPU max": "high"}, ["CPU"], 2),
    # Two columns that could be the usage are refused, unless they agree.
    ({"cpu": [2, 1.5], "cpu_usage": 0.25}, REFUSED, None),
    ({"cpu_milli": 2, "CPU used": 0.25}, REFUSED, None),
    ({"avg_cpu": 0.5, "cpu_fraction": 0.25}, REFUSED, None),
    ({"cpu": "250m", "cpu_usage_millicores": 250}, ["cpu"], 0.25),
    ({"cpus": 4, "cpu_usage": 0.5}, ["cpu_usage"], 0.5),
    ({"vcpus": 2, "avg_cpu": 0.25}, ["avg_cpu"], 0.25),
    ({"CPU request": 4, "CPU usage": 1}, ["CPU usage"], 1),
    # A peak wins only over a size.
    ({"cores": 2, "cpu_p95": 0.25}, ["cpu_p95"], 0.25),
    ({"CPU cores": 4, "max CPU usage (m)": 900}, ["max CPU usage (m)"], 0.9),
    ({"CPU cores": 0.2, "max CPU usage (m)": 900}, ["CPU cores"], 0.2),
    # A percentage beside a size is a share of it.
    *(
        ({size: 4, PERCENT: percents}, [PERCENT, size], [0.4, 1.2])
        for size in ("CPU cores", "vCPUs", "cpu_request")
        for percents in ([10, 30], ["10%", "30 %"])
    ),
    ({"CPU cores": 4, "max CPU %": [10, 30]}, ["max CPU %", "CPU cores"], [0.4, 1.2]),
    ({"vCPUs": [4, 4, 0], PERCENT: [2.5, 5, 0]}, [PERCENT, "vCPUs"], [0.1, 0.2, 0]),
    ({"cpu_request": 1, "cpu_limit": 2, PERCENT: 50}, REFUSED, None),
    # Beside a percentage, a plain heading can be a size, unless its amounts change and have fractions.
    ({"cpu": 4, PERCENT: [10, 30]}, REFUSED, None),
    ({"CPU cores": [4, 4, 0], PERCENT: [2.5, 5, 0]}, REFUSED, None),
    ({"CPU cores": [1, 2.5], PERCENT: [50, 20]}, ["CPU cores"], [1, 2.5]),
    ({"CPU cores used": [1, 3], PERCENT: [50, 20]}, ["CPU cores used"], [1, 3]),
    ({"CPU cores": [1, 3], "cpu_max": 3}, ["CPU cores"], [1, 3]),
    ({"CPU cores": [1, 3], "CPU %": [25, 75]}, REFUSED, None),
    # Neither a size nor a peak replaces a usage in an unknown unit.
    ({"CPU cores": 4, MHZ: [500, 1000]}, REFUSED, None),
    ({"cpu_max": 4, MHZ: [500, 1000]}, REFUSED, None),
    ({"vCPU": 4, "cores": 2}, REFUSED, None),
    # A column that mostly exceeds a peak can be a size.
    ({"cpu": 4, "cpu_usage_p95": 2.0}, REFUSED, None),
    ({"cpu_milli": [4000, 3000], "max CPU (cores)": [1, 2.5]}, REFUSED, None),
    ({"CPU": ["1500m", "2"], "peak CPU (m)": ["N/A", 300]}, REFUSED, None),
    ({"cpu": 4, "cpu_max": 2, MHZ: 500}, REFUSED, None),
    ({"cpu": 2, "cpu_max": [0, 0, 0, 0, 2.5]}, REFUSED, None),
    # A peak that is always 0 was not collected.
    ({"cpu": 1, "cpu_max": 0}, ["cpu"], 1),
    ({"cpu_usage": [1, 2], "cpu_max": [0, None]}, ["cpu_usage"], [1, 2]),
    # A usage that is flat apart from its spikes equals its percentile.
    *(({name: [0.1, 2, 0.1, 0.1], "cpu_p95": 0.1}, [name], [0.1, 2, 0.1, 0.1]) for name in ("cpu", "cpu_usage")),
    # A usage can equal a peak, exceed a high percentile at times, and always exceed a low one.
    ({"cpu": 2.02, "cpu_max": 2}, ["cpu"], 2.02),
    ({"cpu": [1, 1, 5], "cpu_p95": 2}, ["cpu"], [1, 1, 5]),
    ({"cpu": 4, "cpu_p50": 2}, ["cpu"], 4),
    ({"cpu (m)": 500, "cpu_max": 1}, ["cpu (m)"], 0.5),
    ({"cpu_usage_max": 4, "cpu_p95": 2}, REFUSED, None),
]


@pytest.mark.mostly_long
@pytest.mark.parametrize(("columns", "headings", "usage"), CHOICES, ids=str)
def test_choice_among_usage_columns(columns, headings, usage):
    frame = table(columns)
    if headings == REFUSED:
        with pytest.raises(InputError, match="columns="):
            read_usage_table(frame)
        return
    expected = pytest.approx(np.broadcast_to(usage, len(frame)).tolist(), nan_ok=True)
    for source in frame, io.StringIO(frame.to_csv(index=False)):
        samples = read_usage_table(source)
        assert samples.amounts["cpu"].tolist() == expected
        skipped = " ".join(notice.message for notice in samples.notices if notice.code == "skipped-columns")
        assert all(heading in skipped for heading in columns if heading not in headings)


def test_resized_machine_is_read_with_the_call_that_names_its_percentage():
    frame = table({"CPU cores": [4, 8, 0], PERCENT: [2.5, 5, 0]})
    with pytest.raises(InputError, match=r"columns={'cpu': 'CPU usage \[%\]'}.* for 0.1 cores"):
        read_usage_table(frame)
    samples = read_usage_table(frame, ColumnMapping.of({"cpu": PERCENT}, None))
    assert samples.amounts["cpu"].tolist() == [0.1, 0.4, 0]


def test_uncollected_peak_leaves_the_memory_usage():
    samples = read_usage_table(table({"memory_bytes": 2**30, "memory_max_bytes": 0}))
    assert samples.amounts["memory"].tolist() == [2**30, 2**30]


def test_usage_in_an_unknown_unit_is_read_with_its_size():
    mapping = ColumnMapping.of({"cpu": MHZ}, {"cpu": "0.0005"})
    samples = read_usage_table(table({"CPU cores": 4, MHZ: [500, 1000]}), mapping)
    assert samples.amounts["cpu"].tolist() == [0.25, 0.5]
    assert not any("was read from" in notice.message for notice in samples.notices)


@pytest.mark.parametrize("word", ["<unknown>", "<none>", "N/A"])
def test_placeholder_is_a_missing_sample(word, tmp_path):
    frame = table({"cpu": ["200m", word], "memory": [word, "1Gi"]})
    samples = read_usage_table(io.StringIO(frame.to_csv(index=False)))
    np.testing.assert_equal(samples.amounts, {"cpu": [0.2, np.nan], "memory": [np.nan, 2**30]})
    series = pd.Series([0.2, word, 0.35], index=pd.Index([0, 15, 30], name="time"), name="cpu")
    series.to_csv(tmp_path / "load.csv")
    for load in sim.RecordedLoad(series, gaps="hold"), sim.RecordedLoad.from_file(tmp_path / "load.csv", gaps="hold"):
        assert load.cpu_milli.tolist() == [200, 200, 350]


@pytest.mark.parametrize("case", [str, str.lower, str.upper])
@pytest.mark.parametrize("separator", [",", "   "])
def test_kubectl_top_is_refused_as_nodes_in_any_case(case, separator):
    text = case("Name,CPU(cores),CPU%,Memory(bytes),Memory%") + "\na,180m,4%,2100Mi,27%\n"
    with pytest.raises(InputError, match="kubectl top"):
        Cluster.load(io.StringIO(text.replace(",", separator)))


def test_sizes_that_a_person_may_have_written_are_still_read():
    assert len(Cluster.load(io.StringIO("Node,CPU(cores),Memory(bytes)\na,8,32Gi\n"))) == 1
    assert len(Cluster.load(io.StringIO("Node,CPU (cores),Memory (bytes)\na,8,32Gi\n"))) == 1


@pytest.mark.parametrize(
    ("columns", "expected"),
    [
        ({"cpu": "<unknown>"}, ["the column 'cpu' has no sample, only '<unknown>'"]),
        ({"cpu": 0.5, "cpu_usage": None}, ["skipped 1 column: cpu_usage"]),
        ({"cpu": ["<unknown>", "500m"]}, []),
        ({"cpu": ""}, []),
        ({"cpu": " "}, []),
    ],
)
def test_cpu_column_without_a_sample_is_named_unless_it_is_empty_and_alone(columns, expected):
    notices = [
        item
        for item in read_usage_table(table({"memory": "1Gi", **columns})).notices
        if "column: time" not in item.message
    ]
    assert len(notices) == len(expected)
    assert all(text in notice.message for text, notice in zip(expected, notices, strict=True))


def test_gpu_column_of_placeholders_gives_no_warning():
    assert not read_usage_table(table({"cpu": 0.5, "gpu": "N/A"})).notices

"""Each reader converts a number once. Beside "0,25", the cell "1,375" is 1.375, and never 1375."""

import io
from pathlib import Path

import openpyxl
import pandas as pd
import pytest

from k8slab import Cluster, Workload
from k8slab import simulation as sim
from k8slab.datasets.tables.cells import NumberFormat
from k8slab.datasets.tables.column import Cells
from k8slab.datasets.time_series import SeriesTable, read_each_series, read_series
from k8slab.datasets.usage_export import read_export
from k8slab.errors import InputError


def exported(text, resource="cpu"):
    return [value for series in read_export(text.encode(), "f", resource)[0] for value in series.values]


def load(text):
    return read_series(text.encode(), "f", time_unit="s").tolist()


def loads(text):
    return pd.DataFrame(read_each_series(SeriesTable(text.encode(), "f", "s"))).to_numpy().ravel().tolist()


def file_of(text):
    Path("table.csv").write_text(text)
    return "table.csv"


def usage(text):
    return sim.RecordedUsage(file_of(text)).frame["cpu"].tolist()


def pods(text):
    return (Workload.load(file_of(text)).to_frame()["cpu_milli"] / 1000).tolist()


def nodes(text):
    return (Cluster.load(file_of(text)).to_frame()["cpu_milli"] / 1000).tolist()


def spot_prices(text):
    return sim.SpotPrices(file_of(text)).frame["price_per_hour"].tolist()


@pytest.mark.parametrize(
    ("read", "text"),
    [
        (exported, "Time;shop/web-0\n0;0,25\n60;1,375"),
        (exported, "Time;shop/web-0\n0;0,25 cores\n60;1,375 cores"),
        (exported, "Time;shop/web-0;shop/web-1\n0;0,25;1,375"),
        (exported, "Time;pod;Value\n0;web-0;0,25\n60;web-0;1,375"),
        (exported, "Time;Series;Value\n0;web-0;0,25\n0;web-1;1,375"),
        (load, "Time;rate\n0;0,25\n60;1,375"),
        (load, "Time;rate\n0;0,25 req/s\n60;1,375"),
        (loads, "Time;web;db\n0;0,25;1,375"),
        (usage, "pod;time;cpu\nweb-0;0;0,25\nweb-0;60;1,375"),
        (pods, "pod;cpu;memory\na;0,25;1Gi\nb;1,375;1Gi"),
        (nodes, "node;cpu;memory\na;0,25;1Gi\nb;1,375;1Gi"),
        (spot_prices, "time;instance_type;price_per_hour\n0;a;0,25\n60;a;1,375"),
    ],
)
def test_decimal_comma_is_converted_once(read, text, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert read(text) == [0.25, 1.375]


def test_each_series_keeps_its_own_decimal_mark():
    assert loads("Time;a;b\n0;0,25;0.5\n60;1,375;1,375") == [0.25, 0.5, 1.375, 1375]


def test_number_without_any_evidence_is_refused():
    with pytest.raises(InputError, match="line 2, column b: '1,375' is ambiguous"):
        loads("Time;a;b\n0;1;1,375")


def test_invalid_cell_is_named_with_its_own_series():
    with pytest.raises(InputError, match="line 3: c is '-1'"):
        loads("Time,a,b,c\n0,1,1,1\n60,1,1,-1")


def test_number_in_a_frame_is_not_read_as_text():
    cells = Cells(pd.Series(["0,25", 1.375]), "cpu", str, NumberFormat(","))
    assert cells.numbers().tolist() == [0.25, 1.375]


def test_number_in_a_workbook_is_not_read_as_text():
    workbook, file = openpyxl.Workbook(), io.BytesIO()
    for row in [("Time", "cpu"), (0, "0,25 cores"), (60, 1.375)]:
        workbook.active.append(row)
    workbook.save(file)
    assert read_series(file.getvalue(), "f.xlsx", time_unit="s").tolist() == [0.25, 1.375]


def test_percentage_in_a_row_is_converted_once(tmp_path):
    (tmp_path / "gpu.csv").write_text("Time,__name__,pod,Value\n2026-01-13 08:00:00,DCGM_FI_DEV_GPU_UTIL,web-0,40%\n")
    assert sim.RecordedUsage({"gpu": tmp_path / "gpu.csv"}).frame["gpu"].tolist() == [0.4]


@pytest.mark.long
@pytest.mark.parametrize("form", ["wide", "long"])
def test_conversions_do_not_grow_with_the_number_of_series(form, monkeypatch):
    converted, numbers = [], Cells.numbers
    monkeypatch.setattr(Cells, "numbers", lambda cells, *args: converted.append(cells) or numbers(cells, *args))
    names = [f"web-{number}" for number in range(40)]
    wide = f"Time,{','.join(names)}\n0{',250m' * 40}"
    long = "Time,Series,Value" + "".join(f"\n0,{name},250m" for name in names)
    assert exported(wide if form == "wide" else long) == [0.25] * 40
    assert len(converted) == 2  # the times and the values

"""Tables of measurements, as Grafana exports them, become a Deployment's load."""

import io

import pandas as pd
import pytest

from k8slab.errors import InputError, InputWarning
from k8slab.simulation import RecordedLoad
from tests.support.simulation.scenarios import load_scenario

EXPORT = '"Time","cpu"\n2026-03-01 08:00:00,1.5\n2026-03-01 08:01:00,2.5\n2026-03-01 08:02:00,3.5\n'
WIDE = "Time,a,b\n1772352000000,9,1.5\n1772352060000,9,2.5\n1772352120000,9,3.5\n"
EXPECTED = RecordedLoad(pd.Series([1.5, 2.5, 3.5], index=[0, 60, 120]))


def read(text, **options):
    return RecordedLoad.from_file(io.StringIO(text), **options)


@pytest.mark.parametrize(
    ("text", "options"),
    [
        (EXPORT, {}),
        (WIDE, {"column": "b", "cpu_per_unit": 1}),
        ("\ufeffsep=;\r\nTime;cpu\r\n2026-03-01T08:02Z;3,5\r\n2026-03-01T08:01Z;2,5\r\n2026-03-01T08:00Z;1,5", {}),
        ("Series;Time;Value\na;0;9\nb;0;1.5\nb;60;2.5\na;60;9\nb;120;3.5\n", {"column": "b"}),
        ("Time,Metric,Value\n0,a,1500 mcores\n60,a,2.50 cores\n120,a,3500m\n", {}),
        ("time (min),rate\n0,750 req/s\n1,1.25K req/s\n2,1.75K req/s\n", {"cpu_per_unit": "2m"}),
        ("Time,cpu\n01/03/2026 23:59,1.5\n02/03/2026 00:00,2.5\n02/03/2026 00:01,3.5\n", {"time_unit": "dmy"}),
    ],
)
def test_forms_of_an_export_give_the_same_load(text, options):
    assert read(text, **options) == EXPECTED


@pytest.mark.long
def test_assumptions_are_reported():
    with pytest.warns(InputWarning, match="1 gap without data"):
        assert read(EXPORT.replace("2.5", "undefined")).cpu_milli.tolist() == [1500, 1500, 3500]
    assert read("Time,cpu\n0,37.5%\n60,62.5%\n120,87.5%\n", cpu_per_unit=4) == EXPECTED
    with pytest.warns(InputWarning, match="skipped 1 column: Remarks"):
        assert read("Time,cpu,Remarks\n0,1.5,start\n60,2.5,\n120,3.5,peak\n") == EXPECTED
    assert read("CPU of the shop, March\n" + EXPORT) == EXPECTED


@pytest.mark.parametrize(
    ("text", "options", "message"),
    [
        (WIDE, {}, "2 series: 'a', 'b'. Choose one with column="),
        (WIDE, {"column": "c"}, "unknown series 'c'"),
        (EXPORT.replace("2.5", "2.5 MiB"), {}, "line 3: cpu is '2.5 MiB'; expected a number"),
        (EXPORT.replace("2.5", "-2.5"), {}, "line 3: cpu is '-2.5'; expected 0 or more"),
        (EXPORT.replace("2026-03-01 08:01:00", ""), {}, "line 3: Time is missing"),
        (EXPORT.replace("Time", "When"), {}, "0 time columns"),
        ("Time,cpu\n01/03/2026 23:59,1\n02/03/2026 00:00,2\n", {}, "units={'time': 'dmy'}"),
    ],
)
def test_unclear_table_is_an_error(text, options, message):
    with pytest.raises(InputError, match=message):
        read(text, **options)


def test_scenario_reads_a_table(tmp_path):
    (tmp_path / "grafana.csv").write_text(WIDE)
    (tmp_path / "s.toml").write_text(
        '[cluster]\nnodes = 2\n[[deployment]]\nname = "web"\nrequests = {cpu = "1"}\n'
        'load = {file = "grafana.csv", column = "b", cpu_per_unit = 1}\n'
    )
    assert load_scenario(tmp_path / "s.toml").simulation.parts[0].load == EXPECTED

"""The readers of series keep several series apart, read only the listed columns, and advise calls that work."""

import re
import warnings
from ast import literal_eval
from io import StringIO
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np
import pandas as pd
import pytest

from k8slab.analysis import Energy, Traffic
from k8slab.errors import InputError, InputWarning
from k8slab.experiments.runtime.scenario import parse_scenario
from k8slab.simulation import ListedFailures, RecordedLoad, RecordedUsage, SpotCapacity, SpotPrices

POWER = {"node_type": ["*"], "idle_watts": 100, "max_watts": 200}


@pytest.fixture(autouse=True)
def skipped_columns_are_expected():
    warnings.filterwarnings("ignore", ".*skipped \\d+ column", InputWarning)


def load(file, **options):
    found = RecordedLoad.from_file(file, **{"gaps": "hold", **options})
    is_change = np.diff(found.cpu_milli, prepend=-1) != 0
    return found.times_ns[is_change] / 1e9, found.cpu_milli[is_change] / 1000


def usage(file, **options):
    with TemporaryDirectory() as folder:
        path = Path(folder, "usage.csv")
        path.write_text(file.read())
        return columns_of(RecordedUsage(path, **options).frame, "time_s", "cpu")


def columns_of(frame, *names):
    return tuple(frame[name].to_numpy() for name in names)


# Each reader gives times and values. With it come the field of the values, and the other columns that it needs.
READERS = {
    "capacity": (lambda f, **o: columns_of(SpotCapacity(f, **o).trace.changes, "time_s", "available"), "available", {}),
    "prices": (
        lambda f, **o: columns_of(SpotPrices(f, **o).frame, "time_s", "price_per_hour"),
        "price_per_hour",
        {"instance_type": "box"},
    ),
    "carbon": (
        lambda f, **o: columns_of(Energy(POWER, f, **o).carbon.frame, "time_s", "grams_per_kwh"),
        "carbon_intensity",
        {},
    ),
    "usage": (usage, "cpu", {"pod": "a"}),
    "load": (load, "value", {}),
}
STEP_READERS = ["capacity", "prices", "carbon"]
UNEVEN_S = [0, 700, 1500, 2900, 3500, 5600, 6300, 8800, 9400, 12_000]


def text_of(reader, times, values, *, header=True, **others):
    _, field, needed = READERS[reader]
    return pd.DataFrame({**times, **others, **needed, field: values}).to_csv(index=False, header=header)


def read(reader, text, **options):
    times_s, values = READERS[reader][0](StringIO(text), **options)
    return (times_s - times_s.min()).tolist(), values.tolist()


def advised_calls(message):
    """Return the keyword arguments of each call in an error, without the calls that have placeholders."""
    value = r"\{[^{}]*\}|\[[^][]*\]|'[^']*'"
    argument = rf"\b(columns|units|where|column|repeats|cpu_per_unit)=({value})"
    calls = [match[0] for match in re.finditer(rf"{argument}(?:, {argument})*(?! to read each with)", message)]
    return [
        {name: literal_eval(text) for name, text in re.findall(argument, call)}
        for call in calls
        if "HEADING" not in call
    ]


@pytest.mark.mostly_long
@pytest.mark.parametrize("reader", READERS)
@pytest.mark.parametrize(
    ("heading", "labels", "times_s"),
    [
        ("Region", "nsnsnsnsns", range(0, 6000, 600)),
        ("Gebiet", "nsnsnsnsns", [3600 * (row // 2) + 60 * (row % 2) for row in range(10)]),
        ("Gebiet", "nnsnsssnns", UNEVEN_S),
        ("Gebiet", "nnnnnsssss", UNEVEN_S[::2] + UNEVEN_S[1::2]),
        ("Gebiet", "nsnsnsnsns", np.repeat(range(0, 3000, 600), 2)),
    ],
    ids=["place", "in turns", "uneven", "one after the other", "same times"],
)
def test_column_that_separates_series_is_refused_with_calls_that_work(reader, heading, labels, times_s):
    text = text_of(reader, {"time": times_s}, [30 if label == "n" else 4 for label in labels], **{heading: [*labels]})
    with pytest.raises(InputError, match=f"2 series, which differ in '{heading}'") as error:
        read(reader, text)
    calls = advised_calls(str(error.value))
    results = [set(read(reader, text, **call)[1]) for call in calls]
    assert calls
    if reader != "capacity":
        assert results[:2] == [{30}, {4}]


@pytest.mark.mostly_long
@pytest.mark.parametrize("reader", READERS)
@pytest.mark.parametrize(
    "other",
    [
        {"Region": "north"},
        {"note": ["", "", "outage", "", "", "", "outage", "", "", ""]},
        {"level": ["low", "low", "high", "high", "low", "low", "high", "high", "low", "low"]},
        {"change": ["start", "up", "up", "up", "down", "down", "up", "up", "down", "down"]},
        {"doubled": [10, 14, 20, 24, 16, 12, 22, 26, 18, 8]},
    ],
    ids=lambda other: next(iter(other)),
)
def test_column_that_describes_one_series_is_skipped(reader, other):
    values = [5, 7, 10, 12, 8, 6, 11, 13, 9, 4]
    options = {"column": "value"} if reader == "load" else {}
    assert read(reader, text_of(reader, {"time": UNEVEN_S}, values, **other), **options) == (UNEVEN_S, values)


@pytest.mark.parametrize("reader", STEP_READERS)
def test_places_that_follow_each_other_are_two_series_if_values_hold(reader):
    with pytest.raises(InputError, match="differ in 'region'"):
        read(reader, text_of(reader, {"time": [0, 60]}, [30, 4], region=["north", "south"]))


@pytest.mark.long
def test_series_is_checked_although_another_is_longer():
    rows = [(600 * row, "long", "north", 1) for row in range(20)]
    rows += [(600 * row, "short", ["north", "south"][row % 2], 1 + row % 2) for row in range(6)]
    with pytest.raises(InputError, match="differ in 'Region'"):
        SpotPrices(pd.DataFrame(rows, columns=["time", "instance_type", "Region", "price"]))
    with pytest.raises(InputError, match="differ in 'Region'"):
        RecordedUsage(pd.DataFrame(rows, columns=["time", "pod", "Region", "cpu"]))


def test_column_that_follows_from_the_zone_is_skipped():
    table = {"time": [0, 60, 120, 180], "zone": [*"abab"], "region": [*"nsns"], "available": [8, 1, 7, 2]}
    assert SpotCapacity(table).trace.changes["available"].tolist() == [8, 7, 1, 2]


@pytest.mark.parametrize("reader", STEP_READERS)
def test_later_row_holds_in_a_log_for_a_step_plot(reader):
    times = {"time": [0, 900, 900, 1800, 1800]}
    assert read(reader, text_of(reader, times, [6, 6, 14, 14, 9])) == ([0, 900, 1800], [6, 14, 9])
    with pytest.raises(InputError, match=r"line 4: .* is '?14'?; expected one value for each time") as error:
        read(reader, text_of(reader, times, [6, 7, 14, 14, 9]))
    assert "columns=" not in str(error.value)


@pytest.mark.parametrize("reader", [*STEP_READERS, "load"])
def test_invalid_value_is_not_answered_by_skipping_its_column(reader):
    with pytest.raises(InputError, match="line 3") as error:
        read(reader, text_of(reader, {"time": [0, 60]}, [6, "many"]))
    assert "''" not in str(error.value)


DAYS = {"day": ["2026-03-01", "2026-03-01", "2026-03-03"], "clock": ["09:00:00", "11:00:00", "13:00:00"]}
JOINED = ([0, 7200, 187_200], [8, 6, 3])


@pytest.mark.mostly_long
@pytest.mark.parametrize("separator", ", ;")
@pytest.mark.parametrize("reader", READERS)
def test_file_without_a_header_joins_its_date_and_time(reader, separator):
    _, field, needed = READERS[reader]
    text = text_of(reader, DAYS, [8, 6, 3], header=False).replace(",", separator)
    assert read(reader, text, columns=["date", "time", *needed, field]) == JOINED
    with pytest.raises(InputError, match="holds the dates") as error:
        read(reader, text, columns=["", "time", *needed, field])
    assert [read(reader, text, **call) for call in advised_calls(str(error.value))] == [JOINED]


@pytest.mark.mostly_long
@pytest.mark.parametrize("reader", READERS)
def test_dates_under_an_unknown_heading_are_not_dropped(reader):
    text = text_of(reader, {"Datum": DAYS["day"], "time": DAYS["clock"]}, [8, 6, 3])
    options = {"column": "value"} if reader == "load" else {}
    with pytest.raises(InputError, match="holds the dates") as error:
        read(reader, text, **options)
    assert [read(reader, text, **options, **call) for call in advised_calls(str(error.value))] == [JOINED]
    one_day = text.replace("03-03", "03-01")
    assert read(reader, one_day, **options)[0] == [0, 7200, 14_400]


@pytest.mark.parametrize("reader", ["capacity", "carbon", "load"])
def test_advised_list_of_fields_has_the_date(reader):
    text = text_of(reader, DAYS, [8, 6, 3], header=False)
    with pytest.raises(InputError) as error:
        read(reader, text)
    assert read(reader, text, **advised_calls(str(error.value))[0]) == JOINED


@pytest.mark.parametrize("reader", ["capacity", "load"])
def test_field_date_needs_dates(reader):
    text = text_of(reader, DAYS | {"day": [1, 1, 3]}, [8, 6, 3], header=False)
    with pytest.raises(InputError, match="with the field date, expected a time of day"):
        read(reader, text, columns=["date", "time", READERS[reader][1]])


def test_failure_log_joins_its_date_and_time():
    log = StringIO("2026-03-01,09:00:00,a,60\n2026-03-03,13:00:00,b,30\n")
    events = ListedFailures.from_file(log, columns=["date", "at", "node", "duration"]).events
    assert [event["at"] for event in events] == [0, 187_200]


@pytest.mark.mostly_long
@pytest.mark.parametrize("header", [True, False])
@pytest.mark.parametrize("reader", READERS)
def test_skipped_column_never_becomes_the_values(reader, header):
    text = text_of(reader, {"time": [0, 60]}, [8, 6], header=header)
    with pytest.raises(InputError):
        read(reader, text, columns=["time", *READERS[reader][2], ""])


def test_rows_of_a_log_are_counted_if_its_numbers_are_skipped():
    options = {"repeats": "sum", "cpu_per_unit": 1}
    assert read("load", "0.1,20\n0.2,90\n1.7,40\n", columns=["time", ""], **options)[1] == [2, 1]
    assert read("load", "0.1,20,5\n0.2,90,6\n1.7,40,7\n", columns=["time", ""], **options)[1] == [11, 7]


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    "text", ["1.25,1.75,2.5\n", "1,25;1,75;2,5", "1.25\t1.75\t2.5", "1.25 1.75 2.5", "1.25, 1.75, 2.5,"]
)
def test_load_in_one_row_keeps_all_samples(text):
    assert read("load", text, columns=["value"], step="1m") == ([0, 60, 120], [1.25, 1.75, 2.5])


@pytest.mark.parametrize(
    ("text", "columns"),
    [
        ("1.5,2.5\n", ["value"]),
        ("1,2,3,4\n5,6,7,8\n", ["value"]),
        ("web,1,2,3\n", ["", "value"]),
        ("1,2,3,4\n", {"value": 0}),
        ("web,1,2,3\napi,4,5,6\ndb,7,8,9\n", ["series", "value"]),
    ],
)
def test_other_samples_in_rows_are_refused(text, columns):
    with pytest.raises(InputError, match=r"leaves out .* of numbers"):
        read("load", text, columns=columns, step="1m")


def test_row_that_equals_the_numbers_of_the_columns_is_no_header():
    assert read("load", "2\n0\n4\n", columns=["value"], step="1m") == ([0, 60, 120], [2, 0, 4])
    assert read("capacity", "0,1\n60,5\n", columns=["time", "available"]) == ([0, 60], [1, 5])


def test_listed_columns_of_one_row_can_be_skipped():
    assert read("load", "1,2,3\n", columns=["value", "", ""], step="1m") == ([0], [1])
    assert read("load", "250 m\n", columns=["value"], step="1m") == ([0], [0.25])


@pytest.mark.parametrize(
    ("heading", "options", "grams"),
    [
        ("carbon_gCO2_per_kWh", {}, 500),
        ("Grid emissions (g CO₂e/kWh)", {}, 500),
        ("grid", {"columns": {"carbon_intensity": "grid"}}, 500),
        ("intensity_kgCO2_per_kWh", {}, 500_000),
        ("MOER (lbs/MWh)", {"columns": {"carbon_intensity": "MOER (lbs/MWh)"}}, 226.796185),
        ("intensity", {"units": {"carbon_intensity": "kg/MWh"}}, 500),
    ],
)
def test_carbon_intensity_has_the_unit_of_its_heading(heading, options, grams):
    assert read("carbon", f"time,{heading}\n0,500\n", **options)[1] == [pytest.approx(grams)]


def test_low_intensities_are_refused_with_calls_that_work():
    with pytest.raises(InputError) as error:
        read("carbon", "time,intensity\n0,0.4\n")
    assert [read("carbon", "time,intensity\n0,0.4\n", **call)[1] for call in advised_calls(str(error.value))] == [
        [400],
        [0.4],
    ]


def test_energy_names_the_columns_of_both_tables():
    power = {"Box": ["*"], "Rest (kW)": 0.1, "Full": 300}
    columns = {"node_type": "Box", "idle_watts": "Rest (kW)", "max_watts": "Full"}
    carbon = {"time": [0, 0], "site": ["a", "b"], "grid": [400, 50]}
    with pytest.raises(InputError, match=r"columns={'node_type': 'Box', .*'carbon_intensity': 'HEADING'}"):
        Energy(power, carbon, columns=columns)
    energy = Energy(power, carbon, columns=columns | {"carbon_intensity": "grid"}, where={"site": "b"})
    assert energy.power.frame[["idle_watts", "max_watts"]].to_numpy().tolist() == [[100, 300]]
    assert energy.carbon.frame["grams_per_kwh"].tolist() == [50]
    listed = Energy(StringIO("*,100,300\n"), 400, columns=["node_type", "idle_watts", "max_watts"])
    assert repr(listed.power) == repr(energy.power)


@pytest.mark.parametrize(
    ("heading", "units", "rate"),
    [("volume", None, 40), ("rate (Mbit/s)", None, 5e6), ("kB_per_s", None, 40e3), ("volume", "Mbps", 5e6)],
)
def test_traffic_names_its_columns_and_their_unit(heading, units, rate):
    flows = {"client": ["a", "b"], "server": "db", heading: ["40", "7 kB/s"]}
    columns = {"source": "client", "destination": "server", "bytes_per_second": heading}
    traffic = Traffic(flows, columns=columns, units=units and {"bytes_per_second": units})
    assert traffic.flows.frame["bytes_per_second"].tolist() == pytest.approx([rate, 7000])


@pytest.mark.parametrize("heading", ["rps", "GB/h", "total_mb"])
def test_traffic_in_an_unclear_unit_is_refused(heading):
    flows = {"source": ["a"], "destination": "db", heading: 4}
    with pytest.raises(InputError, match=r"unit of .* is unclear") as error:
        Traffic(flows, columns={"bytes_per_second": heading})
    assert Traffic(flows, **advised_calls(str(error.value))[0]).flows.frame["bytes_per_second"].tolist() == [4e6]


@pytest.mark.long
def test_scenario_names_the_columns_of_reporters_and_prices(tmp_path):
    (tmp_path / "t.csv").write_text("at,box,site,low,high\n0,*,a,1,5\n0,other,b,2,6\n")
    scenario = """
    cluster = {nodes = 1}
    deployment = [{name = "a", requests = {cpu = 1}}]
    spot_prices = {file = "t.csv", columns = ["time", "instance_type", "", "price_per_hour"], where = {site = "b"}}
    [[reporter]]
    kind = "energy"
    power = "t.csv"
    columns = {node_type = "box", idle_watts = "low", max_watts = "high"}
    """
    simulation = parse_scenario(scenario, folder=tmp_path).simulation
    assert simulation.spot_prices.frame["price_per_hour"].tolist() == [2]
    assert simulation.reporters[0].power.frame["max_watts"].tolist() == [5, 6]

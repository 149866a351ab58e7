"""The one reader of times: dates, durations, and the forms that have two readings."""

import contextlib

import numpy as np
import pandas as pd
import pytest
from hypothesis import given
from hypothesis import strategies as st

from k8slab.datasets.tables.column import Cells
from k8slab.datasets.tables.times import DATE_FORMS, TIME_UNITS, read_durations, read_times
from k8slab.errors import InputError

AFTERNOON = pd.Timestamp("2026-03-13 14:05:00", tz="UTC").timestamp()


def cells(*values):
    return Cells(pd.Series(values), "when", lambda row: f"t.csv, line {row + 2}", unit_call="--unit when={}".format)


def seconds(*values, unit=""):
    return read_times([cells(*values)], unit).seconds[0]


@pytest.mark.parametrize(
    "text",
    [
        "2026-03-13 14:05:00",
        "2026-03-13T15:05+01:00",
        "2026-03-13 14:05:00 UTC",
        "2026-03-13 14:05:00 +0000 UTC",
        "2026/03/13 14:05",
        "2026-03-13 07:05:00 PDT",
        "2026-03-13 2:05 PM",
        "3/13/2026 14:05",
        "3/13/26 2:05:00 PM",
        "03/13/2026, 02:05:00 p.m.",
        "13/03/2026 14:05",
        "13.03.2026 14:05:00,0",
        "13-Mar-2026 14:05",
        "13.3.26 14:05",
        "Mar 13, 2026 2:05 PM",
        "Fri, 13 Mar 2026 14:05:00 GMT",
        "13 March 2026 22:05 UTC+8",
        "20260313T140500Z",
        "20260313140500",
        "202603131405",
        "46094.586806",
    ],
)
def test_date_spellings_give_the_same_time(text):
    np.testing.assert_array_equal(seconds(text, None, "None"), [AFTERNOON, np.nan, np.nan])


def test_twelve_hour_clock_starts_at_twelve():
    assert np.diff(seconds("3/13/2026 12:00 AM", "3/13/2026 12:30 PM")).tolist() == [45_000]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("90", 90),
        ("1m30s", 90),
        ("1.5 min", 90),
        ("00:01:30", 90),
        ("1-00:01:30", 86_490),
        ("0 days 00:01:30", 90),
        ("1 day, 0:01:30.5", 86_490.5),
        ("2 days", 172_800),
        ("PT1M30S", 90),
        ("01:30.5", 90.5),
        ("1,5", 1.5),
        ("-1 days +23:59:00", -60),
        (pd.Timedelta(seconds=90), 90),
    ],
)
def test_duration_spellings(text, expected):
    assert read_durations(cells(text)).tolist() == [expected]


@pytest.mark.parametrize(("unit", "number_s"), [("s", 7), ("min", 420)])
def test_column_mixes_clocks_and_other_durations(unit, number_s):
    column = cells("23:59:58", "365-01:02:03", "1000-00:00:00", "7", "1h", "Unknown", "2-00:00:30")
    expected = [86_398, 365 * 86_400 + 3723, 86_400_000, number_s, 3600, float("nan"), 172_830]
    assert read_durations(column, unit).tolist() == pytest.approx(expected, rel=1e-12, nan_ok=True)


@pytest.mark.parametrize(
    ("values", "steps"),
    [
        (("01/02/2026", "02/02/2026"), {"mdy": 31 * 86_400, "dmy": 86_400}),
        (("26-03-01", "26-03-02"), {"dmy": 365 * 86_400, "ymd": 86_400}),
        (("46082", "46083.5"), {"serial": 129_600, "s": 1.5}),
        (("01:30", "02:30"), {"s": 60, "min": 3600}),
    ],
)
def test_ambiguous_column_names_the_units_that_settle_it(values, steps):
    with pytest.raises(InputError, match=r"t.csv, line 2.* is ambiguous") as caught:
        seconds(*values)
    for unit, step in steps.items():
        assert f"--unit when={unit}" in str(caught.value)
        assert np.diff(seconds(*values, unit=unit)).tolist() == [step]


def test_one_column_settles_the_order_of_another():
    start, end = read_times([cells("01/02/2026", "02/02/2026"), cells("01/02/2026", "13/02/2026")]).seconds
    assert (end - start).tolist() == [0, 11 * 86_400]


def test_numbers_that_are_read_as_dates_are_reported():
    times = read_times([cells(20260301, 20260401)])
    assert np.diff(times.seconds[0]).tolist() == [31 * 86_400]
    assert "--unit when=s" in times.notices[0].message
    assert seconds(20260301, 20260399).tolist() == [20260301, 20260399]


@pytest.mark.parametrize(
    "values",
    [("2026-03-13", "2024"), ("3/13/2026", "13/3/2026"), ("2026-03-13", "2026-02-30"), ("3/13/26", "3/13/26 8:00 CST")],
)
def test_cell_that_does_not_match_its_column_is_rejected(values):
    with pytest.raises(InputError, match="line 3: when is"):
        seconds(*values)


PIECES = [*"0123456789-/.:, +TZPe²٣", "2026", "03", "13", "46082", "Mar", " PM", " UTC", " days ", "h", "1e308", "nan"]
TEXTS = st.lists(st.sampled_from(PIECES), max_size=12).map("".join)


@pytest.mark.long
@given(st.lists(TEXTS | st.none(), min_size=1, max_size=3), st.sampled_from(["", *TIME_UNITS, *DATE_FORMS]))
def test_any_text_gives_times_or_an_input_error(values, unit):
    with contextlib.suppress(InputError):
        assert seconds(*values, unit=unit).shape == (len(values),)

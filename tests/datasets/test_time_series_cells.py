"""The columns, units and limits of a table of time series."""

import pytest

from k8slab.datasets.time_series import SeriesTable, read_each_series, read_series
from k8slab.errors import InputError


@pytest.mark.parametrize(
    ("text", "columns"),
    [
        (b"Time,Series,Value\n0,1,0\n0,2,5\n", ["1", "2"]),
        (b"Time,Series,Other\n0,1,0\n", ["Series", "Other"]),
        (b"Time,Other,Value\n0,1,0\n", ["Other", "Value"]),
        (b"Time,Series,Value,Other\n0,1,0,3\n", ["Series", "Value", "Other"]),
    ],
)
def test_only_series_and_value_make_a_long_table(text, columns):
    assert list(read_each_series(SeriesTable(text, "f", "s"))) == columns


@pytest.mark.long
def test_repeated_sample_must_have_the_same_value():
    assert read_series(b"Time,a\n0,1\n0,1\n5,0\n", "f", time_unit="s", repeats="merge").to_dict() == {0: 1, 5: 0}
    with pytest.raises(InputError, match="different values at the same time"):
        read_series(b"Time,a\n0,1\n0,2\n5,0\n", "f", time_unit="s")


@pytest.mark.parametrize(("unit", "seconds"), [(None, 120), ("s", 2)])
def test_given_time_unit_overrides_the_heading(unit, seconds):
    assert read_series(b"Time (min),a\n0,1\n2,1\n", "f", time_unit=unit).index.tolist() == [0, seconds]


@pytest.mark.parametrize(
    ("text", "unit", "message"),
    [
        (b"Time,a\n", "s", "1 time column and 0 rows"),
        (b"Time,Date,a\n0,0,1\n", "s", "2 time columns"),
        (b"Time,a\n0,1\n", "moons", "unknown time unit"),
    ],
)
def test_table_needs_one_time_column_and_a_row(text, unit, message):
    with pytest.raises(InputError, match=message):
        read_series(text, "f", time_unit=unit)

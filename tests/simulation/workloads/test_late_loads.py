"""A load is never made up for a long time before its first sample."""

import io
import re

import numpy as np
import pandas as pd
import pytest

from k8slab.errors import InputError, InputWarning
from k8slab.simulation import RecordedLoad


def late(missing, samples=48, step="1h"):
    """Return 2, 3, 2, 3 and so on, without the first samples."""
    values = np.where(np.arange(samples) < missing, np.nan, 2 + np.arange(samples) % 2)
    return pd.Series(values, pd.date_range("2026-03-01", periods=samples, freq=step))


def test_long_gap_at_the_start_is_refused_with_the_date_of_the_first_sample():
    with pytest.raises(InputError, match="1d after the start, at 2026-03-02T00:00:00") as error:
        RecordedLoad(late(24))
    load = RecordedLoad(late(24), start=re.search("start='(.*?)'", str(error.value))[1])
    assert load.cpu_milli.tolist() == [2000, 3000] * 12


@pytest.mark.parametrize(("gaps", "first"), [("hold", 2000), ("zero", 0)])
def test_chosen_rule_fills_the_start(gaps, first):
    assert RecordedLoad(late(24), gaps=gaps).cpu_milli[[0, 23, 25]].tolist() == [first, first, 3000]


@pytest.mark.parametrize(
    "series", [late(4), late(40, 1440, "1min"), late(1, 10, "7D")], ids=["hours", "minutes", "week"]
)
def test_few_missing_samples_at_the_start_are_held(series):
    with pytest.warns(InputWarning, match="1 gap"):
        assert RecordedLoad(series).cpu_milli[0] == 1000 * series.dropna().iloc[0]


def test_empty_cells_of_an_export_without_dates_are_refused_too():
    text = "time,cpu\n" + "".join(f"{60 * row},{'' if row < 10 else 2}\n" for row in range(20))
    with pytest.raises(InputError, match="10m after the start"):
        RecordedLoad.from_file(io.StringIO(text))


@pytest.mark.parametrize("form", [lambda frame: frame, lambda frame: io.StringIO(frame.rename_axis("time").to_csv())])
def test_workloads_are_refused_only_if_all_begin_late(form):
    with pytest.warns(InputWarning, match="have gaps without data: new"):
        assert set(RecordedLoad.by_workload(form(pd.DataFrame({"old": late(0), "new": late(24)})))) == {"old", "new"}
    both = pd.DataFrame({"new": late(30), "old": late(24)})
    with pytest.raises(InputError, match="start='2026-03-02T00:00:00'"):
        RecordedLoad.by_workload(form(both))
    with pytest.warns(InputWarning, match="gaps without data"):
        loads = RecordedLoad.by_workload(form(both), start="2026-03-02T00:00:00")
    assert loads["old"].cpu_milli.tolist() == [2000, 3000] * 12

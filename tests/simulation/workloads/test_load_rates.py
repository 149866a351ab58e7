"""A recorded load keeps the requests per second that it was read from."""

import copy
import io
import pickle

import pandas as pd
import pytest

from k8slab._user_code.fingerprint import Fingerprinter
from k8slab.errors import InputError, InputWarning
from k8slab.simulation import RecordedLoad


def read(text, **options):
    return RecordedLoad.from_file(io.StringIO(text), **options)


def rates(load):
    times_ns, values = load._requests_per_s()
    return dict(zip((times_ns / 1e9).tolist(), values.tolist(), strict=True))


def test_rates_are_not_rounded_to_mcpu_and_survive_a_pickle():
    load = read("time,rps\n0,0.3\n60,35.1\n", cpu_per_unit="1m")
    assert load.cpu_milli.tolist() == [0, 35]
    assert rates(load) == rates(pickle.loads(pickle.dumps(load))) == {0: 0.3, 60: 35.1}


@pytest.mark.parametrize(("gaps", "filled"), [("hold", 20), ("zero", 0), ("interpolate", 30)])
def test_gaps_of_the_rates_are_filled_like_those_of_the_cpu(gaps, filled):
    load = RecordedLoad(pd.Series([10, 20, 40, 50], index=[0, 60, 180, 240]), cpu_per_unit="5m", gaps=gaps)
    assert rates(load) == {0: 10, 60: 20, 120: filled, 180: 40, 240: 50}


def test_rates_follow_the_start_date():
    series = pd.Series([10, 20, 30], index=pd.date_range("2026-01-05", periods=3, freq="1min"))
    assert rates(RecordedLoad(series, cpu_per_unit="5m", start="2026-01-05 00:01:30")) == {0: 20, 30: 30}
    assert rates(RecordedLoad(series, cpu_per_unit="5m", start="2026-01-04 23:59")) == {0: 10, 120: 20, 180: 30}


@pytest.mark.parametrize(("heading", "cell"), [("req/s", 2), ("rpm", 120), ("requests_per_hour", 7200)])
def test_period_in_the_heading_is_converted_to_seconds(heading, cell):
    assert rates(read(f"time,{heading}\n0,{cell}\n", cpu_per_unit="5m")) == {0: 2}


def test_sums_of_a_log_are_divided_by_their_step():
    log = "time,service\n" + "".join(f"{second},web\n" for second in (0, 1, 7, 12))
    options = {"repeats": "sum", "step": "10s", "cpu_per_unit": "5m"}
    assert rates(read(log, columns={"value": ""}, **options)) == {0: 0.3, 10: 0.1}
    loads = RecordedLoad.by_workload(io.StringIO(log), columns={"series": "service", "value": ""}, **options)
    assert rates(loads["web"]) == {0: 0.3, 10: 0.1}


def test_counter_of_requests_becomes_its_rate():
    counter = pd.Series([0, 120, 300], index=[0, 60, 120], name="http_requests_total{}")
    with pytest.warns(InputWarning, match="is a counter"):
        assert rates(RecordedLoad(counter, cpu_per_unit="5m")) == {0: 2, 60: 3, 120: 3}


@pytest.mark.parametrize(("heading", "options"), [("cpu", {}), ("web (m)", {}), ("web", {"units": {"value": "m"}})])
def test_amounts_of_cpu_are_no_rates(heading, options):
    with pytest.raises(InputError, match="holds only CPU"):
        rates(read(f"time,{heading}\n0,2\n", **options))


def test_load_of_an_earlier_release_has_the_same_hashes_and_no_rates():
    load = read("time,rps\n0,10\n60,20\n", cpu_per_unit="5m")
    earlier = copy.copy(load)
    del earlier._rates
    assert repr(earlier) == repr(load)
    assert Fingerprinter().digest(earlier) == Fingerprinter().digest(load)
    with pytest.raises(InputError, match="read its source again"):
        rates(earlier)

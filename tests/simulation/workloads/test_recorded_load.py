"""Measurements as a Deployment's load."""

import gzip
import json
import pickle

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputError, InputWarning
from k8slab.simulation import Deployment, HorizontalAutoscaler, Load, Metric, RecordedLoad
from tests.support.simulation.scenarios import load_scenario

MINUTE_NS = 60 * 10**9
START_S = 1_767_571_200
TIMES = pd.date_range("2026-01-05", periods=3, freq="1min")


def by_minute(values, minutes=None):
    return pd.Series(values, index=pd.to_timedelta(range(len(values)) if minutes is None else minutes, unit="min"))


def response(*series):
    result = [
        {
            "metric": {"pod": f"web-{number}"},
            "values": [[START_S + 60 * minute, str(value)] for minute, value in samples],
        }
        for number, samples in enumerate(series)
    ]
    return {"status": "success", "data": {"resultType": "matrix", "result": result}}


@pytest.mark.parametrize(
    "index",
    [
        TIMES,
        TIMES.as_unit("s"),
        TIMES.tz_localize("Asia/Tokyo"),
        TIMES.to_period(),
        TIMES - TIMES[0],
        TIMES.astype(str),
        [0, 60, 120],
        range(0, 180, 60),
        START_S + np.array([0.5, 60.5, 120.5]),
    ],
    ids=range(9),
)
def test_first_sample_is_at_time_zero_for_every_kind_of_index(index):
    load = RecordedLoad(pd.Series([1, 2.5, 0], index=index))
    times_ns = np.array([0, MINUTE_NS - 1, MINUTE_NS, 2 * MINUTE_NS, 99 * MINUTE_NS])
    assert load.at(times_ns).tolist() == [1000, 1000, 2500, 0, 0]
    assert load.duration_ns == 3 * MINUTE_NS


def test_order_repeats_and_dtype_do_not_matter():
    load = RecordedLoad(by_minute([1, 2, 3]))
    assert RecordedLoad(by_minute(["3", "1", "2", "2"], [2, 0, 1, 1])) == load
    assert RecordedLoad(by_minute([10, 20, 30]).astype("Int64"), cpu_per_unit="100m") == load
    assert pickle.loads(pickle.dumps(load)) == load
    assert repr(load) != repr(RecordedLoad(by_minute([2, 1, 3])))


@pytest.mark.parametrize(
    ("gaps", "cores"),
    [("hold", [2, 2, 2, 4, 4, 4, 1, 1]), ("interpolate", [2, 2, 3, 4, 3, 2, 1, 1]), ("zero", [0, 2, 0, 4, 0, 0, 1, 0])],
)
def test_nan_infinite_and_missing_samples_are_filled(gaps, cores):
    series = by_minute([np.nan, 2, np.inf, 4, 1, np.nan], [0, 1, 2, 3, 6, 7])
    assert (RecordedLoad(series, gaps=gaps).at(np.arange(8) * MINUTE_NS) / 1000).tolist() == cores


def test_gaps_are_reported_unless_a_rule_is_chosen():
    series, problem = by_minute([1, pd.NA, 3, 4], [0, 1, 2, 5]), "2 gaps without data, 3m in total, starting 1m after"
    with pytest.warns(InputWarning, match=problem):
        assert RecordedLoad(series) == RecordedLoad(series, gaps="hold")
    with pytest.raises(InputError, match=problem):
        RecordedLoad(series, gaps="error")


def test_jitter_is_not_a_gap():
    assert len(RecordedLoad(by_minute([1, 2, 3, 4], [0, 1.1, 1.9, 3]), gaps="error").times_ns) == 4


@pytest.mark.parametrize(
    ("series", "options", "message"),
    [
        ([1, 2], {}, "got a list; expected a Load, a RecordedLoad or a pandas Series"),
        (by_minute([]), {}, "no samples"),
        (by_minute([np.nan, np.inf]), {}, "only NaN or infinite values"),
        (by_minute([1, -2]), {}, "00:01:00 is -2; expected 0 or more"),
        (by_minute(["a"]), {}, "must hold numbers"),
        (by_minute([1, 2], [0, 0]), {}, "different values at 0 days"),
        (by_minute([1e30]), {}, "the peak is 1e\\+30 cores"),
        (pd.Series([1, 2]), {}, "indexed by row number"),
        (pd.Series([1, 2], index=[1.7e12, 1.8e12]), {}, "Use pd.to_datetime with a unit"),
        (pd.Series([1, 2], index=["01/02/2026", "02/02/2026"]), {}, "the index starts with '01/02/2026'"),
        (pd.Series([1, 2], index=[TIMES[0], pd.NaT]), {}, "missing times"),
        (by_minute([1]), {"cpu_per_unit": 0}, "cpu_per_unit=0"),
        (by_minute([1]), {"gaps": "zeros"}, "did you mean 'zero'"),
    ],
)
def test_invalid_series_is_rejected(series, options, message):
    with pytest.raises(InputError, match=message):
        RecordedLoad(series, **options)


WHOLE = response([(0, 1), (1, "NaN"), (3, 4)])


@pytest.mark.parametrize(
    "content",
    [
        json.dumps(WHOLE).encode(),
        json.dumps(WHOLE, indent=2).encode("utf-16"),
        gzip.compress(json.dumps(WHOLE).encode()),
        json.dumps(WHOLE["data"]).encode(),
        json.dumps(WHOLE["data"]["result"]).encode(),
        "\n".join(
            map(json.dumps, [response([(0, 1), (1, "NaN")]), response(), response([(1, "NaN"), (3, 4)])])
        ).encode(),
    ],
    ids=["answer", "utf-16", "gzip", "data", "promtool", "parts"],
)
def test_saved_range_query_is_read(tmp_path, content):
    (tmp_path / "load.json").write_bytes(content)
    load = RecordedLoad.from_json(tmp_path / "load.json", gaps="interpolate")
    assert load.cpu_milli.tolist() == [1000, 2000, 3000, 4000]


@pytest.mark.parametrize(
    ("document", "message"),
    [
        (response(), "the result is empty"),
        (response([(0, 1)], [(0, 2)]), '2 series, such as {"pod": "web-0"}.* sum'),
        (response([(0, "many")]), "invalid sample .*many"),
        ({"status": "error", "error": "exceeded maximum resolution"}, "the query failed: exceeded maximum"),
        ({"data": {"resultType": "vector", "result": []}}, "an instant query"),
        ([{"metric": {}, "histograms": [[1, {}]]}], "has histograms"),
        ([{"metric": {}, "value": [1, "1"]}], 'no list of "values"'),
        ({"kind": "Pod"}, "not the result of a range query"),
    ],
)
def test_unusable_result_is_rejected_with_the_file_name(tmp_path, document, message):
    (tmp_path / "load.json").write_text(json.dumps(document))
    with pytest.raises(InputError, match=f"load.json: .*{message}"):
        RecordedLoad.from_json(tmp_path / "load.json")


def test_warning_about_the_query_is_passed_on_and_one_of_the_storage_is_an_error():
    with pytest.warns(InputWarning, match="Prometheus warns: PromQL warning: sort has no effect"):
        RecordedLoad.from_json({**response([(0, 1)]), "warnings": ["PromQL warning: sort has no effect"]})
    with pytest.raises(InputError, match="incomplete, because the server warns: remote_read: connection refused"):
        RecordedLoad.from_json({**response([(0, 1)]), "warnings": ["remote_read: connection refused"]})


def simulate(load, until="90m"):
    cluster = k8slab.Cluster.from_frame(pd.DataFrame({"name": ["n"], "cpu": ["64"], "memory": ["64Gi"]}))
    web = Deployment("web", {"cpu": "1"}, replicas=2, load=load)
    other = Deployment("other", {"cpu": "1"}, load=Load(1))
    scaler = HorizontalAutoscaler("web", 1, 20, metrics=[Metric(utilization=50)])
    return k8slab.Simulation(cluster, [other, web], autoscalers=[scaler]).run(until, progress=False)


@pytest.mark.long
def test_autoscaler_follows_a_series():
    run = simulate(by_minute([1, 4, 2], [0, 30, 60]))
    changes = run.frames["scaling"].query("replicas != desired")
    first_ns = changes.groupby("desired")["time_ns"].min()
    assert changes["desired"].max() == 8
    assert 30 * MINUTE_NS <= first_ns[8] <= 32 * MINUTE_NS
    # Scaling down waits for the stabilization window of 5 minutes.
    assert changes["desired"].iloc[-1] == 4
    assert 64 * MINUTE_NS <= changes["time_ns"].iloc[-1] <= 66 * MINUTE_NS


@pytest.mark.long
def test_run_beyond_the_recording_warns():
    with pytest.warns(InputWarning, match="Deployment 'web' covers 2m of a run of 10m"):
        simulate(by_minute([1, 2]), "10m")


def test_scenario_reads_the_load_next_to_it(tmp_path):
    (tmp_path / "load.json").write_text(json.dumps(WHOLE))
    text = "[cluster]\nnodes = 2\n"
    text += '[[deployment]]\nname = "web"\nrequests = { cpu = "1" }\nload = { file = "load.json", %s }'
    (tmp_path / "s.toml").write_text(text % 'cpu_per_unit = "5m", gaps = "zero"')
    (web,) = load_scenario(tmp_path / "s.toml").simulation.parts
    assert web.load.cpu_milli.tolist() == [5, 0, 0, 20]
    (tmp_path / "s.toml").write_text(text % "swing = 1")
    with pytest.raises(InputError, match="swing"):
        load_scenario(tmp_path / "s.toml")

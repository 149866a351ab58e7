"""The names, times and units in logs of usage."""

import io

import pandas as pd
import pytest

import k8slab
from k8slab.datasets import load_trace
from k8slab.datasets.tables.column_mapping import ColumnMapping
from k8slab.datasets.tables.measures import read_carbon_intensity
from k8slab.datasets.tables.usage_samples import read_usage_table
from k8slab.errors import InputError
from k8slab.simulation import RecordedLoad, RecordedUsage

NODE = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "16Gi"})
API = k8slab.Deployment("api", {"cpu": 2, "memory": "1Gi"})


def read(table, columns=None, units=None):
    source = io.StringIO(table) if isinstance(table, str) else pd.DataFrame(table)
    return read_usage_table(source, ColumnMapping.of(columns, units))


def said(samples):
    return " ".join(notice.message for notice in samples.notices)


def log(**columns):
    return {"pod": "a", "cpu": [1, 2], **columns}


def test_times_of_day_count_from_the_first_sample_with_one_notice():
    table = log(time=["16:00:00", "16:01:00"])
    samples = read(table)
    (notice,) = samples.notices
    assert samples.seconds.tolist() == [0, 60]
    assert "units={'time': 's'}" in notice.message
    earlier = read(table, units={"time": "s"})
    assert (earlier.seconds.tolist(), earlier.notices) == ([57_600, 57_660], [])


@pytest.mark.parametrize(
    ("times", "units"), [(["23:59:30", "00:00:30"], None), (["23:59", "00:00"], {"time": "clock"})], ids=str
)
def test_times_of_day_can_pass_midnight(times, units):
    samples = read(log(time=times), units=units)
    assert (samples.seconds.tolist(), len(samples.notices)) == ([0, 60], 1)


@pytest.mark.parametrize(
    ("times", "seconds"),
    [
        (["00:00:00", "00:01:00"], [0, 60]),
        (["23:00:00", "25:00:00"], [82_800, 90_000]),
        (["11h", "12h"], [39_600, 43_200]),
    ],
    ids=str,
)
def test_durations_keep_their_start(times, seconds):
    samples = read(log(time=times))
    assert (samples.seconds.tolist(), samples.notices) == (seconds, [])


def test_carbon_intensities_at_times_of_day_count_from_the_first():
    table = read_carbon_intensity({"time": ["06:00:00", "07:00:00"], "carbon_intensity": [300, 200]})
    assert table.frame["time_s"].tolist() == [0, 3600]


def test_times_around_noon_are_no_serial_dates():
    noon, evening = (
        RecordedLoad.from_file(io.StringIO(f"time,cpu\n{hour}:30:00,200m\n{hour}:31:00,250m\n")) for hour in (11, 16)
    )
    assert noon == evening
    jobs = pd.DataFrame({"submit": ["11:30:00", "11:31:00"], "duration": 5, "cpu": 1})
    assert load_trace(jobs).jobs["submit_s"].tolist() == [0, 60]
    with pytest.raises(InputError, match="serial"):
        read(log(time=[41_400, 41_460]))


def test_elapsed_is_the_time_of_the_run_with_one_notice():
    table = log(elapsed_s=[30, 60])
    samples = read(table)
    (notice,) = samples.notices
    assert (samples.clock, samples.seconds.tolist()) == ("run", [30, 60])
    assert "columns={'age': 'elapsed_s'}" in notice.message
    for columns, units, clock in (
        ({"age": "elapsed_s"}, None, "age"),
        (None, {"age": "s"}, "age"),
        ({"time": "elapsed_s"}, None, "run"),
    ):
        chosen = read(table, columns, units)
        assert (chosen.clock, chosen.seconds.tolist(), chosen.notices) == (clock, [30, 60], [])


@pytest.mark.parametrize("table", [{"job": "a", "cpu": [1, 2]}, {"pod": ["a", "b"], "cpu": [1, 2]}], ids=str)
def test_elapsed_is_an_age_by_job_and_for_single_samples(table):
    samples = read({**table, "elapsed": [30, 60]})
    assert (samples.clock, samples.seconds.tolist(), samples.notices) == ("age", [30, 60], [])


def test_time_wins_over_elapsed_but_not_over_age():
    assert read(log(elapsed_s=[0, 5], time=[10, 20])).seconds.tolist() == [10, 20]
    assert read(log(age=[0, 5], time=[10, 20])).seconds.tolist() == [0, 5]


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    "columns",
    [
        {"t": [0, 5]},
        {"t_ms": [0, 5000]},
        {"captured_at": ["2026-03-17T09:41:00Z", "2026-03-17T09:41:05Z"]},
        {"timestamp": [1_773_740_460_000, 1_773_740_465_000]},
        {"timestamp_ns": [1_773_740_460 * 10**9, 1_773_740_465 * 10**9]},
        {"Date": ["17/03/2026", "18/03/2026"], "Time": ["23:59:58", "00:00:03"]},
        {"Time": [f"2026-03-17 09:41:0{at}.5 +0000 UTC m=+{at}.1" for at in (0, 5)], "TimeStamp": [60, 65]},
        {"date": "Monday", "time": ["00:00:00", "00:00:05"]},
        {"Date": "2026-03-17", "Timestamp": [1_773_740_460, 1_773_740_465]},
    ],
    ids=str,
)
def test_samples_are_five_seconds_apart(columns):
    seconds = read(log(**columns)).seconds
    assert seconds[1] - seconds[0] == pytest.approx(5)


def test_headings_of_logs_do_not_displace_the_usual_ones():
    others = {"t": [7, 9], "service": "s", "host": "h", "cpu_percent": 50, "cpu_seconds_total": 9}
    samples = read(log(time=[0, 60], **others))
    assert (samples.names, samples.seconds.tolist(), samples.amounts["cpu"].tolist()) == (["a"], [0, 60], [1, 2])
    assert read({"pod": ["a", "b"], "cpu": 1, "captured_at": "?"}).clock == "age"


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("heading", "cell", "units"),
    [
        ("cpu(n)", 125_000_000, None),
        ("CPU_in_nanocores", 125_000_000, None),
        ("cpu_mcores", 125, None),
        ("CPUPerc", "12.50%", {"cpu": "percent"}),
        ("CPU %", 12.5, {"cpu": "percent"}),
        ("cpu", "12.5 %", {"cpu": "percent"}),
        ("cpu", "3.125%", {"cpu": "0.04"}),
    ],
)
def test_units_of_cpu(heading, cell, units):
    samples = read({"pod": ["a"], heading: cell, "Memory_in_Kibibytes": 2048}, units=units)
    assert [samples.amounts[name].item() for name in ("cpu", "memory")] == pytest.approx([0.125, 2**21])


def test_output_of_docker_stats():
    samples = read(
        "Timestamp, Container, CPU %, Mem Usage / Limit, Mem %\n"
        "0, web, 150.00%, 100MiB / 2GiB, 4.88%\n"
        "0, db, --, -- / --, --\n"
    )
    assert (samples.names, samples.fractions) == (["web", "db"], ())
    assert samples.amounts["cpu"].tolist() == pytest.approx([1.5, float("nan")], nan_ok=True)
    assert samples.amounts["memory"][0] == 100 * 2**20
    assert "100 % in 'CPU %' was read as one core" in said(samples)


def test_percentages_of_a_machine_are_shares_of_its_size():
    usage = {"cpu_pct": [25], "mem_pct": [50]}
    machine = read({"vm_id": "a", **usage}, {"cpu_fraction": "cpu_pct", "memory_fraction": "mem_pct"})
    assert (machine.fractions, machine.amounts) == (("cpu", "memory"), {"cpu": [0.25], "memory": [0.5]})
    for name in "vm_id", "container", "pod":
        sized = read({name: "a", "vcpus": 4, "memory_mb": 1000, **usage})
        assert (sized.fractions, sized.amounts) == ((), {"cpu": [1], "memory": [5e8]})


def test_cpu_of_a_log_needs_a_unit_if_it_can_be_a_percentage():
    small = {"service": ["a"], "cpu": 0.5}
    with pytest.raises(InputError, match=r"units={'cpu': 'cores'}.* for 0.5 cores.*'percent'}.* for 0.5 %"):
        read(small)
    for stated in read(small, None, {"cpu": "cores"}), read(small | {"cpu": "500m"}), read({"pod": ["a"], "cpu": 0.5}):
        assert stated.amounts["cpu"].tolist() == [0.5]
    for heading in "cpu", "cpu_util":
        table = {"machine_id": ["a"], heading: 12.5}
        with pytest.raises(InputError, match=r"units={'cpu': 'percent'}"):
            read(table)
        assert read(table, {"cpu": heading}, {"cpu": "percent"}).amounts["cpu"].tolist() == [0.125]


def test_counter_becomes_rates_across_a_restart():
    table = {"pod": "a", "time": [30, 0, 10, 20], "cpu_seconds_total": [3, 100, 105, 125], "memory": "1Gi"}
    with pytest.raises(InputError, match="counter"):
        read(table)
    options = {"cpu": "cpu_seconds_total"}, {"cpu": "seconds"}
    assert read(table, *options).amounts["cpu"].tolist() == [0.3, 0.5, 2, 0.3]
    assert list(read(table, {"cpu": ""}).amounts) == ["memory"]
    with pytest.raises(InputError, match="two samples"):
        read({**table, "pod": list("abcd")}, *options)


@pytest.mark.long
@pytest.mark.parametrize("names", [{}, {"container": "api"}, {"service": "api"}], ids=str)
def test_log_applies_to_the_workload_of_its_name_or_to_the_only_one(names):
    table = pd.DataFrame({"time": [0, 30], "cpu": ["200m", "1400m"], **names})
    usage = RecordedUsage(table)
    assert k8slab.Simulation(NODE, API, usage=usage).run("1m").metrics["cpu_used_mean"][0] == pytest.approx(20)
    assert RecordedUsage(usage.frame.rename(columns={"cpu": "cpu (cores)"})) == usage


@pytest.mark.parametrize("others", [[], [k8slab.Deployment("db", {"cpu": 1})]])
def test_series_without_a_name_is_refused_for_several_pods(others):
    parts = [k8slab.Deployment("api", {"cpu": 1}, replicas=2 - len(others)), *others]
    with pytest.raises(InputError, match="only to a run with one pod"):
        k8slab.Simulation(NODE, parts, usage=pd.DataFrame({"time": [0, 30], "cpu": "1m"})).run("1m")


def test_run_that_ends_before_the_first_sample_warns():
    table = pd.DataFrame({"workload": "api", "time": [7200, 7260], "cpu": "1m"})
    with pytest.warns(UserWarning, match="its samples start after 2h"):
        k8slab.Simulation(NODE, API, usage=table).run("1m")


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize(
    ("heading", "names"), [("pod", ["shop-6c7d9f8b54-k2xwq", "shop-6c7d9f8b54-r8ntz"]), ("container", ["shop"])]
)
def test_replicas_share_the_cpu_of_a_log_with_elapsed_times(heading, names):
    """At a target of 50 % of 200m, a total of 900m needs 9 replicas."""
    rows = [
        (second, name, (180 if second < 300 else 900) / len(names)) for second in range(0, 900, 30) for name in names
    ]
    table = pd.DataFrame(rows, columns=["elapsed_s", heading, "cpu_millicores"])
    shop = k8slab.Deployment("shop", {"cpu": "200m"}, replicas=2)
    scaler = k8slab.HorizontalAutoscaler("shop", 2, 40, target=50)
    run = k8slab.Simulation(NODE, shop, usage=table, autoscalers=[scaler], start_ready=True).run("15m")
    assert run.frames.autoscaling["replicas"].max() == 9


def test_epoch_is_the_time_only_without_another():
    assert read(log(epoch=[1, 2], elapsed_s=[0, 90])).seconds.tolist() == [0, 90]
    assert read(log(epoch=[1_773_740_460, 1_773_740_465])).clock == "date"


@pytest.mark.parametrize("amount", ["0.6", ""])
def test_cells_with_the_headings_of_logs_do_not_replace_the_usual_header(amount):
    samples = read(f"pod,cpu,a,b\nweb,0.5,x,y\nserver,{amount},app,vm\nserver,0.7,app,vm\n")
    assert list(samples.names) == ["web", "server"]


def test_row_of_data_is_no_header_of_a_log():
    rows = "web,0,ui,0.5\napp,0,server,0.6\nweb,60,ui,0.7\n"
    listed = read(f"who,when,role,load\n{rows}", columns=["pod", "time", "container", "cpu"])
    assert sorted(listed.seconds.tolist()) == [0, 0, 60]
    # Without usual headings, those of a log still find the header below a title.
    titled = read("Usage by service,,\nservice,t,cpu_millicores\nweb,0,500\nweb,60,700\n")
    assert (list(titled.names), titled.seconds.tolist()) == (["web"], [0, 60])


def test_stated_unit_keeps_the_times_apart_from_a_column_of_days():
    table = log(date=["2024-01-01", "2024-01-02"], time=["10:00:00", "10:01:00"])
    assert read(table, units={"time": "s"}).seconds.tolist() == [36_000, 36_060]
    first, second = read(table).seconds
    assert second - first == 86_460


@pytest.mark.parametrize(("key", "clock", "seconds"), [("job", "age", [30, 90]), ("pod", "run", [100, 160])])
def test_elapsed_time_beside_another_time_is_the_age_only_of_a_job(key, clock, seconds):
    samples = read({key: "a", "time": [100, 160], "elapsed": [30, 90], "cpu": [1, 2]})
    assert (samples.clock, samples.seconds.tolist()) == (clock, seconds)


@pytest.mark.parametrize("columns", [{"pod": "who", "cpu": "load"}, ["pod", "cpu", "", ""]])
def test_cells_with_the_headings_of_logs_do_not_replace_a_mapped_header(columns):
    samples = read("who,load,a,b\nweb,0.5,x,y\nserver,,app,vm\nserver,0.7,app,vm\n", columns=columns)
    assert list(samples.names) == ["web", "server"]


@pytest.mark.parametrize(("columns", "seconds"), [({"job": "job"}, [30, 90]), (None, [100, 160])])
def test_elapsed_time_is_the_age_if_a_mapped_job_names_the_rows_in_place_of_the_pod(columns, seconds):
    assert read(log(job="j", time=[100, 160], elapsed=[30, 90]), columns=columns).seconds.tolist() == seconds

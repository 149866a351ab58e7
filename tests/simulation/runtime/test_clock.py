"""Where a run puts each kind of dated input, and which inputs it refuses."""

import io
import pickle
import re
from dataclasses import replace
from datetime import UTC, datetime

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis import Energy
from k8slab.errors import InputError, InputWarning
from k8slab.experiments.runtime.scenario import parse_scenario

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

NODES = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 8, "memory": "32Gi"})
WEB = sim.Deployment("web", {"cpu": 1})
HOUR_NS = 3600 * 10**9
DAY = "2025-03-03"


def hours(first, count=24):
    return pd.date_range(first, periods=count, freq="h")


def trace(submit, **columns):
    return k8slab.load_trace(pd.DataFrame({"submit": submit, "duration": 100, "cpu": 1, "memory": "1Gi", **columns}))


def jobs(first, start=None):
    pods = trace(hours(first, 2)).workload()
    return pods if start is None else pods.with_times(start=start)


def series(first):
    """Return a day of values, each of which is its hour plus 1."""
    return pd.Series(hours(first).hour + 1.0, index=hours(first))


def web(first, start=None):
    return sim.Deployment("web", {"cpu": 1}, load=sim.RecordedLoad(series(first), start=start))


def usage(first, start=None):
    return sim.RecordedUsage(pd.DataFrame({"workload": "web", "time": hours(first), "cpu": 1}), start=start)


def energy(first, start=None):
    carbon = pd.DataFrame({"time": hours(first), "carbon_intensity": 100 + hours(first).hour})
    return Energy({"node_type": ["*"], "idle_watts": 1000, "max_watts": 1000}, carbon, start=start)


def prices(first, start=None):
    return sim.SpotPrices(pd.DataFrame({"time": hours(first), "instance_type": "m", "price_per_hour": 1}), start=start)


def failures(at, start=None):
    return sim.ListedFailures(events=[{"at": at, "node": "a", "duration": "2h"}], start=start)


def failure_hours(simulation):
    return [event["at"] / 3600 for event in simulation.faults[0].events]


def first_hour(pods):
    return pods.arrival_ns.min() / HOUR_NS


def test_time_0_is_the_earliest_date_of_the_first_role_that_a_run_has():
    fault = [failures(f"{DAY} 12:00")]
    conditions = {"reporters": [energy(f"{DAY} 02:00")], "spot_prices": prices(f"{DAY} 01:00"), "faults": fault}
    assert failure_hours(k8slab.Simulation(NODES, WEB, faults=fault)) == [0]
    assert failure_hours(k8slab.Simulation(NODES, WEB, **conditions)) == [11]
    assert failure_hours(k8slab.Simulation(NODES, jobs(f"{DAY} 09:00"), **conditions)) == [3]
    both = k8slab.Simulation(
        NODES, [jobs(f"{DAY} 09:00"), web(f"{DAY} 05:00")], usage=usage(f"{DAY} 06:00"), **conditions
    )
    assert (failure_hours(both), first_hour(both.parts[0])) == ([7], 4)
    assert (both.usage.frame["time_s"].min(), both.spot_prices.frame["time_s"].min()) == (3600, -4 * 3600)


def test_inputs_without_dates_stay_where_they_are():
    undated = pd.Series([1, 2], index=pd.to_datetime([60, 120], unit="s"))
    simulation = k8slab.Simulation(
        NODES, [jobs(DAY), trace([500]).workload(), WEB], loads={"web": undated}, faults=[failures("5h")]
    )
    assert simulation.parts[1].arrival_ns.tolist() == [0]
    assert simulation.loads["web"].times_ns.tolist() == [0, 60 * 10**9]
    assert simulation.faults[0].events[0]["at"] == "5h"


def test_a_copy_with_other_inputs_places_the_inputs_as_they_were_read():
    late = k8slab.Simulation(NODES, jobs(f"{DAY} 18:00"), faults=[replace(failures(f"{DAY} 12:00"), name="log")])
    assert failure_hours(late) == []
    early = pickle.loads(pickle.dumps(late)).replaced(workload=[*late.parts, web(DAY)])
    assert (failure_hours(early), first_hour(early.parts[0])) == ([12], 18)
    assert early.replaced(seed=1).parts[0] is early.parts[0]
    assert early.replaced(workload=early.parts[0]).manifest() == late.manifest()


def test_a_stated_start_within_the_period_is_that_of_the_run_but_drops_no_job():
    noon = web(DAY, start=f"{DAY}T12:00")
    simulation = k8slab.Simulation(NODES, noon, usage=usage(DAY), faults=[failures(f"{DAY} 13:00")])
    assert (noon.load.cpu_milli[0], failure_hours(simulation)) == (13_000, [1])
    assert simulation.usage.frame["time_s"].min() == -12 * 3600
    assert first_hour(k8slab.Simulation(NODES, [noon, jobs(f"{DAY} 15:00")]).parts[1]) == 3
    assert first_hour(k8slab.Simulation(NODES, [noon, jobs(f"{DAY} 09:00")]).parts[1]) == 0


OTHER_PERIODS = {
    "trace": lambda start: {"workload": [jobs(f"{DAY} 09:00"), jobs("2025-05-05", start)]},
    "load": lambda start: {"workload": [web("2019-01-01", start), jobs(f"{DAY} 09:00")]},
    "usage": lambda start: {"workload": [WEB, jobs(f"{DAY} 09:00")], "usage": usage("2019-01-01", start)},
    "carbon": lambda start: {"workload": jobs(f"{DAY} 09:00"), "reporters": [energy("2025-03-02", start)]},
    "prices": lambda start: {"workload": jobs(f"{DAY} 09:00"), "spot_prices": prices("2026-01-01", start)},
    "failures": lambda start: {"workload": jobs(f"{DAY} 09:00"), "faults": [failures("2024-03-03 10:00", start)]},
}


@pytest.mark.parametrize("name", OTHER_PERIODS)
def test_another_period_is_refused_with_a_start_that_works(name):
    with pytest.raises(InputError, match="A run has one clock") as caught:
        k8slab.Simulation(NODES, **OTHER_PERIODS[name](None))
    start = re.search(r'start="(.*?)"', str(caught.value))[1]
    assert name in ("trace", "failures") or start.endswith("T09:00:00")
    simulation = k8slab.Simulation(NODES, **OTHER_PERIODS[name](start))
    assert {first_hour(part) for part in simulation.parts if isinstance(part, k8slab.Workload)} == {0}


def test_a_failure_log_of_the_trace_fits_each_of_its_windows():
    year = trace(pd.date_range("2025-01-01", periods=365, freq="D"))

    def in_window(day):
        return failure_hours(k8slab.Simulation(NODES, year.window(f"{day}d", f"{day + 1}d").workload(), faults=log))

    log = [failures("2025-07-01 23:00")]
    assert [in_window(day) for day in (0, 181, 182, 364)] == [[181 * 24 + 23], [23], [0], []]


@pytest.mark.parametrize(
    "read",
    [
        lambda: trace([pd.Timestamp("1999-03-03 09:00")]).workload(),
        lambda: trace(["1999-03-03T10:00+01:00"]).pool(1)[1],
        lambda: k8slab.load_trace(io.StringIO("; UnixStartTime: 920419200\n1 32400 0 9 1" + " -1" * 13)).workload(),
        lambda: k8slab.load_trace(io.StringIO("pod,submit,duration,cpu,memory\np,1999-03-03 09:00,9,1,1Gi")).workload(),
        lambda: k8slab.Workload.from_frame({"pod": ["p"], "arrival_s": "1999-03-03 09:00", "cpu": 1, "memory": "1Gi"}),
        lambda: sim.PodStream("s", jobs(DAY), sim.Replay(hours("1999-03-03 09:00").to_numpy()), 60),
    ],
)
def test_each_source_of_arrivals_knows_its_date(read):
    assert failure_hours(k8slab.Simulation(NODES, read(), faults=[failures("1999-03-03 12:00")])) == [3]


@pytest.mark.parametrize("suffix", ["csv", "parquet"])
def test_a_saved_workload_keeps_its_date_outside_its_hash(tmp_path, suffix):
    jobs(f"{DAY} 09:00").save(tmp_path / f"pods.{suffix}")
    pods = k8slab.Workload.load(tmp_path / f"pods.{suffix}")
    assert failure_hours(k8slab.Simulation(NODES, pods, faults=[failures(f"{DAY} 12:00")])) == [3]
    assert pods.content_hash() == trace([0, 3600]).workload().content_hash()


def test_joined_tables_keep_their_arrival_times():
    frames = [jobs(first).to_frame().assign(pod=[f"{first}-0", f"{first}-1"]) for first in (DAY, "2025-05-05")]
    assert k8slab.Workload.from_frame(pd.concat(frames, ignore_index=True)).arrival_ns.tolist() == [0, HOUR_NS] * 2


def test_the_loads_of_one_table_share_its_date_and_its_start():
    text = f"time,web,api\n{DAY} 08:00,1,2\n{DAY} 09:00,3,4\n{DAY} 10:00,5,6"
    loads = sim.RecordedLoad.by_workload(io.StringIO(text))
    simulation = k8slab.Simulation(NODES, [WEB, jobs(f"{DAY} 06:00")], loads={"web": loads["web"]})
    assert simulation.loads["web"].times_ns.tolist() == [0, 3 * HOUR_NS, 4 * HOUR_NS]
    with pytest.warns(InputWarning, match="begins 2h after time 0"):
        simulation.check()
    later = sim.RecordedLoad.by_workload(io.StringIO(text), start=f"{DAY}T09:30")
    assert (later["api"].times_ns.tolist(), later["api"].cpu_milli.tolist()) == ([0, HOUR_NS // 2], [4000, 6000])


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda: web(DAY, start="2026-01-01"), "is after its samples"),
        (lambda: sim.RecordedLoad(pd.Series([1, 2], index=[0, 60]), start=DAY), "needs samples with dates"),
        (lambda: jobs(DAY, start=f"{DAY}T01:00"), "is after the first arrival"),
        (lambda: trace([0]).workload().with_times(start=DAY), "needs arrivals that were read from dates"),
        (lambda: jobs(DAY).with_times(), "either arrival_ns"),
    ],
)
def test_a_start_that_cannot_apply_is_refused(call, message):
    with pytest.raises(InputError, match=message):
        call()


def test_a_scenario_places_its_files_and_takes_a_start(tmp_path):
    jobs(f"{DAY} 09:00").save(tmp_path / "pods.csv")
    series(DAY).rename_axis("time").rename("cpu").to_csv(tmp_path / "load.csv")

    def parts(trace="", load=""):
        text = f'[cluster]\nnodes = 1\n[[trace]]\nfile = "pods.csv"\n{trace}\n'
        text += f'[[deployment]]\nname = "web"\nrequests = {{cpu = 1}}\nload = {{file = "load.csv"{load}}}'
        pods, service = parse_scenario(text, folder=tmp_path).simulation.parts
        return first_hour(pods), service.load.cpu_milli[0]

    assert parts() == (9, 1000)
    assert parts(load=f", start = {DAY}T08:00:00") == parts(trace=f'start = "{DAY}T08:00"') == (1, 9000)


def test_schedules_of_karpenter_follow_the_clock_unless_it_has_a_date():
    def starts(workload, **stated):
        pool = sim.NodePool(instance_types=["general-4"], budgets=[{"schedule": "@daily", "duration": "1h"}])
        return (
            k8slab.Simulation(NODES, workload, autoscalers=[sim.Karpenter(node_pools=[pool], **stated)])
            .autoscalers[0]
            .starts
        )

    assert starts(jobs(f"{DAY} 09:00")) == datetime(2025, 3, 3, 9, tzinfo=UTC)
    assert starts(jobs(DAY), starts="2020-01-01") == "2020-01-01"
    assert starts(WEB) == datetime(2024, 1, 1, tzinfo=UTC)


def test_a_metric_of_an_autoscaler_has_no_value_before_its_date():
    hpa = sim.HorizontalAutoscaler(
        "web", metrics=[sim.Metric(kind="External", name="queue", value=1, source=series(f"{DAY} 02:00"))]
    )
    source = k8slab.Simulation(NODES, web(DAY), autoscalers=[hpa]).autoscalers[0].metrics[0].source
    assert [source(at * HOUR_NS) for at in (1, 2, 5)] == [None, 3, 6]


class Reader:
    period = "1h"

    def __init__(self):
        self.metric_sources = {"queue": series(DAY)}
        self.seen = []

    def reconcile(self, cluster, actions):
        self.seen.append(cluster.metric("queue"))


@pytest.mark.long
def test_a_metric_of_a_controller_is_on_the_clock():
    run = k8slab.Simulation(NODES, web(DAY, start=f"{DAY}T10:00"), controllers=[Reader()]).run("90m")
    assert [controller.seen for controller in run.controllers.values()] == [[12]]


@pytest.mark.long
@pytest.mark.parametrize(
    ("pods", "column", "settings", "expected"),
    [
        (lambda: trace([9000, 9200], deadline=[9500, 0]).workload(), "deadline", {}, [500, float("inf")]),
        (lambda: trace([9000, 9200], ddl=[9500, 9900]).workload(), "ddl", {"load_factor": 2}, [500, 800]),
        (lambda: trace([9000], deadline_ms=[9_500_000]).workload(), "deadline_ms", {}, [500_000]),
        (lambda: trace([f"{DAY} 09:00"], deadline=[f"{DAY} 10:00"]).workload(), "deadline", {}, [3600]),
        (lambda: trace([9000], deadline=[9500]).workload().with_arrays(deadline=[7]), "deadline", {}, [7]),
    ],
)
def test_a_queue_reads_deadlines_on_the_clock_of_the_run(pods, column, settings, expected):
    seen = {}

    def allocate(waiting, capacity):
        seen.update({job.submit_s: job[column] for job in waiting})
        return dict.fromkeys(waiting, 1)

    k8slab.Simulation(NODES, pods(), queue=k8slab.QueuePolicy(allocate=allocate), **settings).run("completion")
    assert list(seen.values()) == expected

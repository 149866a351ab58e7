"""Spot capacity that follows a trace: its readers, and its effect on each source of nodes."""

import ast
import io
import json
import pickle
from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError, InputWarning
from k8slab.experiments.runtime.scenario import build_scenario
from k8slab.simulation.node_autoscaling.spot_capacity import CapacityInterrupter
from k8slab.simulation.runtime.assembly import assemble

ZONE = "topology.kubernetes.io/zone"
TYPE = "node.kubernetes.io/instance-type"
SPOT_LABEL = {"karpenter.sh/capacity-type": "spot"}
ON_DEMAND = sim.InstanceType(name="box", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=1.0, boot="60s")
SPOT = replace(ON_DEMAND, name="box-spot", price_per_hour=0.3, labels=SPOT_LABEL)
DIP = {0: 3, 600: 1, 1500: 3, 3600: 3}


def capacity(counts, zone="a", **options):
    return sim.SpotCapacity({zone: pd.Series(counts)}, **options)


def skypilot(counts, step_s=300):
    return json.dumps({"metadata": {"gap_seconds": step_s}, "data": counts})


def group(name="spot", machine=SPOT, zone="a", size=3, **options):
    return sim.NodeGroup(name=name, instance_type=machine, zone=zone, **{"initial": size, "max_size": 9} | options)


def web(replicas=3):
    return sim.Deployment("web", {"cpu": 3}, replicas=replicas)


def scaled(faults, groups=None, workload=None, **settings):
    groups = groups or [group()]
    scaler = sim.ClusterAutoscaler(groups)
    return k8slab.Simulation(sim.cluster_of(groups), workload or web(), autoscalers=[scaler], faults=faults, **settings)


def run_of(simulation, until="1h"):
    run = simulation.run(until, progress=False)
    run.world.state.check()
    return run


def machines(run, at_s, name=None):
    nodes = run.frames.node_intervals
    is_counted = nodes["instance_type"] != "box" if name is None else nodes["group"] == name
    return int((is_counted & (nodes["launched_s"] <= at_s) & (at_s < nodes["ended_s"])).sum())


def warnings_of(run):
    return run.frames.faults.query("detail == 'spot interruption'")


def value(run, name):
    return run.metrics[name][0]


class TestReading:
    def test_all_sources_give_the_same_trace(self, tmp_path):
        counts = [4, 4, 0, 2]
        table = pd.DataFrame({"time_s": [0, 300, 600, 900], "zone": "a", "available": counts})
        table.to_csv(tmp_path / "a.csv", index=False)
        (tmp_path / "a.json").write_text(skypilot(counts))
        sources = [
            table.iloc[::-1],
            table.to_dict("list"),
            table.to_dict("records"),
            tmp_path / "a.csv",
            io.StringIO(table.to_csv(index=False)),
            {"a": tmp_path / "a.json"},
            {"a": io.StringIO(skypilot(counts))},
            {"a": json.loads(skypilot(counts))},
            {"a": pd.Series(counts, index=table["time_s"])},
            {"a": pd.Series(counts, index=pd.to_timedelta(table["time_s"], "s"))},
            {"a": pd.Series(counts, index=pd.date_range("2024-01-01", periods=4, freq="5min"))},
        ]
        expected = sim.SpotCapacity(table)
        assert expected.trace.changes[["time_s", "available"]].to_numpy().tolist() == [[0, 4], [600, 0], [900, 2]]
        assert expected.trace.end_s == 1200
        for fault in map(sim.SpotCapacity, sources):
            assert fault == expected
            assert repr(fault) == repr(expected)
        assert repr(capacity({0: 4, 600: 1, 900: 2, 1200: 2})) != repr(expected)

    def test_columns_and_units_are_mapped(self):
        table = {"t": [0, 10, 60], "n": [2, 1, 1], "where": "a"}
        columns = {"time": "t", "available": "n", "zone": "where"}
        mapped = sim.SpotCapacity(pd.DataFrame(table), columns=columns, units={"time": "min"})
        assert mapped == capacity({0: 2, 600: 1, 3600: 1})
        assert replace(mapped, warning=0).trace == pickle.loads(pickle.dumps(mapped)).trace
        with pytest.raises(InputError, match="it has been read"):
            replace(mapped, start="2024-01-01")

    @pytest.mark.parametrize(
        ("source", "message"),
        [
            ({"time": [0, 60], "available": [1, -1]}, "a whole number of nodes, 0 or more"),
            ({"time": [0, 60], "available": [1, 1.5]}, "a whole number of nodes, 0 or more. Round it"),
            ({"time": [0, 60], "available": [1, None]}, "a whole number of nodes"),
            ({"a": json.loads(skypilot([1, -2]))}, "a whole number of nodes"),
            ({"time": [0, 0], "available": [1, 2]}, "one value for each time"),
            ({"time": [0], "price": [1]}, "expected rows with time, available"),
            ({"a": json.loads(skypilot([1], 0))}, "expected SkyPilot's format"),
            ({"a": json.loads(skypilot([]))}, "has 0 rows"),
            ({"a": 3}, "expected a path, a table, or a Series"),
            ({"a": pd.Series({0: 1}), "b": pd.Series({pd.Timestamp("2024-01-01"): 1})}, "only some zones have dates"),
        ],
    )
    def test_invalid_trace_is_refused(self, source, message):
        with pytest.raises(InputError, match=message):
            sim.SpotCapacity(source)

    def test_dates_follow_the_clock_of_the_run(self):
        dates = pd.date_range("2024-01-01", periods=8, freq="1h")
        trace = {"a": pd.Series([0, 0, 3, 1, 1, 1, 1, 1], index=dates)}
        load = sim.RecordedLoad(pd.Series(1.0, index=dates[2:5]))
        with_load = scaled([sim.SpotCapacity(trace)], workload=replace(web(), load=load))
        for simulation in with_load, scaled([sim.SpotCapacity(trace, start="2024-01-01T02:00")]):
            assert warnings_of(run_of(simulation, "2h"))["start_ns"].tolist() == [3600 * 10**9] * 2

    def test_scenario_takes_a_file_or_files_by_zone(self, tmp_path):
        (tmp_path / "a.json").write_text(skypilot([2, 1, 1]))
        (tmp_path / "a.csv").write_text("time_s,zone,available\n0,a,2\n300,a,1\n600,a,1\n")
        (tmp_path / "nodes.csv").write_text(f"node,cpu,memory,label:{ZONE},label:node-lifecycle\nn,4,8Gi,a,spot\n")
        for file in "a.csv", {"a": "a.json"}:
            fault = {"kind": "spot-capacity", "file": file, "warning": "30s"}
            settings = {"cluster": {"file": "nodes.csv"}, "deployment": [{"name": "web", "requests": {"cpu": 1}}]}
            scenario = build_scenario(settings | {"fault": [fault]}, "scenario", folder=tmp_path)
            assert scenario.simulation.faults == (capacity({0: 2, 300: 1, 600: 1}, warning="30s"),)


class TestLimits:
    def test_excess_is_interrupted_and_replaced_when_capacity_returns(self):
        run = run_of(scaled([capacity(DIP, warning="30s")], [group(min_size=3)]))
        assert [machines(run, at_s) for at_s in (599, 629, 630, 1499, 1600)] == [3, 3, 1, 1, 3]
        assert value(run, "spot_interruptions") == value(run, "spot_pods_lost") == 2
        assert value(run, "launches_failed") > 0
        assert run.recoveries["cause"].tolist() == ["spot interruption"]
        assert "the cloud terminated its machine" in str(run.explain(warnings_of(run)["node"].iloc[0]))
        assert "spot capacity had a recorded trace" in run.methods()

    def test_seed_chooses_the_nodes(self):
        def chosen(seed):
            return frozenset(warnings_of(run_of(scaled([capacity(DIP)], seed=seed), "11m"))["node"])

        assert chosen(0) == chosen(0)
        assert len({chosen(seed) for seed in range(6)}) > 1

    @pytest.mark.parametrize(
        ("keys", "left"),
        [({"zone": "a"}, 3), ({"instance_type": "big"}, 3), ({"zone": "a", "instance_type": "big"}, 5), ({}, 1)],
    )
    def test_row_limits_the_total_that_it_covers(self, keys, left):
        big = replace(SPOT, name="big")
        groups = [group("a", size=2), group("big-a", big, size=2), group("big-b", big, "b", size=2)]
        nodes = SPOT_LABEL | {{"zone": ZONE, "instance_type": TYPE}[key]: name for key, name in keys.items()}
        fault = sim.SpotCapacity(pd.DataFrame({"time_s": [0], "available": 1, **keys}), nodes=nodes)
        run = run_of(scaled([fault], [*groups, group("regular", ON_DEMAND, size=2)], web(0)), "5m")
        assert (machines(run, 200), machines(run, 200, "regular")) == (left, 2)

    def test_nodes_selects_other_labels(self):
        groups = [group(), group("regular", ON_DEMAND, labels={"pool": "x"})]
        run = run_of(scaled([capacity({0: 1}, nodes={"pool": "x"})], groups, web(0)), "5m")
        assert (machines(run, 200, "spot"), machines(run, 200, "regular")) == (3, 1)

    @pytest.mark.parametrize("has_karpenter", [False, True])
    def test_booting_nodes_count_and_are_interrupted(self, has_karpenter):
        slow = replace(SPOT, boot="10m")
        scaler = sim.ClusterAutoscaler([group(machine=slow, size=0)])
        if has_karpenter:
            scaler = sim.Karpenter(node_pools=[sim.NodePool(instance_types=[slow], zones=["a"])])
        fault = capacity({0: 2, 300: 1, 900: 4, 7200: 4})
        simulation = k8slab.Simulation(sim.cluster_of(scaler.groups), web(), autoscalers=[scaler], faults=[fault])
        run = run_of(simulation)
        assert [machines(run, at_s) for at_s in (200, 300, 899, 3500)] == [2, 1, 1, 3]
        assert value(run, "spot_interruptions") == 1
        assert run.frames.pods["node"].notna().all()

    @pytest.mark.parametrize("has_handler", [False, True])
    def test_fixed_cluster_loses_nodes_for_good(self, has_handler):
        labels = {f"label:{key}": label for key, label in (SPOT_LABEL | {ZONE: "a"}).items()}
        cluster = k8slab.Cluster.from_frame({"count": [3], "cpu": 4, "memory": "16Gi", **labels})
        simulation = k8slab.Simulation(cluster, web(), faults=[capacity(DIP, termination_handler=has_handler)])
        with pytest.warns(InputWarning, match="2 interrupted nodes had no node group"):
            run = run_of(simulation)
        assert value(run, "spot_pods_killed") == (0 if has_handler else 2)
        assert run.frames.spot_capacity["held"].mean() == pytest.approx(1 + 2 * 720 / 3600, rel=1e-3)
        assert run.plot.node_groups().get_legend_handles_labels()[1] == ["spot capacity", "spot nodes held"]

    def test_controller_sees_only_failed_launches_and_warnings(self):
        simulation = k8slab.Simulation(sim.cluster_of([group(size=0)]), web(0), faults=[capacity(DIP)])
        stepped = simulation.start("1h", node_groups=[group(size=0)], progress=False)
        assert stepped.actions.add_node("spot", 5) == 3
        stepped.advance(599)
        assert not any(node.interrupted for node in stepped.view.nodes())
        stepped.advance(2)
        nodes = stepped.view.nodes()
        assert sorted(node.interrupted for node in nodes) == [False, True, True]
        assert nodes == [stepped.view.node(node.name) for node in nodes]
        assert stepped.actions.add_node("spot") == 0

    @pytest.mark.long
    @pytest.mark.parametrize("has_karpenter", [False, True])
    @pytest.mark.parametrize("seed", range(2))
    @pytest.mark.filterwarnings("ignore:Karpenter is in a consolidation loop")
    def test_machines_stay_within_a_random_trace_beside_random_interruptions(self, has_karpenter, seed, monkeypatch):
        counts = pd.Series(np.random.default_rng(seed).integers(0, 7, 48), index=300 * np.arange(48))
        scaler = sim.ClusterAutoscaler([group(size=0)])
        if has_karpenter:
            scaler = sim.Karpenter(node_pools=[sim.NodePool(instance_types=[SPOT, ON_DEMAND], zones=["a"])])
        pods = k8slab.Workload.from_frame({"pod": ["task"], "cpu": 2, "memory": "1Gi"})
        stream = sim.PodStream("task", pods, sim.Poisson(120), sim.Exponential(600))
        faults = [capacity(counts), sim.SpotInterruptions(per_hour=1)]
        simulation = k8slab.Simulation(sim.cluster_of(scaler.groups), stream, autoscalers=[scaler], faults=faults)
        run = run_of(simulation, "4h")
        for at_s, count in counts.items():
            assert machines(run, at_s + 120) <= count
            assert machines(run, at_s + 299) <= count
        assert set(warnings_of(run)["fault"]) == {"spot", "spot-capacity"}
        assert warnings_of(run)["node"].is_unique
        monkeypatch.setattr("k8slab.simulation.runtime.assembly.choose_fast_forwarder", step_by_step)
        pd.testing.assert_frame_equal(run_of(simulation, "4h").frames.node_intervals, run.frames.node_intervals)

    def test_changes_above_the_held_nodes_cost_no_step(self):
        karpenter = sim.Karpenter(node_pools=[sim.NodePool(instance_types=[SPOT], zones=["a"])])
        fault = capacity({0: 9, 300: 3, 600: 8, 900: 4, 1200: 2, 3600: 2})
        simulation = k8slab.Simulation(sim.cluster_of(karpenter.groups), web(), autoscalers=[karpenter], faults=[fault])
        world = assemble(simulation, 3600 * 10**9)
        world.calendar.run_until(100 * 10**9)
        assert world.find_controller(CapacityInterrupter).next_ns(100 * 10**9) == 1200 * 10**9


def step_by_step(world, inputs):
    world.calendar.fast_forwarder = None


class TestCoverage:
    def test_trace_that_matches_nothing_is_refused(self):
        with pytest.raises(InputError, match=r"has b, which matches no spot node .* are box-spot in a\. Use"):
            scaled([capacity(DIP, "b")]).check()
        with pytest.raises(InputError, match="No node or group has a spot label"):
            scaled([capacity(DIP)], [group(machine=ON_DEMAND)]).check()

    @pytest.mark.parametrize(
        ("keys", "uncovered", "advice"),
        [
            ({"zone": ["a"]}, "big in b and box-spot in c", "pass"),
            ({"instance_type": ["big"]}, "box-spot in a and box-spot in c", "pass"),
            ({"zone": ["a"], "instance_type": ["big"]}, "big in b, box-spot in a and box-spot in c", "pass"),
            ({"zone": ["a", "b"]}, "box-spot in c", "use one fault for each part"),
        ],
    )
    def test_offering_without_a_row_is_refused_with_a_selection_that_works(self, keys, uncovered, advice):
        big = replace(SPOT, name="big")
        groups = [group("a"), group("big-a", big), group("big-b", big, "b"), group("c", zone="c", size=0)]
        trace = pd.DataFrame({"time_s": 0, "available": 1, **keys})
        with pytest.raises(InputError, match=f"no row for {uncovered}, so .* on purpose, {advice}") as caught:
            scaled([sim.SpotCapacity(trace)], groups).check()
        nodes = ast.literal_eval(str(caught.value).rpartition("nodes=")[2])
        scaled([sim.SpotCapacity(trace, nodes=nodes)], groups).check()

    def test_fixed_node_without_a_row_is_refused(self):
        labels = {f"label:{key}": label for key, label in (SPOT_LABEL | {ZONE: ["a", "b"]}).items()}
        cluster = k8slab.Cluster.from_frame({"node": ["x", "y"], "cpu": 4, "memory": "16Gi", **labels})
        with pytest.raises(InputError, match="no row for b, so"):
            k8slab.Simulation(cluster, web(), faults=[capacity(DIP)]).check()

    def test_each_zone_can_have_a_fault_of_its_own(self):
        faults = [capacity({0: 1}, "a"), capacity({0: 2}, "b", name="other")]
        run = run_of(scaled(faults, [group("a"), group("b", zone="b")], web(0)), "5m")
        assert (machines(run, 200, "a"), machines(run, 200, "b")) == (1, 2)

    def test_unused_zone_and_late_start_are_reported(self):
        with pytest.warns(InputWarning, match="capacity for b, which was not used"):
            run_of(scaled([sim.SpotCapacity({"a": pd.Series(DIP), "b": pd.Series(DIP)})]), "1m")
        with pytest.warns(InputWarning, match="begins at 10m"):
            assert machines(run_of(scaled([capacity({600: 1, 3600: 1})]), "5m"), 200) == 1

    def test_run_may_not_outlast_the_shortest_zone(self):
        fault = sim.SpotCapacity({"a": json.loads(skypilot([3] * 6)), "b": json.loads(skypilot([3] * 9))})
        simulation = scaled([fault], [group(), group("b", zone="b")])
        assert run_of(simulation, "30m").until_ns == 1800 * 10**9
        with pytest.raises(InputError, match=r"ends after 30m, but the run lasts 31m\. Use until=1800"):
            simulation.run("31m")
        run_of(simulation.replaced(faults=[replace(fault, enabled=False)]), "31m")

    def test_run_to_completion_waits_for_capacity_until_the_trace_ends(self):
        def simulation(counts):
            return scaled([capacity(counts)], [group(size=0)], sim.Job("job", {"cpu": 3}, durations="10m"))

        run = run_of(simulation({0: 0, 5 * 3600: 1, 8 * 3600: 1}), "completion")
        assert 5 * 3600 + 660 <= run.frames.jobs["end_s"].iloc[0] < 6 * 3600
        with pytest.raises(InputError, match="ends after 5h, but the run has not completed"):
            simulation({0: 0, 5 * 3600: 0}).run("completion", progress=False)


@pytest.mark.long
def test_plot_of_a_loaded_run_shows_the_capacity_and_the_held_nodes(tmp_path):
    run = run_of(scaled([capacity(DIP)], [group(min_size=3)]))
    frame = run.frames.spot_capacity
    assert frame["available"].mean() == pytest.approx(3 - 2 * 900 / 3600)
    assert frame["held"].mean() == pytest.approx(value(run, "node_hours"))
    run.save(tmp_path / "run")
    loaded = k8slab.load(tmp_path / "run")
    assert loaded.plot.node_groups().get_legend_handles_labels()[1] == ["spot", "spot capacity", "spot nodes held"]
    assert loaded.methods() == run.methods()


@pytest.mark.parametrize("has_autoscaler", [True, False])
@pytest.mark.parametrize(("machine", "expected"), [(SPOT, (0, "count")), (ON_DEMAND, None)])
def test_run_without_a_fault_has_the_spot_metrics_if_it_has_spot_nodes(machine, expected, has_autoscaler):
    simulation = scaled([], [group(machine=machine)])
    metrics = run_of(simulation if has_autoscaler else simulation.replaced(autoscalers=[]), "5m").metrics
    assert [metrics.get(f"spot_{name}") for name in ("interruptions", "pods_lost", "pods_killed")] == [expected] * 3
    assert metrics.get("spot_work_lost") == (expected and (0.0, "s"))
    assert ("cost_spot" in metrics) == (machine is SPOT and "cost" in metrics)

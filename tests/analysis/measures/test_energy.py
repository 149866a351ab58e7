"""`Energy` against calculations by hand, and its tables, notices and errors."""

import dataclasses
import re
import warnings

import pandas as pd
import pytest

import k8slab
from k8slab.analysis import Energy
from k8slab.errors import InputError, InputWarning, PluginError
from k8slab.simulation import (
    ClusterAutoscaler,
    DaemonSet,
    Deployment,
    InstanceType,
    Job,
    ListedFailures,
    Load,
    NodeGroup,
    cluster_of,
)

NODES = {"node": ["a", "b"], "zone": ["east", "west"], "cpu": 10, "memory": "16Gi"}
LINEAR = {"node_type": ["*"], "idle_watts": 100, "max_watts": 300}


def on_a(name, requested, used):
    spec = {"nodeSelector": {"kubernetes.io/hostname": "a"}}
    return Deployment(name, {"cpu": requested}, load=Load(cpu=used), spec=spec)


def run_with(reporter, *workloads, nodes=NODES, **settings):
    workloads = workloads or [on_a("web", 4, 4), on_a("db", 4, 1)]
    return k8slab.Simulation(k8slab.Cluster.from_frame(nodes), workloads, reporters=[reporter], **settings).run("2h")


def column(frame, name):
    return dict(zip(frame.iloc[:, 0], frame[name], strict=True))


@pytest.mark.long
def test_pods_share_idle_power_by_requests_and_the_rest_by_usage():
    run = run_with(Energy(LINEAR, carbon=500))
    # Node a is half used, at 200 W. Each pod has 40 W of its idle power, and they share the other 100 W as 4 to 1.
    assert column(run.frames.energy, "energy_kwh") == pytest.approx({"a": 0.4, "b": 0.2})
    expected = {"web": 0.24, "db": 0.12, "(unrequested capacity)": 0.24}
    assert column(run.frames.energy_by_workload, "energy_kwh") == pytest.approx(expected)
    assert run.frames.energy_by_workload["carbon_kg"].sum() == pytest.approx(0.3)
    assert run.metrics["energy"] == (pytest.approx(0.6), "kWh")
    assert run.metrics["carbon"] == (pytest.approx(0.3), "kg CO2e")
    assert run.frames.power["power_kw"].tolist() == pytest.approx([0.3] * 24)


@pytest.mark.long
def test_curve_is_interpolated_by_node_type_and_ends_at_full_load():
    power = {"node_type": ["big", "b"], "idle_watts": [100, 10], "watts_at_25": [200, None], "max_watts": [500, 20]}
    nodes = NODES | {"label:node.kubernetes.io/instance-type": "big", "label:karpenter.sh/nodepool": "default"}
    run = run_with(Energy(power), nodes=nodes)
    assert column(run.frames.energy, "energy_kwh") == pytest.approx({"a": 0.6, "b": 0.02})
    assert "carbon" not in run.metrics
    overloaded = run_with(Energy(power), on_a("web", 4, 40), nodes=nodes, usage="workloads")
    assert overloaded.metrics["energy"][0] == pytest.approx(1.02)


@pytest.mark.long
def test_carbon_follows_the_intensity_of_each_zone_within_a_bin():
    times = ["2026-01-01 00:00", "2026-01-01 01:30", "2026-01-01 03:00", "2026-01-01 00:00"]
    carbon = {"time": times, "zone": ["east"] * 3 + ["west"], "carbon_intensity": [100, 300, 0, 50]}
    run = run_with(Energy(LINEAR, carbon, start="2026-01-01T01:00", step="1h"))
    expected = {"a": 0.2 * (0.5 * 0.1 + 1.5 * 0.3), "b": 0.2 * 0.05}
    assert column(run.frames.energy, "carbon_kg") == pytest.approx(expected)


@pytest.mark.long
def test_gpus_add_their_power_by_their_usage():
    power = LINEAR | {"gpu_idle_watts": 50, "gpu_max_watts": 250}
    training = Deployment("training", {"gpu": 2}, load=Load(cpu=0))
    usage = pd.DataFrame({"workload": ["training"], "gpu": [1]})
    run = run_with(Energy(power), training, nodes=NODES | {"gpu": [4, 0]}, usage=usage)
    assert column(run.frames.energy, "energy_kwh") == pytest.approx({"a": 2 * (0.1 + 4 * 0.05 + 0.2), "b": 0.2})
    assert column(run.frames.energy_by_workload, "energy_kwh")["training"] == pytest.approx(2 * (2 * 0.05 + 0.2))


def gpu_node(resources, labels):
    amounts = {"cpu": "10", "memory": "16Gi", "pods": "110"} | {name: str(count) for name, count in resources.items()}
    status = {"allocatable": amounts, "conditions": [{"type": "Ready", "status": "True"}]}
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "a", "labels": labels}, "status": status}


def nvidia(**labels):
    return {f"nvidia.com/gpu.{name}": str(value) for name, value in labels.items()}


def gpu_watts(resources, labels, *workloads, **settings):
    cluster = k8slab.Cluster.from_kubernetes({"kind": "List", "items": [gpu_node(resources, labels)]})
    power = {"node_type": ["*"], "idle_watts": 0, "max_watts": 0, "gpu_idle_watts": 50, "gpu_max_watts": 250}
    with warnings.catch_warnings(action="ignore", category=InputWarning):
        run = k8slab.Simulation(cluster, workloads, reporters=[Energy(power)], **settings).run("1h")
    is_estimated = any("estimated from MIG profiles" in str(notice) for notice in run.notices)
    return 1000 * run.metrics["energy"][0], is_estimated


GPU = "nvidia.com/gpu"
GKE = {"cloud.google.com/gke-max-shared-clients-per-gpu": "3"}


@pytest.mark.long
@pytest.mark.parametrize(
    ("resources", "labels", "gpus", "is_estimated"),
    [
        ({GPU: 8}, nvidia(count=1, replicas=8), 1, False),
        ({GPU: 8}, nvidia(count=2), 2, False),
        ({GPU: 8}, nvidia(replicas=4), 2, False),
        ({GPU: 8}, nvidia(count=8, replicas=1), 8, False),
        ({f"{GPU}.shared": 20}, nvidia(count=2, replicas=10), 2, False),
        ({GPU: 6}, GKE, 2, False),
        ({GPU: 21}, GKE | {"cloud.google.com/gke-gpu-partition-size": "1g.5gb"}, 1, True),
        ({GPU: 56}, nvidia(count=56, product="A100-SXM4-40GB-MIG-1g.5gb"), 8, True),
        ({GPU: 32}, nvidia(count=32, product="A100-SXM4-40GB-MIG-1g.10gb"), 8, True),
        ({GPU: 28}, nvidia(count=14, replicas=2, product="NVIDIA-H100-80GB-HBM3-MIG-1g.10gb-SHARED"), 2, True),
        ({GPU: 8}, nvidia(count=8, product="NVIDIA-A30-MIG-1g.6gb"), 2, True),
        ({GPU: 1, "nvidia.com/mig-3g.20gb": 1, "nvidia.com/mig-1g.5gb": 6}, nvidia(count=3), 3, False),
        ({"nvidia.com/mig-3g.20gb": 1, "nvidia.com/mig-1g.5gb": 2}, {}, 1, True),
    ],
)
def test_idle_power_counts_physical_gpus(resources, labels, gpus, is_estimated):
    idle = Deployment("web", {"cpu": 1}, load=Load(cpu=0))
    assert gpu_watts(resources, labels, idle) == (pytest.approx(50 * gpus), is_estimated)


@pytest.mark.long
@pytest.mark.parametrize(("pods", "watts"), [(4, 150), (8, 250)])
def test_time_sliced_gpu_reaches_its_maximum_once(pods, watts):
    inference = Deployment("inference", {GPU: 1}, replicas=pods, load=Load(cpu=0))
    usage = pd.DataFrame({"workload": ["inference"], "gpu": [1]})
    assert gpu_watts({GPU: 8}, nvidia(count=1, replicas=8), inference, usage=usage)[0] == pytest.approx(watts)


@pytest.mark.long
def test_machine_that_is_down_is_idle():
    outage = ListedFailures(events=[{"at": "119m", "duration": "1h", "node": "a"}])
    run = run_with(Energy(LINEAR, step="1m"), faults=[outage])
    assert run.metrics["energy"][0] == pytest.approx(0.6 - 0.1 / 60)


@pytest.mark.long
@pytest.mark.parametrize(("boot", "name"), [("10m", "pool"), ("3h", "(machines that never joined)")])
def test_launched_machine_is_idle_while_it_boots(boot, name):
    machine = InstanceType(name="small", resources={"cpu": 10, "memory": "16Gi"}, price_per_hour=1, boot=boot)
    groups = [NodeGroup(name="pool", instance_type=machine, min_size=1, max_size=2)]
    web = Deployment("web", {"cpu": 8}, replicas=2, load=Load(cpu=0))
    reporter = Energy(LINEAR | {"node_type": ["small"]}, carbon=500)
    simulation = k8slab.Simulation(
        cluster_of(groups), web, autoscalers=[ClusterAutoscaler(groups=groups)], reporters=[reporter]
    )
    run = simulation.run("1h")
    assert run.frames.energy["node"].iloc[-1].startswith(name)
    assert run.metrics["energy"][0] == pytest.approx(0.1 * run.frames.node_intervals["hours"].sum())
    assert run.frames.energy_by_workload["carbon_kg"].sum() == pytest.approx(run.metrics["energy"][0] / 2)


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "settings", "message"),
    [
        ([LINEAR | {"node_type": ["*", "m5"]}], {}, r"1 node type \(m5\) match no node"),
        ([LINEAR, {"time": 0, "zone": ["east", "west", "north"], "intensity": 9}], {}, r"\(north\) match no node"),
        ([LINEAR, {"time": [0, 60], "carbon_intensity": 9}], {}, "do not cover the whole run"),
        ([LINEAR], {"nodes": NODES | {"gpu": [0, 1]}}, r"1 node \(b\) does not follow their GPUs"),
        ([LINEAR], {"nodes": NODES | {"foreign:cpu_milli": 1000}}, "no known pod"),
    ],
)
def test_notice_names_what_is_unused_or_missing(arguments, settings, message):
    with pytest.warns(InputWarning, match=message):
        run_with(Energy(*arguments), **settings)


@pytest.mark.long
def test_assumed_usage_is_a_notice():
    with pytest.warns(InputWarning, match="Energy: The CPU usage of 1 pod is assumed"):
        run_with(Energy(LINEAR), Deployment("web", {"cpu": 1}))


@pytest.mark.parametrize(
    ("reporter", "message"),
    [
        (Energy(LINEAR | {"node_type": ["a"]}), "no row for 'b'"),
        (Energy(LINEAR, {"time": [0], "zone": "east", "carbon_intensity": 100}), "not for 'b' in west"),
    ],
)
def test_initial_node_without_a_curve_or_an_intensity_is_refused_before_the_run(reporter, message):
    with pytest.raises(InputError, match=message):
        k8slab.Simulation(k8slab.Cluster.from_frame(NODES), on_a("web", 4, 4), reporters=[reporter])


@pytest.mark.long
def test_label_that_the_warning_and_the_error_name_selects_the_curve():
    reporter = Energy({"node_type": ["old", "new"], "idle_watts": [100, 50], "max_watts": [100, 50]})
    with pytest.warns(InputWarning) as caught, pytest.raises(InputError) as error:
        run_with(reporter, nodes=NODES | {"instance_type": ["old", "new"]})
    (heading,) = {re.findall(r"label:[\w./-]+\w", str(text))[-1] for text in (caught[0].message, error.value)}
    assert run_with(reporter, nodes=NODES | {heading: ["old", "new"]}).metrics["energy"][0] == pytest.approx(0.3)


@pytest.mark.long
def test_node_without_a_curve_or_an_intensity_is_an_error():
    with pytest.raises(PluginError, match="no row for 'b'"):
        run_with(Energy(LINEAR | {"node_type": ["a"]}))
    with pytest.raises(PluginError, match="not for 'b' in west"):
        run_with(Energy(LINEAR, {"time": [0], "zone": "east", "carbon_intensity": 100}))


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"power": {"node_type": ["a"], "watts": 1}}, "expected rows with node_type, idle_watts, max_watts"),
        (
            {"power": LINEAR | {"max_watts": 50}},
            "row 0: node_type is .*; expected a row with idle_watts, and max_watts of at least as much",
        ),
        ({"power": LINEAR | {"gpu_max_watts": 50}}, "expected a row with gpu_idle_watts"),
        ({"power": LINEAR | {"idle_watts": "1 kW"}}, "expected watts"),
        ({"power": LINEAR | {"node_type": ["a", "a"]}}, "one row for each node type"),
        ({"carbon": -1}, "0 or more"),
        ({"carbon": {"time": [0, 0], "carbon_intensity": [10, 20]}}, "one value for each time"),
        ({"carbon": 100, "start": "2026-01-01"}, "needs a table of carbon intensities with dates"),
    ],
)
def test_invalid_input_is_rejected(arguments, message):
    with pytest.raises(InputError, match=message):
        Energy(**{"power": LINEAR} | arguments)


@pytest.mark.parametrize("carbon", [0.4, {"time": [0, 60], "carbon_intensity": [0.2, 1.1]}])
def test_kilograms_are_refused(carbon):
    with pytest.raises(InputError, match=r"too low for grams.*'kg/kWh'.*'g/kWh'"):
        Energy(LINEAR, carbon=carbon)


@pytest.mark.parametrize(
    ("carbon", "grams"),
    [
        ({"time": [0], "gCO2/kWh": [0.4]}, [0.4]),
        ({"time": [0], "Carbon Intensity gCO₂eq/kWh (direct)": [0.4]}, [0.4]),
        (pd.Series([0.4], index=[0.0], name="gCO2/kWh"), [0.4]),
        ({"time": [0, 60], "carbon_intensity": [0.4, 2]}, [0.4, 2]),
        ({"time": [0], "carbon_intensity": [0]}, [0]),
    ],
)
def test_clean_grid_is_read_in_grams(carbon, grams):
    assert Energy(LINEAR, carbon=carbon).carbon.frame["grams_per_kwh"].tolist() == grams


@pytest.mark.long
def test_files_are_read_with_the_headings_and_numbers_that_people_write(tmp_path):
    (tmp_path / "power.csv").write_text(
        "Instance type;Instance @ Idle;Instance @ 50%;Instance @ 100%\n*;99,5;250 W;300\n"
    )
    headings = "Datetime (UTC),Carbon intensity gCO₂eq/kWh (direct),Carbon intensity gCO₂eq/kWh (Life cycle)"
    (tmp_path / "carbon.csv").write_text(f"{headings}\n2026-01-01 00:00:00,400,500\n", encoding="utf-8")
    with pytest.warns(InputWarning, match=r"skipped 1 column: .*\(direct\)"):
        reporter = Energy(tmp_path / "power.csv", tmp_path / "carbon.csv")
    with pytest.warns(InputWarning, match="skipped 1 column"):
        run = run_with(dataclasses.replace(reporter, step="1h"))
    assert run.metrics["carbon"][0] == pytest.approx(0.5 * 2 * (0.25 + 0.0995))


@pytest.mark.long
def test_manifest_identifies_the_tables():
    first, second = (run_with(Energy(LINEAR | {"max_watts": watts})).manifest()["reporters"] for watts in (300, 301))
    assert first != second


SLEEPING = {**LINEAR, "empty_watts": 10}


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:Energy. The CPU usage")
@pytest.mark.parametrize("step", ["5m", "45m", "2h"])
def test_node_has_its_empty_power_while_it_holds_only_daemon_pods(step):
    agent = DaemonSet("agent", {"cpu": 1}, usage=k8slab.simulation.Usage(cpu=1))
    job = Job("batch", {"cpu": 4}, at="30m", durations="1h", usage=k8slab.simulation.Usage(cpu=1))
    run = run_with(Energy(SLEEPING, step=step), agent, job, policy="first-fit")
    # For one of the two hours, node a is half used, at 200 W. At all other times, a node takes 10 W.
    assert column(run.frames.energy, "energy_kwh") == pytest.approx({"a": 0.21, "b": 0.02})
    expected = {"batch": 0.12, "agent": 0.03, "(unrequested capacity)": 0.08}
    assert column(run.frames.energy_by_workload, "energy_kwh") == pytest.approx(expected)
    assert "empty power" in run.methods()


@pytest.mark.long
def test_packing_saves_energy_only_with_an_empty_power():
    def energy(power, policy):
        web = Deployment("web", {"cpu": 2}, replicas=2, load=Load(cpu=4))
        return run_with(Energy(power), web, policy=policy).metrics["energy"][0]

    assert [energy(SLEEPING, "best-fit"), energy(SLEEPING, "kube-default")] == pytest.approx([0.38, 0.56])
    assert [energy(LINEAR, "best-fit"), energy({**LINEAR, "empty_watts": None}, "best-fit")] == pytest.approx(
        [0.56] * 2
    )


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:Energy. Requests that belong to no known pod")
@pytest.mark.parametrize(
    ("columns", "kwh"),
    [({"gpu": [0, 2]}, 0.02), ({"state": ["ready", "not_ready"]}, 0.2), ({"foreign:cpu_milli": [0, 500]}, 0.2)],
)
@pytest.mark.filterwarnings("ignore:Energy. The gpu usage")
def test_empty_power_includes_gpus_and_needs_a_ready_node_without_unknown_pods(columns, kwh):
    power = {**SLEEPING, "gpu_idle_watts": 50, "gpu_max_watts": 250}
    run = run_with(Energy(power), nodes=NODES | columns)
    assert column(run.frames.energy, "energy_kwh") == pytest.approx({"a": 0.4, "b": kwh})


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:Energy. The CPU usage")
@pytest.mark.parametrize(("kind", "kwh"), [("DaemonSet", 0.02), ("ReplicaSet", 0.2)])
def test_running_daemon_pod_of_a_cluster_leaves_its_node_empty(kind, kwh):
    status = {"allocatable": {"cpu": 10, "memory": "16Gi", "pods": 110}}
    owner = {"apiVersion": "apps/v1", "kind": kind, "name": "agent", "controller": True}
    pod = {"metadata": {"name": "p", "ownerReferences": [owner]}, "spec": {"nodeName": "b", "containers": [{}]}}
    nodes = [{"kind": "Node", "metadata": {"name": name}, "status": status} for name in "ab"]
    cluster = k8slab.Cluster.from_kubernetes([*nodes, {"kind": "Pod", **pod}])
    web = Deployment("web", {"cpu": 1}, load=Load(cpu=1))
    run = k8slab.Simulation(cluster, web, policy="first-fit", reporters=[Energy(SLEEPING)]).run("2h")
    assert column(run.frames.energy, "energy_kwh")["b"] == pytest.approx(kwh)


def test_node_group_without_a_curve_is_refused_before_the_run():
    small, large = (
        k8slab.simulation.InstanceType(name=name, resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=1)
        for name in ("small", "large")
    )
    groups = [
        k8slab.simulation.NodeGroup(name="base", instance_type=small, initial=1),
        k8slab.simulation.NodeGroup(name="extra", instance_type=large),
    ]

    def simulation(*node_types):
        return k8slab.Simulation(
            k8slab.simulation.cluster_of(groups),
            Deployment("web", {"cpu": 3}, replicas=2),
            autoscalers=[k8slab.simulation.ClusterAutoscaler(groups)],
            reporters=[Energy({"node_type": node_types, "idle_watts": 50, "max_watts": 100})],
        )

    with pytest.raises(InputError, match="no row for 'large' or 'extra'"):
        simulation("small")
    for name in "large", "extra", "*":
        assert len(simulation("small", name).reporters) == 1


@pytest.mark.long
@pytest.mark.parametrize("warmup_s", [120, 300, 420])
def test_load_of_the_warmup_does_not_count_in_the_step_in_which_it_ends(warmup_s):
    web = on_a("web", 10, 0)
    web = dataclasses.replace(web, load=pd.Series([10, 2.5], index=[0, warmup_s]))
    curve = LINEAR | {"watts_at_25": 200}
    with warnings.catch_warnings(action="ignore", category=InputWarning):
        run = run_with(Energy(curve, carbon=500), web, warmup=warmup_s)
        whole = run_with(Energy(curve, carbon=500), web)
    # One node is at a quarter of its load, and the other is idle.
    kwh = (200 + 100) * (7200 - warmup_s) / 3.6e6
    assert (run.metrics["energy"][0], run.metrics["carbon"][0]) == pytest.approx((kwh, kwh / 2))
    assert column(run.frames.energy_by_workload, "energy_kwh")["web"] == pytest.approx(kwh * 2 / 3)
    assert run.frames.power.equals(whole.frames.power)

"""Each built-in metric of a run has one definition, with the unit that the run gives it."""

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis import Elasticity, Energy, ResponseTime, Traffic
from k8slab.domain.metrics.run_metrics import DEFINITIONS, METRIC_GROUPS
from k8slab.domain.metrics.study_metrics import definition_of


def assert_defined(run):
    assert [name for name in run.metrics if definition_of(name) is None] == []
    assert [name for name, (_, unit) in run.metrics.items() if definition_of(name).unit != unit] == []


def cluster():
    return k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 8, "memory": "32Gi", "gpu": 1, "label:tier": "spot"})


@pytest.mark.long
def test_summary_has_the_label_of_each_metric():
    run = k8slab.Simulation(cluster(), sim.Deployment("web", {"cpu": 1})).run("1m")
    summary = run.summary()
    assert list(summary) == ["metric", "value", "unit", "label"]
    rows = summary.set_index("metric").loc[["pending_mean", "waiting_mean", "faults_told"], ["unit", "label"]]
    assert rows.to_numpy().tolist() == [
        ["s", "mean wait time"],
        ["pods", "mean pending pods"],
        ["count", "injected faults"],
    ]
    assert_defined(run)


def test_no_two_metrics_share_a_name_or_a_label():
    metrics = [metric for group in METRIC_GROUPS for metric in group.metrics]
    assert len(DEFINITIONS) == len({metric.label for metric in metrics}) == len(metrics)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")  # only the names and units matter here
def test_metrics_of_services_are_defined():
    web = sim.Deployment("web", {"cpu": 1}, replicas=2, load=sim.Load(cpu=1))
    simulation = k8slab.Simulation(
        cluster(),
        web,
        autoscalers=[sim.Karpenter()],
        faults=[
            sim.SpotInterruptions(per_hour=0.2, nodes={"tier": "spot"}),
            sim.ListedFailures(events=[{"at": "1m", "node": "a"}]),
        ],
        updates=[sim.WorkloadUpdate("web", at="2m", startup="5s")],
        namespaces=[sim.Namespace(name="default")],
        usage=sim.Usage(),
        store=sim.Store(),
        reporters=[
            Elasticity("web", name="web_elasticity"),
            ResponseTime("web", cpu_time="20ms", goal="200ms"),
            Energy({"node_type": ["*"], "idle_watts": 40, "max_watts": 130}, {"time": [0], "carbon_intensity": [400]}),
            Traffic({"source": ["web"], "destination": "web", "bytes_per_second": "5 MB/s"}, price_between_zones=0.02),
        ],
    )
    assert_defined(simulation.run("10m"))


@pytest.mark.long
def test_metrics_of_jobs_are_defined():
    assert_defined(k8slab.replay(k8slab.datasets.example_trace(jobs=5), queues=["easy"], workers=1).runs["easy"])

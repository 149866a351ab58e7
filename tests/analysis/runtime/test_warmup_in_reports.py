"""A report's tables, and the totals in plots, cover what the metrics cover. The warm-up here ends at 600 s."""

import html
import re

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.kueue.reporter import KueueReporter
from k8slab.errors import InputError
from tests.support.kueue.manifests import jobs, two_teams

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]
NODES = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 4, "memory": "16Gi"})
WEB = sim.Deployment("web", {"cpu": 1}, replicas=2, labels={"image": "web:1"})


def tables_of(run, folder):
    page = run.to_html(folder / "report.html").read_text(encoding="utf-8")
    return html.unescape("".join(re.findall(r"<table.*?</table>", page, re.DOTALL)))


def texts_of(ax):
    return " ".join(text.get_text() for text in ax.figure.findobj(lambda artist: hasattr(artist, "get_text")))


@pytest.mark.usefixtures("undrawn")
@pytest.mark.parametrize("settings", [{}, {"queue": "fcfs"}], ids=["pods", "jobs"])
def test_waits_of_the_warmup_are_in_no_table(settings, tmp_path):
    pods = {"pod": ["first", "early-1", "early-2", "late"], "submit_s": [0, 1, 2, 2900], "duration_s": 1000}
    workload = k8slab.Workload.from_frame(pods | {"cpu": 4, "memory": "1Gi"})
    node = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "16Gi"})
    simulation = k8slab.Simulation(node, workload, **settings)
    run = simulation.replaced(warmup=600).run("completion", progress=False)
    assert run.longest_waits()[["name", "wait_s"]].to_numpy().tolist() == [["late", 100]]
    assert run.wait_causes()["wait_s"].sum() == run.wait_causes(samples="all")["wait_s"].sum() == 100
    assert "late" in str(run.explain())
    assert "early-" not in tables_of(run, tmp_path)
    # A pod of the warm-up can still be explained by name, and the explorer has the cause of each wait.
    assert "early-2" in str(run.explain("early-2"))
    assert set(run.wait_checks.pod_row) == {1, 2, 3}
    assert "early-2" in tables_of(simulation.run("completion", progress=False), tmp_path)


@pytest.mark.usefixtures("undrawn")
def test_plots_of_failures_leave_out_the_outage_of_the_warmup(tmp_path):
    outages = [{"at": 60, "duration": 120, "node": "a"}, {"at": 900, "duration": 120, "node": "b"}]
    simulation = k8slab.Simulation(NODES, WEB, faults=[sim.ListedFailures(events=outages)], warmup=600)
    run = simulation.run(1200, progress=False)
    assert len(run.recoveries) == 2
    assert len(run.plot.recoveries().get_yticks()) == run.metrics["recoveries_completed"][0] == 1
    run.save(tmp_path / "run")
    for result in run, k8slab.load(tmp_path / "run"):
        assert re.search(r"\(0 of 1\)", shown := texts_of(result.plot.detectors()))
        assert "1 node outage." in shown
    with pytest.raises(InputError, match="warm-up"):
        simulation.run(800, progress=False).plot.recoveries()


class ScaleAt:
    period = "1m"

    def reconcile(self, cluster, actions):
        if replicas := {60: 3, 120: 4, 660: 5}.get(cluster.time_s):
            actions.scale("web", replicas)


@pytest.mark.usefixtures("undrawn")
def test_scaling_rollouts_and_pulls_of_the_warmup_count_nowhere(tmp_path):
    settings = {
        "controllers": [ScaleAt()],
        "updates": [sim.WorkloadUpdate("web", at=200, startup=5)],
        "start_delays": sim.ImagePulls({"web:1": "1G"}, bytes_per_second="100M"),
    }
    run = k8slab.Simulation(NODES, WEB, warmup=600, **settings).run(900, progress=False)
    assert run.metrics["scaling_actions"][0] == 1
    assert "1 scaling event." in texts_of(run.plot.autoscaling().axes[0])
    assert "from 4 to 5 replicas" in run.text
    assert [label.get_text() for label in run.plot.start_delays().get_yticklabels()] == ["image, held (1)"]
    assert len(run.frames.rollouts) == 1
    assert "min_ready" not in tables_of(run, tmp_path).replace(" ", "_")


def test_table_of_cluster_queues_has_only_the_later_jobs():
    workload = jobs(("early", "a", 0, 100, 1), ("late", "a", 700, 100, 1))
    run = k8slab.Simulation(NODES, workload, kueue=sim.Kueue(two_teams()), warmup=600).run("completion")
    waits, *_ = KueueReporter().sections(run)
    assert waits.table["jobs"].tolist() == ["1"]

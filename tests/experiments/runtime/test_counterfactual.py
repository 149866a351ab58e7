"""Counterfactual runs: what stays constant, and the statistics of paired runs."""

from contextlib import contextmanager

import numpy as np
import pandas as pd
import pytest

from k8slab import Cluster, Simulation, Workload
from k8slab.analysis.frames import check_frame
from k8slab.analysis.trials.statistics import bootstrap_mean
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError, Interrupted
from k8slab.experiments.runtime import counterfactual as module
from k8slab.simulation import Deployment, DisruptionBudget, Drain, Exponential, Health, NodeFailures, PodStream, Poisson
from k8slab.simulation.namespaces import Namespace, Quota
from k8slab.simulation.pod_autoscaling.horizontal import HorizontalAutoscaler
from k8slab.simulation.workloads.usage import Load

CLUSTER = Cluster.synthetic(nodes=6, zones=2, seed=0)
SHAPES = Workload.synthetic(pods=20, classes=3, cluster=CLUSTER, seed=0)
PARTS = [
    PodStream("batch", SHAPES, Poisson("20s"), Exponential("10m")),
    Deployment("web", {"cpu": "500m", "memory": "256Mi"}, replicas=3, load=Load("3", swing=0.5, period="1h")),
]


@pytest.fixture(scope="module")
def run():
    return Simulation(
        CLUSTER,
        PARTS,
        seed=5,
        autoscalers=[HorizontalAutoscaler("web", 2, 9)],
        faults=[NodeFailures(mtbf="3h", repair="10m")],
        health=Health(
            budgets=[DisruptionBudget(name="web", workload="web", max_unavailable=1)],
            drains=[Drain(node="node-2", at="20m", uncordon="10m")],
        ),
        namespaces=[Namespace(quotas=[Quota(hard={"pods": 400})])],
    ).run("1h")


@pytest.fixture(scope="module")
def found(run):
    return run.counterfactual(policy="most-allocated", seeds=3)


@pytest.mark.long
@pytest.mark.compiled
def test_counterfactual_changes_only_the_policy(run, found):
    base, other = run.simulation, found.other.simulation
    assert (base.policy.name, other.policy.name) == ("kube-default", "most-allocated")
    for name in ("cluster", "parts", "autoscalers", "faults", "health", "store", "namespaces", "priority_classes"):
        assert getattr(base, name) == getattr(other, name), name
    assert (base.seed, found.other.until_ns) == (other.seed, run.until_ns)
    # Both runs have the same failures, arrivals and controllers.
    pd.testing.assert_frame_equal(run.frames.faults, found.other.frames.faults)
    arrived = [one.frames.pods.query("workload.isna()")[["pod", "arrived_s"]] for one in (run, found.other)]
    pd.testing.assert_frame_equal(*arrived)
    loops = [[loop.name for loop in one._world.calendar.controllers] for one in (run, found.other)]
    assert loops[0] == loops[1]
    assert {"admission", "node-health", "evictor", "drains"} <= set(loops[1])
    assert (found.other.frames.healing["action"] == "drain").any()


@pytest.mark.long
@pytest.mark.compiled
def test_differences_are_paired_by_seed(run, found):
    check_frame("counterfactual", found.frame)
    rows = found.frame.set_index("metric")
    # With one seed, there is no time to recover.
    times = ["recovery_mean", "recovery_max", "recovery_mean_low", "recovery_max_low", "recovery_mean_of_failures"]
    assert rows.loc[rows["pairs"] != 3, "pairs"].to_dict() == dict.fromkeys([*times, "detection_delay_mean"], 2)
    metric = "cpu_requested_mean"
    alone = [
        [
            Simulation(
                CLUSTER,
                PARTS,
                policy=policy,
                seed=seed,
                autoscalers=run.simulation.autoscalers,
                faults=run.simulation.faults,
                health=run.simulation.health,
                namespaces=run.simulation.namespaces,
            )
            .run("1h")
            .metrics[metric][0]
            for seed in (5, 6, 7)
        ]
        for policy in ("kube-default", "most-allocated")
    ]
    gaps = np.array(alone[1]) - np.array(alone[0])
    expected = bootstrap_mean(gaps)
    assert rows.loc[metric, ["base", "other"]].tolist() == [np.mean(alone[0]), np.mean(alone[1])]
    assert rows.loc[metric, ["difference", "low", "high"]].tolist() == pytest.approx(
        [expected.mean, expected.low, expected.high]
    )
    assert rows.loc[metric, "verdict"] == "too few seeds"
    assert rows.loc["pods_arrived", "verdict"] in ("equal", "too few seeds")
    assert "3 pairs" in repr(found)


@pytest.mark.long
def test_single_pair_has_no_interval(run):
    same = run.counterfactual()
    assert (same.frame["difference"].fillna(0) == 0).all()
    # The run draws failures, so a harm that none of them caused is not known to be equal.
    assert set(same.frame["verdict"]) <= {"equal", "not distinguishable", ""}
    assert same.frame.set_index("metric").loc["pods_arrived", "verdict"] == "equal"
    other = run.counterfactual(policy="most-allocated").frame
    assert other.query("verdict == 'too few seeds'")["low"].isna().all()
    with pytest.raises(InputError, match="seeds=0; expected an integer, 1 or more"):
        run.counterfactual(seeds=0)


@pytest.mark.long
def test_progress_counts_the_time_of_all_runs(run, monkeypatch):
    bars = []

    @contextmanager
    def recorded(label, total, *, show, percent):
        class Bar:
            reached = 0

            def set_completed(self, done):
                assert done >= self.reached, "progress must not decrease"
                self.reached = done

            def tick(self):
                pass

        bar = Bar()
        bars.append((label, total, show, bar))
        yield bar

    monkeypatch.setattr(module, "progress_bar", recorded)
    run.counterfactual(policy="most-allocated", seeds=2, progress=True)
    ((label, total, show, bar),) = bars
    assert (label, total, show) == ("simulating 3 runs of 1h", 3 * run.until_ns, True)
    # Progress ends at the time of the last event.
    assert 0.9 * total < bar.reached <= total


@pytest.mark.long
def test_ctrl_c_keeps_complete_pairs(run, monkeypatch):
    class Bar:
        def tick(self):
            pass

        def set_completed(self, done):
            if done > 1.5 * 3600 * SECOND_NS:
                raise KeyboardInterrupt

    @contextmanager
    def pressing(label, total, *, show, percent):
        yield Bar()

    monkeypatch.setattr(module, "progress_bar", pressing)
    with pytest.raises(Interrupted, match="after 1 of 4 pairs") as caught:
        run.counterfactual(policy="most-allocated", seeds=4)
    assert (caught.value.partial.frame["pairs"] == 1).all()


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_report_says_which_parts_show_only_the_first_seed(run, tmp_path, monkeypatch):
    monkeypatch.setattr("k8slab.experiments.runtime.report._sections", lambda run: [])
    against = run.counterfactual(policy="best-fit", seeds=2, workers=1, progress=False)
    page = run.to_html(tmp_path / "report.html", against=against).read_text(encoding="utf-8")
    assert "With kube-default and seed 5" in page
    assert "The plots over time and the pod table show only that run." in page
    assert "and 2 seeds (5 and 6)" in page
    assert "show only" not in run.to_html(tmp_path / "report.html").read_text(encoding="utf-8")

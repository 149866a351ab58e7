"""The frame, the plot and the report section of a vertical autoscaler's recommendations."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.analysis import Reporter
from k8slab.application.pod_autoscaling.recommendation_log import RecommendationLog
from k8slab.errors import InputError, UnknownName
from k8slab.simulation import Deployment, VerticalAutoscaler
from tests.support.simulation.overcommit import by_container, nodes

WEB = Deployment("web", {"cpu": "2", "memory": "4Gi"}, replicas=2)
USAGE = pd.DataFrame({"workload": ["web"], "cpu": "400m", "memory": "1600Mi"})


class OwnFrame(Reporter):
    def frames(self, run):
        return {"recommendations": pd.DataFrame({"advice": ["less"]})}


def simulated(until=181, usage=USAGE, **options):
    options.setdefault("autoscalers", [VerticalAutoscaler("web", "off")])
    return k8slab.Simulation(nodes(), WEB, usage=usage, **options).run(until)


@pytest.mark.long
def test_mode_off_has_targets_and_bounds():
    run = simulated()
    last = run.frames.recommendations.iloc[-1]
    assert last[["time_ns", "autoscaler", "workload", "container"]].tolist() == [180e9, "web-size", "web", ""]
    assert last[["target_cpu_milli", "target_memory_bytes"]].tolist() == [476, 1_939_879_381]
    # Two minutes of history are 1/720 of a day.
    assert last[["lower_cpu_milli", "upper_cpu_milli"]].tolist() == [int(476 / 1.72**2), 476 * 721]
    assert run.frames.right_sizing.empty


def test_log_keeps_new_targets_larger_moves_of_a_bound_and_the_last_minute():
    log = RecommendationLog(1)
    for minute, (target, upper) in enumerate([(500, 1000), (500, 992), (500, 985), (501, 985), (501, 984), (501, 983)]):
        amounts = np.array([target, 100, upper, target]).repeat(2).reshape(1, 1, 4, 2)
        log.add(minute, np.array([[True]]), amounts)
    assert log.rows().at_ns.tolist() == [0, 2, 3, 5]


@pytest.mark.long
def test_plot_says_why_there_is_nothing_to_draw():
    with pytest.raises(InputError, match="no recommendation"):
        simulated(30).plot.recommendations()
    with pytest.raises(InputError, match="no vertical autoscaler"):
        simulated(30, autoscalers=[], reporters=[OwnFrame()]).plot.recommendations()
    with pytest.raises(UnknownName, match="web"):
        simulated(61).plot.recommendations("wep")


@pytest.mark.long
@pytest.mark.parametrize("reporters", [[], [OwnFrame()]])
def test_saved_run_has_the_frame_the_plot_and_the_section(tmp_path, undrawn, reporters):
    run = simulated(usage=by_container({"main": ("200m", "300Mi"), "proxy": ("3m", "20Mi")}), reporters=reporters)
    run.save(tmp_path / "run")
    loaded = k8slab.load(tmp_path / "run")
    name = "k8slab.recommendations" if reporters else "recommendations"
    pd.testing.assert_frame_equal(loaded.frames[name], run.frames[name])
    cpu, _ = loaded.plot.recommendations().axes
    assert [patch.get_data().values[-1] for patch in cpu.patches[::2]] == [0.247, 0.012]
    loaded.to_html(tmp_path / "report.html")
    text = (tmp_path / "report.html").read_text()
    assert "Vertical autoscaling" in text
    assert "125 MiB" in text.replace("\u00a0", " ")

"""The warm-up of a run."""

import math

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis import Reporter
from k8slab.errors import InputError
from tests.support.simulation.mmc_queue import NODE, SERVERS, queue


@pytest.mark.long
def test_waits_agree_with_erlangs_formula():
    offered = 0.7 * SERVERS
    all_busy = offered**SERVERS / math.factorial(SERVERS) / 0.3
    waiting = all_busy / (all_busy + sum(offered**k / math.factorial(k) for k in range(SERVERS)))
    run = queue(0.7, warmup="2h").run("60d", progress=False)
    assert run.metrics["pending_mean"][0] == pytest.approx(waiting * 100 / (SERVERS - offered), rel=0.05)
    assert run.metrics["running_mean"][0] == pytest.approx(offered, rel=0.01)
    assert run.metrics["backlog_grows"][0] == 0


@pytest.mark.long
def test_texts_and_plots_state_the_warmup_and_the_backlog(tmp_path):
    run = queue(1.5, warmup="1h").run("8h", progress=False)
    run.save(tmp_path / "run")
    for result in run, k8slab.load(tmp_path / "run"):
        assert result.text.startswith("The backlog")
        assert result._backlog.words in result.text
        assert result.text.endswith("a warm-up of 1h.")
        assert "warm-up" in result.methods()
        (shade,) = (patch for patch in result.plot.timeline().patches if patch.get_gid() == "warm-up")
        assert shade.get_width() == 1


def test_warmup_that_leaves_no_time_or_no_arrivals_is_refused():
    with pytest.raises(InputError, match="leaves nothing of a run of 1h"):
        queue(0.5, warmup="1h").run("1h")
    pods = k8slab.Workload.from_frame(pd.DataFrame({"pod": ["a"], "cpu": 1, "memory": "1Gi", "duration_s": 600}))
    with pytest.raises(InputError, match="leaves no arrivals"):
        k8slab.Simulation(NODE, pods, warmup="1m").run("completion")
    service = k8slab.Simulation(NODE, sim.Deployment("web", {"cpu": 1}), warmup="15m").run("1h")
    assert service.metrics["replica_hours"][0] == 0.75


def test_reporter_reads_the_window():
    class Late(Reporter):
        def metrics(self, run):
            return {"late": (int((run.frames.pods["arrived_s"] >= run.simulation.warmup).sum()), "count")}

    whole, steady = (queue(0.5, warmup=warmup, reporters=[Late()]).run("1h").metrics for warmup in (None, "30m"))
    assert steady["late"] == steady["pods_arrived"] < whole["late"] == whole["pods_arrived"]


def test_stepped_run_keeps_the_warmup():
    simulation = queue(0.9, warmup="1h")
    stepped = simulation.start("3h", progress=False).advance("30m").finish()
    assert stepped.metrics == simulation.run("3h", progress=False).metrics

"""The warm-up of a run, and the flag for a growing backlog."""

import heapq
import math

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis import Reporter
from k8slab.analysis.runtime.steady_state import backlog_grows
from k8slab.errors import InputError
from tests.support.simulation.mmc_queue import NODE, SERVERS, queue


def waits_of(arrival_s, rng, outage=(0, 0)):
    free_s = [0.0] * SERVERS
    waits_s = []
    for at_s, length_s in zip(arrival_s, rng.exponential(100, len(arrival_s)), strict=True):
        start_s = max(at_s, free_s[0])
        start_s = outage[1] if outage[0] <= start_s < outage[1] else start_s
        heapq.heapreplace(free_s, start_s + length_s)
        waits_s.append(start_s - at_s)
    return np.array(waits_s)


def flagged_share(load, *, warmup=0.0, outage=(0, 0), swing=0.0):
    """Return the share of 200 M/M/4 queues of 1,000 jobs that are flagged. Times are shares of the whole length."""
    flags = []
    for seed in range(200):
        rng = np.random.default_rng(seed)
        arrival_s = rng.exponential(100 / (SERVERS * load), 1000).cumsum()
        end_s = arrival_s[-1]
        arrival_s += swing * end_s / (2 * np.pi) * np.sin(2 * np.pi * arrival_s / end_s)
        flags.append(backlog_grows(arrival_s, waits_of(arrival_s, rng, np.multiply(outage, end_s)), warmup * end_s))
    return np.mean(flags)


def test_rule_separates_overload_from_high_load_peaks_and_outages():
    assert flagged_share(0.9) <= 0.02
    assert flagged_share(1.2) >= 0.85
    assert flagged_share(1.2, warmup=0.2) >= 0.75
    assert flagged_share(0.8, swing=0.6) <= 0.02
    for outage in (0.1, 0.3), (0.45, 0.7), (0.8, 0.95):
        assert flagged_share(0.7, outage=outage) <= 0.02
    # A large cluster takes long to fill, and then its backlog rises steadily.
    arrival_s = np.arange(1000.0)
    assert backlog_grows(arrival_s, (arrival_s - 400).clip(0) / 5)
    assert not backlog_grows(np.zeros(100), np.arange(100.0))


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
        assert result.text.startswith("The backlog grew")
        assert "before the end of the run cut their waits short" in result.text
        assert result.text.endswith("a warm-up of 1h.")
        assert "warm-up" in result.methods()
        (shade,) = (patch for patch in result.plot.timeline().patches if patch.get_gid() == "warm-up")
        assert shade.get_width() == 1


@pytest.mark.long
def test_sweep_says_whose_backlog_grows_and_gives_no_percentage():
    def study(load, seed):
        return queue(load, seed=seed).run("8h", progress=False)

    result = k8slab.sweep(study, {"load": [1.5, 0.5]}, seeds=6, workers=1, progress=False)
    text = result.answer("pending_mean")
    assert "The backlog grows with load=1.5" in text
    assert "keep" not in text
    assert "%" not in text.replace("95 % CI", "")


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

"""A warm-up changes no event, and each metric of a random study covers only what follows it."""

import re

import numpy as np
import pytest

from k8slab.errors import InputError
from k8slab.units import duration_ns
from tests.laws.building import simulation_of
from tests.laws.studies import draw

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]
# Those of the whole run, without those of a run that ends with the warm-up.
TOTALS = re.compile(
    r"pods_(arrived|placed|ended|evicted|requeued|refused|descheduled|moved)|restarts|attempts|\w+_told|replica_hours"
    r"|scaling_actions|node_hours|cost\w*|nodes_(launched|removed)|launches_failed|spot_interruptions|oom_kills"
    r"|memory_evictions|lost_replica_seconds|leader\w+|idle_memory_gib_hours|moves_failed|move_downtime|bind_conflicts"
)
# The same holds for their integrals.
MEANS = re.compile(r"(running|waiting|nodes_ready|nodes_occupied)_mean|scheduler_busy_percent")


def values(run):
    return {name: value for name, (value, _) in run.metrics.items()}


@pytest.mark.parametrize("seed", range(12))
def test_metrics_cover_only_the_time_after_the_warmup(seed):
    study = draw(seed)
    simulation = simulation_of(study)
    end_ns = duration_ns(study["until"])
    start_ns = end_ns // 3 + 7
    whole, start = (simulation.run(f"{until_ns}ns", progress=False) for until_ns in (end_ns, start_ns))
    try:
        steady = simulation.replaced(warmup=f"{start_ns}ns").run(f"{end_ns}ns", progress=False)
    except InputError:
        assert not (whole.frames.pods["arrived_s"] > start_ns / 1e9).any() or (
            whole.frames.jobs["submit_s"].max() < start_ns / 1e9
        )
        return
    for name in "pods", "pod_intervals", "healing", "node_scaling":
        assert steady.frames[name].equals(whole.frames[name]), name
    total, early, late = values(whole), values(start), values(steady)
    expected = {name: total[name] - early.get(name, 0) for name in filter(TOTALS.fullmatch, late)}
    for name in filter(MEANS.fullmatch, late):
        expected[name] = (end_ns * total[name] - start_ns * early[name]) / (end_ns - start_ns)
    waits_s = whole.frames.pods.query(f"arrived_s >= {start_ns / 1e9}")["pending_s"]
    expected |= {"pending_mean": waits_s.mean(), "pending_max": waits_s.max()}
    if whole.reports_jobs:
        expected |= {name: value for name, (value, _) in whole.job_metrics(f"{start_ns}ns").items()}
    wrong = {name: (late[name], value) for name, value in expected.items() if not is_close(late[name], value)}
    assert not wrong
    assert "warm-up" in steady.text


def is_close(value, expected):
    return np.isclose(value, expected, rtol=1e-6, atol=1e-6, equal_nan=True)

"""A warm-up changes no event, and every metric covers only what follows it.

Each metric has a rule that derives its value from the run without a warm-up, and from that run cut short at the end of
the warm-up. test_warmup.py checks that no metric lacks one.
"""

import re
from functools import cached_property

import numpy as np

import k8slab
from tests.laws.evidence import differ, frames_differ
from tests.laws.facts import Described
from tests.laws.registry import law

# These frames hold the totals of a reporter, and so they cover the same time as its metrics.
TOTAL_FRAMES = ("energy", "energy_by_workload", "traffic", "response_time_total")
RULES = {}


def values_of(run):
    return {name: value for name, (value, _) in run.metrics.items()}


class Split:
    """The metrics of a `whole` run, of its `early` part, and of its `late` part, which a warm-up leaves."""

    def __init__(self, run, start_s):
        self.run = run
        self.start_s = start_s
        self.end_s = run.until_ns / 1e9
        self.steady = run.simulation.replaced(warmup=start_s).run(self.end_s, progress=False)
        # The draws of a shorter run can differ, but not those of a stepped run that is cut short.
        stepped = run.simulation.start(self.end_s, progress=False).advance(start_s)
        self.whole = values_of(run)
        self.early = values_of(k8slab.Run(run.simulation, stepped._world, 0.0))
        self.late = values_of(self.steady)

    def rows(self, frame, column):
        frame = self.run.frames[frame]
        return frame[frame[column] >= self.start_s * (1e9 if column.endswith("_ns") else 1)]

    @cached_property
    def job_metrics(self):
        return {name: value for name, (value, _) in self.run.job_metrics(self.start_s).items()}

    def differs(self, name, expected, tolerance=1e-5):
        """Compare a late metric. Some are omitted if they are 0."""
        return differ(self.late.get(name, 0), expected, tolerance)

    def violations(self):
        for name, frame in self.run.frames.items():
            if name not in TOTAL_FRAMES:
                yield "events", (found := frames_differ(self.steady.frames[name], frame)) and f"{name}: {found}"
        for name in self.whole | self.late:
            if check := rule_of(name):
                yield name, check(self, name)


def rule(pattern):
    def register(function):
        RULES[re.compile(pattern)] = function
        return function

    return register


def rule_of(name):
    return next((function for pattern, function in RULES.items() if pattern.fullmatch(name)), None)


def statistic(values, name):
    kind = name.removesuffix("_low").rpartition("_")[2]
    return values.quantile(int(kind[1:]) / 100) if kind.startswith("p") else values.agg(kind)


@rule(
    r"pods_(arrived|placed|ended|evicted|requeued|refused|descheduled|moved)|restarts|attempts|\w+_told|replica_hours"
    r"|scaling_actions|node_hours|cost\w*|nodes_(launched|removed)|launches_failed|spot_interruptions|oom_kills"
    r"|memory_evictions|lost_replica_seconds|leader\w+|idle_memory_gib_hours|moves_failed|move_downtime|bind_conflicts"
    r"|commits|false_alarms|energy|carbon|traffic_\w+"
)
def total(x, name):
    is_stepped = name.startswith(("energy", "carbon", "traffic"))  # The warm-up may end within a time bin.
    tolerance = 1e-4 * x.whole[name] if is_stepped else 1e-5
    return x.differs(name, x.whole.get(name, 0) - x.early.get(name, 0), tolerance)


def weighted(x, name, whole, early):
    return (whole * x.whole[name] - early * x.early[name]) / (whole - early)


@rule(r"(running|waiting|nodes_ready|nodes_occupied)_mean|scheduler_busy_percent|elasticity_\w+")
def mean_over_time(x, name):
    return x.differs(name, weighted(x, name, x.end_s, x.start_s))


@rule(r"unavailable_(after_start_)?mean")
def mean_over_replica_hours(x, name):
    if not (x.early.get("replica_hours") and x.late.get("replica_hours")):
        return ""
    return x.differs(name, weighted(x, name, x.whole["replica_hours"], x.early["replica_hours"]))


@rule(
    r"\S+_(requested|used)_mean|(overload|overload_after_start|unrequested_load|misrouted_traffic|downtime|cpu_throttled"
    r"|nodes_overloaded|unserved_replicas|unserved_load|cordoned|image_miss|file_miss|cold_start)_percent"
)
def share(x, name):
    """A share of the whole run lies between those of its parts, and equals one only if it equals both."""
    early, whole, late = (part.get(name, 0) for part in (x.early, x.whole, x.late))
    if abs(early - whole) < 0.05 or np.isnan([early, late]).any():  # Varying loads are sampled.
        return ""
    return "" if (whole - early) * (late - whole) > 0 else f"early {early}, whole {whole}, late {late}"


@rule(r"pending_\w+")
def wait_of_pods(x, name):
    return x.differs(name, statistic(x.rows("pods", "arrived_s").pending_s, name))


@rule("pods_never_placed")
def unplaced_pods(x, name):
    return x.differs(name, x.rows("pods", "arrived_s").bound_s.isna().sum())


@rule(
    r"jobs_(submitted|completed|unfinished|too_large|stranded)|(wait|total_wait|jct|bounded_slowdown|overhead)_\w+"
    r"|makespan|\S+_utilization|jain_\w+|finish_time_fairness_\w+|deadline_misses|job_\w+|lost_[cg]pu_hours"
    r"|useful_work_percent|workflows?_\w+"
)
def of_jobs(x, name):
    jobs = x.run.frames.jobs
    jobs = jobs[jobs.submit_s >= x.start_s]
    column = name.rpartition("_")[0]
    if column in ("wait", "jct") and (jobs.status == "completed").all():
        return x.differs(name, statistic(jobs[f"{column}_s"], name))
    return x.differs(name, x.job_metrics.get(name, 0))


@rule(r"recover(y_(mean|max)(_low)?|ies_(completed|unfinished))")
def of_recoveries(x, name):
    rows = x.rows("recoveries", "start_s")
    if name.startswith("recoveries"):
        return x.differs(name, (rows.recovery_s.isna() == name.endswith("unfinished")).sum())
    times_s = rows.recovery_s.fillna(x.end_s - rows.start_s) if name.endswith("_low") else rows.recovery_s
    return x.differs(name, statistic(times_s, name))


@rule(r"recoveries_of_false_alarms|recovery_mean_of_failures")
def of_recoveries_by_cause(x, name):
    rows = x.rows("recoveries", "start_s")
    is_false = rows.cause == "heartbeats"
    elapsed_s = rows.recovery_s.fillna(x.end_s - rows.start_s)
    return x.differs(name, is_false.sum() if name.endswith("alarms") else elapsed_s[~is_false].mean())


@rule(r"rollouts_\w+")
def of_rollouts(x, name):
    return x.differs(name, (x.rows("rollouts", "start_s").state == name.removeprefix("rollouts_")).sum())


@rule("pods_moved_back")
def of_descheduled_pods(x, name):
    return x.differs(name, x.rows("descheduled", "time_s").moved_back.sum())


@rule(r"(quota|node)_wait_mean")
def of_kueue(x, name):
    return x.differs(name, x.rows("kueue_jobs", "submit_s")[name.replace("mean", "s")].mean())


@rule(r"response_time_(mean|\w+_percent)")
def mean_over_requests(x, name):
    bins = x.rows("response_time", "start_s")
    values = bins[name.removeprefix("response_time_").replace("mean", "mean_ms")]
    return x.differs(name, np.average(values, weights=bins.requests))


@law(Described, share=0.4)
def warmup(x):
    start_s = round(x.end / 3, 3) + 0.0007
    if not (x.pods.arrived_s >= start_s).any() or (x.run.reports_jobs and not x.frames.jobs.submit_s.max() >= start_s):
        return  # The warm-up may be refused.
    yield from Split(x.run, start_s).violations()

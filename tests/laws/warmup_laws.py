"""A warm-up changes no event, and every metric covers only what follows it.

Each metric has a rule that derives its value from the run without a warm-up, and from that run cut short at the end of
the warm-up. test_warmup.py checks that no metric lacks one.
"""

import re
from functools import cached_property

import numpy as np

import k8slab
from tests.laws.evidence import differ, exceeds, frames_differ
from tests.laws.registry import law

# These frames hold the totals of a reporter, and so they cover the same time as its metrics.
TOTAL_FRAMES = ("energy", "energy_by_workload", "traffic", "response_time_total")
RULES = {}


def values_of(run):
    return {name: value for name, (value, _) in run.metrics.items()}


class Split:
    """The metrics of a `whole` run, of its `early` part, and of its `late` part, which a warm-up leaves.

    If `is_settled`, the outcome of all that begins during the warm-up is known at its end.
    """

    def __init__(self, run, start_s, *, is_settled=False):
        self.is_settled = is_settled
        self.run = run
        self.start_s = start_s
        self.end_s = run.until_ns / 1e9
        self.steady = run.simulation.replaced(warmup=start_s).run(self.end_s, progress=False)
        # The draws of a shorter run can differ, but not those of a stepped run that is cut short.
        stepped = run.simulation.start(self.end_s, progress=False).advance(start_s)
        self.whole = values_of(run)
        self.early_run = k8slab.Run(run.simulation, stepped._world, 0.0)
        self.early = values_of(self.early_run)
        self.late = values_of(self.steady)
        self.suspected_nodes = sum(node.state == "unknown" for node in stepped.view.nodes())

    def rows(self, frame, column):
        frame = self.run.frames[frame]
        return frame[frame[column] >= self.start_s * (1e9 if column.endswith("_ns") else 1)]

    @cached_property
    def job_metrics(self):
        return {name: value for name, (value, _) in self.run.job_metrics(self.start_s).items()}

    @cached_property
    def has_started(self):
        """Whether all workloads were up early in the warm-up. Otherwise the early run cannot judge their starts."""
        pods = self.run.frames.pods.dropna(subset="workload")
        first_s = self.run.frames.availability.query("serving > 0").groupby("workload").time_s.min()
        times_s = [*pods.bound_s[pods.arrived_s < 1], *first_s.reindex(pods.workload.unique())]
        return all(time_s < self.start_s / 2 for time_s in times_s)

    def differs(self, name, expected, tolerance=1e-5):
        """Compare a late metric. Some are omitted if they are 0."""
        return differ(self.late.get(name, 0), expected, tolerance)

    def violations(self):
        for name, frame in self.run.frames.items():
            if name not in TOTAL_FRAMES:
                yield "events", (found := frames_differ(self.steady.frames[name], frame)) and f"{name}: {found}"
        for name in self.whole | self.late:
            check = rule_of(name)
            yield name, check(self, name) if check else "no rule says how a warm-up changes this metric"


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
    r"|commits|energy|carbon|traffic_\w+"
)
def total(x, name):
    is_stepped = name.startswith(("energy", "carbon", "traffic"))  # The warm-up may end within a time bin.
    tolerance = 1e-4 * x.whole[name] if is_stepped else 1e-5
    return x.differs(name, x.whole.get(name, 0) - x.early.get(name, 0), tolerance)


@rule(r"false_alarms")
def total_of_suspicions(x, name):
    """A suspicion that is false at the end of the warm-up becomes right if its node fails before it is lifted."""
    least = x.whole[name] - x.early[name]
    return exceeds(least, x.late[name]) or exceeds(x.late[name], least + x.suspected_nodes)


def weighted(x, name, whole, early):
    return (whole * x.whole[name] - early * x.early[name]) / (whole - early)


@rule(r"(running|waiting|nodes_ready|nodes_occupied)_mean|scheduler_busy_percent|elasticity_\w+")
def mean_over_time(x, name):
    return x.differs(name, weighted(x, name, x.end_s, x.start_s))


@rule(r"unavailable_(after_start_)?mean|unserved_replicas_percent")
def mean_over_replica_hours(x, name):
    if name != "unavailable_mean" and not x.has_started:
        return ""
    pods = x.run.frames.pods.dropna(subset="workload")
    if name == "unserved_replicas_percent" and ((pods.arrived_s < x.start_s) & (pods.bound_s > x.start_s)).any():
        return ""  # Only its binding shows that a pod has waited for a node's boot.
    if not (x.early.get("replica_hours") and x.late.get("replica_hours")):
        return ""
    return x.differs(name, weighted(x, name, x.whole["replica_hours"], x.early["replica_hours"]))


@rule(
    r"\S+_(requested|used)_mean|(overload|overload_after_start|unrequested_load|misrouted_traffic|downtime|cpu_throttled"
    r"|nodes_overloaded|unserved_load|cordoned|image_miss|file_miss|cold_start)_percent|response_time_(p9|throttled)\w+"
)
def share(x, name):
    """A share or a percentile of the whole run lies between those of its parts, and equals one only with both."""
    if name.startswith(("downtime", "overload_after_start")) and not x.has_started:
        return ""
    if name == "cordoned_percent" and len(x.run.frames.nodes.dropna(subset="removed_s")):  # It omits these nodes.
        return ""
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
    if jobs.empty:  # A run of services needs no job after its warm-up, but `job_metrics` does.
        return x.differs(name, 0 if x.run.metrics[name][1] == "count" else np.nan)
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
    is_false = rows.cause == "missed heartbeats"
    elapsed_s = rows.recovery_s.fillna(x.end_s - rows.start_s)
    return x.differs(name, is_false.sum() if name.endswith("alarms") else elapsed_s[~is_false].mean())


@rule(r"rollouts_\w+")
def of_rollouts(x, name):
    return x.differs(name, (x.rows("rollouts", "start_s").state == name.removeprefix("rollouts_")).sum())


@rule("pods_moved_back")
def of_descheduled_pods(x, name):
    return x.differs(name, x.rows("descheduled", "time_s").moved_back.sum())


@rule(r"(quota|node)_wait_mean|jobs_without_quota|kueue_preemptions")
def of_kueue(x, name):
    jobs, events = x.rows("kueue_jobs", "submit_s"), x.run.frames.kueue_events
    counts = {
        "jobs_without_quota": (jobs.state == "pending").sum(),
        "kueue_preemptions": ((events.event == "preempt") & events.job.isin(jobs.job)).sum(),
    }
    return x.differs(name, counts[name] if name in counts else jobs[name.replace("mean", "s")].mean())


@rule("detection_delay_mean|undetected_outages")
def of_outages(x, name):
    outages = x.rows("detections", "down_s")
    delays_s = outages.found_s - outages.down_s
    return x.differs(name, delays_s.mean() if name.endswith("mean") else delays_s.isna().sum())


@rule(r"start_delay_\w+|fetched_gib")
def of_starts(x, name):
    items = x.rows("start_delays", "bound_s")
    if name == "fetched_gib":
        is_finished = (items.outcome == "fetched") & (items.kind != "container") & (items.ready_s <= x.end_s)
        return x.differs(name, items.size_bytes[is_finished].sum() / 2**30)
    item = items.kind + items.name  # Each start has one row of its first item.
    starts = items[item == item.groupby(items.pod).transform("first")]
    return x.differs(name, statistic(starts.start_s - starts.bound_s, name) if len(starts) else 0)


@rule(r"commit_latency_\w+")
def of_writes(x, name):
    """No write waits longer than its commit. The frame lacks those that still wait at the end."""
    commits = x.rows("commits", "committed_ns")
    if commits.empty or (x.run.frames.leaderless.end_ns == x.run.until_ns).any():
        return ""
    return exceeds(x.late[name], (commits.committed_ns - commits.asked_ns).max() / 1e6)


@rule(
    r"failed_jobs|blocked_drains|replicas_given_up|spot_(pods_\w+|work_lost)|(completions|pods)_unfinished"
    r"|pods_disrupted|resizes_unapplied|nodes_overfilled_by_policy"
)
def count_of_outcomes(x, name):
    """These count by the start of an incident or a job, whose outcome may come after the warm-up."""
    return total(x, name) if x.is_settled else exceeds(x.late.get(name, 0), x.whole.get(name, 0))


@rule("backlog_grows")
def backlog(x, name):
    """A warm-up never hides the growth. To reveal it, many pods must arrive after the warm-up."""
    is_same = x.whole[name] or len(x.rows("pods", "arrived_s")) < 40
    return x.differs(name, x.whole[name]) if is_same else ""


@rule(r"response_time_(mean|\w+_percent)")
def mean_over_requests(x, name):
    bins = x.rows("response_time", "start_s")
    values = bins[name.removeprefix("response_time_").replace("mean", "mean_ms")]
    return x.differs(name, np.average(values, weights=bins.requests))


@rule(r"end_to_end_(mean|\w+_percent)")
def mean_over_finished_requests(x, name):
    """This holds if no request is overdue at either end."""
    whole, early = (run.frames.end_to_end.finished.sum() for run in (x.run, x.early_run))
    return x.differs(name, (x.whole[name] * whole - x.early[name] * early) / (whole - early))


@rule(r"end_to_end_p\d+")
def percentile_of_requests(x, name):
    """It lies between those of the steps."""
    by_step = x.rows("end_to_end", "end_s")[f"{name.removeprefix('end_to_end_')}_ms"]
    return exceeds(by_step.min(), x.late[name]) or exceeds(x.late[name], by_step.max())


@law(share=0.4)
def warmup(x):
    start_s = round(x.end / 3, 3) + 0.0007
    if not (x.pods.arrived_s >= start_s).any() or (x.run.reports_jobs and not x.frames.jobs.submit_s.max() >= start_s):
        return  # The warm-up may be refused.
    yield from Split(x.run, start_s).violations()

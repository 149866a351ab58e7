"""Each metric of a run, recomputed from its frames by the definition in the manual."""

import numpy as np
import pandas as pd

from k8slab.domain.cluster.job_columns import WORKFLOW
from k8slab.domain.metrics.study_metrics import family_of
from tests.laws.building import services
from tests.laws.evidence import differ, exceeds
from tests.laws.registry import law
from tests.laws.worked_metrics import HAS_WORKED_TEST

# Other metrics agree up to rounding. The usage of a pod follows a cosine in steps, and in whole mCPU.
TOLERANCES = {"cpu_throttled_percent": 0.05, "cpu_used_mean": 0.01}


def statistics(name, values):
    quantiles = {f"{name}_p{q}": values.quantile(q / 100) for q in (50, 95, 99)}
    return {f"{name}_mean": values.mean(), f"{name}_max": values.max(), **quantiles}


def of_pods(x):
    pods, healing = x.pods, x.frames.healing
    return statistics("pending", pods.pending_s) | {
        "pods_arrived": len(pods),
        "pods_placed": x.stays.pod_row.nunique(),
        "pods_ended": pods.ended_s.count(),
        "pods_never_placed": pods.node.isna().sum(),
        "restarts": pods.restarts.sum(),
        "pods_evicted": (x.actions("evict", "preempt").reason != "rollout").sum(),
        "pods_requeued": pods.evictions.sum(),
        "pods_refused": (x.frames.events.event == "FailedCreate").sum(),
        "pods_moved": (x.frames.events.event == "Moved").sum(),
        "moves_failed": (x.frames.events.event == "MoveFailed").sum(),
        "waiting_mean": pods.pending_s.sum() / x.end,
        "running_mean": x.mean((x.active & ~x.delayed & ~x.down[x.host]).sum(axis=0)),
        "pods_descheduled": len(x.frames.descheduled),
        "pods_moved_back": (x.frames.descheduled.node == x.frames.descheduled.target).sum(),
        "oom_kills": (healing.reason == "OOMKilled").sum(),
        "memory_evictions": (x.actions("evict").reason == "memory pressure").sum(),
    }


def of_events(x):
    frames, lost = x.frames, x.run.recoveries
    elapsed = lost.recovered_s.fillna(x.end) - lost.start_s
    return {
        **{f"{name}_told": len(frames[name]) for name in frames if f"{name}_told" in x.metric},
        **statistics("recovery", lost.recovered_s - lost.start_s),
        "recovery_mean_low": elapsed.mean(),
        "recovery_max_low": elapsed.max(),
        "recoveries_completed": lost.recovered_s.count(),
        "recoveries_unfinished": lost.recovered_s.isna().sum(),
        "lost_replica_seconds": lost.lost_replica_s.sum(),
        "rollouts_complete": frames.rollouts.end_s.count(),
        "rollouts_stuck": (frames.rollouts.state == "stuck").sum(),
        "detection_delay_mean": (frames.detections.found_s - frames.detections.down_s).mean(),
        "undetected_outages": frames.detections.found_s.isna().sum(),
        "recoveries_of_false_alarms": (lost.cause == "missed heartbeats").sum(),
        "recovery_mean_of_failures": elapsed[lost.cause != "missed heartbeats"].mean(),
        "scaling_actions": (frames.scaling.desired != frames.scaling.replicas).sum(),
        "false_alarms": frames.detectors.wrong.sum(),
    }


def of_resources(x):
    jobs = x.frames.jobs
    is_open = jobs.status.isin(["running", "waiting"]).any() or jobs.end_s.isna().all()
    busy = [jobs.submit_s.min()], [x.end if is_open else jobs.end_s.max()]
    values = {}
    for resource, column in x.amounts.items():
        part = 100 * (x.by_node(x.held(column)) * x.usable).sum(axis=0)
        whole = x.nodes[f"allocatable_{column}"].to_numpy() @ x.usable
        values[f"{resource}_requested_mean"] = np.nansum(part / whole * x.width) / x.width[whole > 0].sum()
        values[f"{resource}_utilization"] = x.integral(part, *busy) / x.integral(whole, *busy)
        values[f"{resource}_used_mean"] = None
    # The usage of nodes gives the mean if they change their state only between its bins.
    changes = x.edges[1:-1][np.diff(x.usable).any(axis=0)]
    step = np.gcd.reduce(np.append(changes, x.end).astype(int))
    if (changes % 1 == 0).all() and x.end / step <= 2400 and len(x.nodes):
        usage = x.run.node_usage(float(step))
        first_slice = np.searchsorted(x.edges, usage.start_s, "right") - 1
        usage = usage[x.usable[x.nodes.index.get_indexer(usage.node), first_slice]]
        for resource, column in x.amounts.items():
            used = (usage[f"{resource}_used_percent"] * usage[column]).groupby(usage.start_s).sum()
            shares = used / usage[column].groupby(usage.start_s).sum()
            # The CPU usage of the cluster ends at its capacity, and that of a node does not.
            if resource != "cpu" or max(shares.max(), x.frames.utilization.cpu_used_percent.max()) < 90:
                values[f"{resource}_used_mean"] = shares.mean()
    return values if x.knows_usable else dict.fromkeys(values)


def of_nodes(x):
    leases, events = x.frames.node_intervals, x.frames.node_scaling
    is_spot = leases.instance_type == "m8"
    return {
        "nodes_ready_mean": x.nodes.ready_s.sum() / x.end,
        "nodes_occupied_mean": x.mean((x.by_node(x.active & ~x.of("agent")[:, None]) > 0).sum(axis=0)),
        "node_hours": (leases.ended_s - leases.launched_s).sum() / 3600,
        "cost": leases.cost.sum(),
        "cost_spot": leases.cost[is_spot].sum(),
        "cost_on_demand": leases.cost[~is_spot].sum(),
        "nodes_removed": x.nodes.removed_s.count(),
        "nodes_launched": events.nodes[events.action == "scale-up"].sum(),
        "launches_failed": events.nodes[events.action == "scale-up-failed"].sum(),
        "spot_interruptions": x.frames.faults.node[x.frames.faults.fault == "spot"].nunique(),
    }


def cut_off_jobs(x):
    jobs = x.frames.jobs
    is_open = jobs.status.isin(["running", "waiting", "blocked"]) & (jobs.duration_s < float("inf"))
    return is_open & (not x.run.built_frames.job_outcomes.gave_up)


def of_jobs(x):
    jobs = x.frames.jobs
    done = jobs[jobs.status == "completed"]
    slowdown = ((done.end_s - done.submit_s) / done.duration_s.clip(10)).clip(1)
    by_tenant = slowdown.groupby(done.tenant).mean()
    if set(jobs.tenant[(jobs.status != "too_large") & (jobs.duration_s < float("inf"))]) - set(done.tenant):
        by_tenant *= float("nan")
    of_ends = {
        **statistics("jct", done.end_s - done.submit_s),
        **statistics("bounded_slowdown", slowdown),
        **statistics("finish_time_fairness", jobs.finish_time_fairness),
        "makespan": done.end_s.max() - jobs.submit_s.min(),
        "jain_slowdown": by_tenant.mean() ** 2 / (by_tenant**2).mean(),
    }
    is_cut_off = cut_off_jobs(x)
    start_s = jobs.start_s.mask(is_cut_off & jobs.start_s.isna(), x.end)
    return {
        **statistics("wait", start_s - jobs.submit_s),
        # The frames lack the work that is left, so `earliest_ends` checks only bounds.
        **(dict.fromkeys(of_ends) if is_cut_off.any() else of_ends),
        "jobs_submitted": len(jobs),
        "jobs_completed": len(done),
        "jobs_unfinished": len(jobs) - len(done),
        "jobs_too_large": (jobs.status == "too_large").sum(),
        "total_wait_mean": jobs.total_wait_s[start_s.notna()].mean(),
        "job_requeues": jobs.requeues.sum(),
        "job_preemptions": jobs.preemptions.sum(),
        "overhead_mean": jobs.overhead_s.mean(),
        "lost_cpu_hours": jobs.lost_cpu_s.sum() / 3600,
        "lost_gpu_hours": jobs.lost_gpu_s.sum() / 3600,
    }


def of_workflows(x):
    listed = pd.DataFrame(x.study["pods"]).rename(columns={f"label:{WORKFLOW}": "workflow"})
    jobs = x.frames.jobs.dropna(subset="workflow")
    too_large = jobs.workflow[jobs.status == "too_large"]
    listed = listed[listed.workflow.isin(jobs.workflow) & ~listed.workflow.isin(too_large)]
    # The frame of jobs lacks those that arrive at the end or later.
    is_open = listed.workflow.isin(jobs.workflow[jobs.status != "completed"]) | (listed.submit_s >= x.end)
    is_unfinished = is_open.groupby(listed.workflow).any()
    end_s = jobs.groupby("workflow").end_s.max()[is_unfinished.index].mask(is_unfinished, x.end)
    return statistics("workflow_jct", end_s - listed.groupby("workflow").submit_s.min()) | {
        "workflows_completed": (~is_unfinished).sum(),
        "workflows_unfinished": is_unfinished.sum(),
        "jobs_too_large": (x.frames.jobs.status == "too_large").sum(),
    }


def of_kueue(x):
    jobs, events = x.frames.kueue_jobs, x.frames.kueue_events
    # A job is without quota from its submission or its eviction until its admission or its end.
    changes = events[events.event.isin(["submit", "admit", "evict", "finish"])]
    next_s = changes.groupby("job").time_s.shift(-1)
    waits = changes.event.isin(["submit", "evict"])
    return {
        "quota_wait_mean": (next_s.fillna(x.end) - changes.time_s)[waits].sum() / len(jobs),
        "node_wait_mean": jobs.node_wait_s.mean(),
        "jobs_without_quota": (waits & next_s.isna()).sum(),
        "kueue_preemptions": (events.event == "preempt").sum(),
    }


def of_store(x):
    commits, gaps = x.frames.commits, x.frames.leaderless
    # Each write of a commit waited from the request for the commit, or from the later arrival of its pod.
    pod_rows = x.run.world.state.journal.columns()["pod_row"]
    arrived_ns = dict(enumerate(x.run.history.arrived_ns.tolist()))
    waits_ms = []
    for commit, entries in zip(commits.itertuples(), x.run.world.parts.store.journal_rows, strict=True):
        for pod in pod_rows[entries].tolist() or [-1]:
            is_later = commit.asked_ns < arrived_ns.get(pod, -1) < commit.committed_ns
            waits_ms.append((commit.committed_ns - (arrived_ns[pod] if is_later else commit.asked_ns)) / 1e6)
    latencies = statistics("commit_latency", pd.Series(waits_ms, dtype=float))
    return {
        # The frame lacks the writes that still wait at the end.
        **(dict.fromkeys(latencies) if x.leaderless[-1] else latencies),
        "commits": len(commits),
        "leader_losses": len(gaps),
        "leaderless": (gaps.end_ns - gaps.start_ns).sum() / 1e9,
    }


def of_replicas(x):
    """The study of a run that combines features does not list its workloads."""
    if not services(x.study):
        return {}
    desired = np.array([x.desired(part) for part in services(x.study)])
    serving = np.array([x.replicas(part["name"], "serving") for part in services(x.study)])
    is_needed = (desired > 0) | np.array([["load" in part] for part in services(x.study)])
    is_down = (is_needed & (serving == 0))[is_needed.any(axis=1)]
    return {
        "replica_hours": desired.sum(axis=0) @ x.width / 3600,
        "downtime_percent": 100 * x.mean(is_down).mean() if len(is_down) else 0,
    }


def of_usage(x):
    pods = x.run.pod_usage(x.end)
    demand = pods.cpu_demand_milli @ pods.running_s
    return {"cpu_throttled_percent": 100 - 100 * (pods.cpu_used_milli @ pods.running_s) / demand if demand else 0}


def of_start_delays(x):
    items = x.frames.start_delays
    # A pod can be bound twice in one instant. Each of its starts has one row of its first item.
    item = items.kind + items.name
    starts = items[item == item.groupby(items.pod).transform("first")]
    is_miss = items.outcome == "fetched"
    misses = 100 * is_miss.groupby(items.kind).mean().reindex(["image", "file", "container"]).astype(float)
    is_finished = is_miss & (items.kind != "container") & (items.ready_s <= x.end)
    return statistics("start_delay", starts.start_s - starts.bound_s if len(starts) else pd.Series([0])) | {
        **dict(zip(["image_miss_percent", "file_miss_percent", "cold_start_percent"], misses, strict=True)),
        "fetched_gib": items.size_bytes[is_finished].sum() / 2**30,
    }


def recomputed(x):
    """Return the expected metrics. A value is None if the frames of this study do not determine it."""
    expected = of_pods(x) | of_events(x) | of_resources(x) | of_nodes(x) | of_replicas(x)
    if jobs := x.study.get("job"):
        due = [job for job in jobs if job["at"] <= x.end]
        unfinished = sum(job["completions"] - x.completions(job) for job in due)
        # Without a leader, a Job cannot count a pod that has succeeded.
        expected["completions_unfinished"] = None if x.leaderless[-1] else unfinished
    optional = {"jct_mean": of_jobs, "quota_wait_mean": of_kueue, "commits": of_store, "oom_kills": of_usage}
    optional |= {"workflows_completed": of_workflows, "start_delay_mean": of_start_delays}
    for name, recompute in optional.items():
        if name in x.metric:
            expected |= recompute(x)
    return {name: value for name, value in expected.items() if name in x.metric}


@law()
def metrics(x):
    expected = recomputed(x)
    for name, value in x.metric.items():
        if name not in expected:
            yield name, "" if family_of(name) in HAS_WORKED_TEST else "no law or worked test recomputes this metric"
        elif expected[name] is not None:
            yield name, differ(value, expected[name], TOLERANCES.get(name, 1e-5))


@law()
def earliest_ends(x):
    if "jct_mean" in x.metric and (is_cut_off := cut_off_jobs(x)).any():
        jobs = x.frames.jobs
        elapsed = jobs.jct_s.mask(is_cut_off, x.end - jobs.submit_s)
        yield "a cut-off job ends after the run", exceeds(elapsed.mean(), x.metric["jct_mean"])
        from_scratch = elapsed + jobs.duration_s.where(is_cut_off, 0)
        yield "it needs at most all its work", exceeds(x.metric["jct_mean"], from_scratch.mean())


@law()
def guardrails(x):
    def value(name):
        return x.metric.get(name, 0)

    yield "unserved replicas are unavailable", exceeds(value("unserved_replicas_percent"), value("unavailable_mean"))
    yield "unserved load is a share", exceeds(value("unserved_load_percent"), 100)
    if not value("unrequested_load_percent"):
        # The overload samples a cosine every 5 s.
        slack = 500 * len(x.frames.availability) / x.end
        yield "overload is unserved", exceeds(value("overload_percent"), value("unserved_load_percent"), slack + 1e-5)
    stops = len(x.actions("evict", "preempt", "restart", "end")) + x.frames.jobs.preemptions @ x.frames.jobs.pods
    yield "a disrupted pod was stopped", exceeds(value("pods_disrupted"), stops)
    if not len(x.frames.faults):
        yield (
            "without faults, each eviction disrupts",
            exceeds(value("pods_evicted"), value("pods_disrupted") + value("restarts")),
        )

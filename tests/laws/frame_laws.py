"""The frames of events, workloads, jobs and costs agree with each other."""

import re

import numpy as np
import pandas as pd

import k8slab
from k8slab import simulation as sim
from tests.laws.building import of_kind, services, types_of
from tests.laws.evidence import EPS, differ, exceeds, fails, rows, unequal
from tests.laws.registry import law


@law()
def agreement(x):
    pods, stays, frames = x.pods, x.stays, x.frames
    evicted = x.actions("evict", "preempt").reset_index(names="eviction")
    if not x.down.any():  # The restarts after a reboot are no action of a controller.
        yield "restart rows", differ(len(x.actions("restart")), pods.restarts.sum())
    yield "pods_bound", differ(x.nodes.pods_bound, np.bincount(x.host, minlength=len(x.nodes)))
    yield "requeues by node", differ(x.nodes.pods_evicted.sum(), pods.evictions.sum())
    hits = evicted.merge(stays.reset_index(names="stay"), on=["pod", "node"], suffixes=("", "_of_stay"))
    at_start = hits[(hits.time_ns / 1e9 - hits.start_s).abs() <= EPS]
    hits = hits[(hits.time_ns / 1e9 > hits.start_s + EPS) & (hits.time_ns / 1e9 <= hits.end_s + EPS)]
    # A second eviction is that of the next stay, if the pod returned to its node in that instant.
    again = at_start[at_start.eviction.isin(hits.eviction[hits.duplicated("stay")])].drop_duplicates("eviction")
    hits = pd.concat([hits[~hits.eviction.isin(again.eviction)], again])
    yield "a stay is evicted once", rows(hits, hits.duplicated("stay"))
    yield "an evicted stay says so", rows(hits, hits.ended_by.isin(["deleted", "requeued"]))
    previous = frames.scaling.groupby("workload").desired.shift()
    yield "scaling is a chain", rows(frames.scaling, previous.notna() & (previous != frames.scaling.replicas))
    if "cluster" in x.study and "store" not in x.study:
        yield "ready_s", differ(x.nodes.ready_s, x.usable @ x.width)
    yield "moved", differ(frames.detectors.moved.sum(), sum(reason.startswith("taint") for reason in evicted.reason))
    moves = frames.descheduled.dropna(subset="target")
    later = moves.reset_index().merge(stays, left_on=["replacement", "target"], right_on=["pod", "node"])
    yield "descheduled to", rows(moves, ~moves.index.isin(later["index"][later.start_s >= later.time_s - EPS]))
    refused = x.actions("refuse")
    stuck = stays[stays.ended_by == "running"].merge(refused, on=["pod", "node"])
    if not len(x.actions("uncordon")) and x.nodes.removed_s.isna().all():
        yield "blocked_drains", exceeds(x.metric["blocked_drains"], stuck.node.nunique())
    outages = frames.detections
    # An outage that began before the run needs no detection.
    is_known = np.logical_and.accumulate(x.down, axis=1) & x.nodes.index.isin(x.earlier_outages.node)[:, None]
    yield "no pod on a node that has long been down", differ((x.active & is_known[x.host]).sum(), 0)
    detectable = x.down & x.present & ~is_known
    yield "outages", differ((outages.up_s - outages.down_s).sum(), detectable.sum(axis=0) @ x.width)


@law()
def availability(x):
    missing = wanted = 0
    for part in services(x.study):
        name = part["name"]
        ready, serving, desired = x.replicas(name, "ready"), x.replicas(name, "serving"), x.desired(part)
        yield "ready <= bound", exceeds(ready * ~x.leaderless, x.active[x.of(name)].sum(axis=0))
        yield "no endpoint changes without a leader", differ(np.diff(ready)[x.leaderless[1:]], 0)
        yield (
            "serving <= ready and up",
            exceeds(serving, np.minimum(ready, (x.active & ~x.down[x.host])[x.of(name)].sum(axis=0))),
        )
        short = (desired - serving).clip(0)
        missing, wanted = missing + x.mean(short), wanted + x.mean(desired)
        lost = x.run.recoveries[x.run.recoveries.workload == name]
        yield (
            "lost <= missing",
            exceeds(lost.lost_replica_s.to_numpy(), x.integral(short, lost.start_s, lost.recovered_s.fillna(x.end))),
        )
        for row, inside in zip(lost.itertuples(), x.during(lost.start_s, lost.recovered_s), strict=True):
            yield "min_ready of a recovery", exceeds(serving[inside].min(initial=row.min_ready), row.min_ready)
        is_lost = (serving < ready) & (serving < desired)
        if set(x.study.get("health", {}).get("probes", {}).get(name, ())) == {"liveness"}:
            # Such a pod is ready while it starts, which is no failure.
            bound_s = x.stays.start_s[x.of(name)]
            started_s = bound_s + x.delayed[x.of(name)] @ x.width
            is_lost &= ~x.during(bound_s, started_s + part.get("startup", 0)).any(axis=0)
        yield (
            "a loss has a recovery",
            differ(x.width[is_lost & ~x.during(lost.start_s, lost.recovered_s).any(axis=0)].sum(), 0),
        )
        for row, now in zip(lost.itertuples(), x.slice_after(lost.recovered_s), strict=True):
            yield (
                "recovered means serving",
                f"{row}" * bool(row.recovered_s < x.end and desired[now] and not serving[now]),
            )
        seen = x.frames.autoscaling[
            (x.frames.autoscaling.workload == name) & ~(x.frames.autoscaling.time_ns / 1e9).round(9).isin(x.edges)
        ]
        yield (
            "the autoscaler sees the ready pods",
            differ(seen.ready, ready[np.searchsorted(x.edges, seen.time_ns / 1e9) - 1]),
        )
        rollouts = x.frames.rollouts[x.frames.rollouts.workload == name]
        ends = rollouts.end_s.fillna(rollouts.start_s.shift(-1))
        # With a store, the controller first sees a rollout one commit after its start.
        starts = rollouts.start_s + (0.1 if x.simulation.store else 0)
        for row, inside in zip(rollouts.itertuples(), x.during(starts, ends), strict=True):
            yield "min_ready of a rollout", exceeds(row.min_ready, ready[inside].min(initial=row.min_ready))
    loaded = [part for part in services(x.study) if "load" in part]
    if len(loaded) == 1 and "swing" not in loaded[0]["load"] and not len(x.frames.right_sizing):
        name, demand = loaded[0]["name"], 1000 * loaded[0]["load"]["cpu"]
        if len(sizes := x.stays.cpu_milli[x.of(name)].unique()) == 1:
            excess = (demand - sizes[0] * x.replicas(name, "serving")).clip(0)
            yield "overload_percent", differ(x.metric["overload_percent"], 100 * x.mean(excess) / demand)
    if wanted:
        yield "unavailable_mean", differ(x.metric["unavailable_mean"], 100 * missing / wanted)
        yield "after the start", exceeds(x.metric["unavailable_after_start_mean"], x.metric["unavailable_mean"])
    lost = x.run.recoveries
    for column in "detected_s", "evicted_s", "rescheduled_s":
        yield (
            f"{column} within the recovery",
            rows(lost, (lost[column] < lost.start_s - EPS) | (lost[column] > lost.recovered_s + EPS)),
        )


@law()
def jobs(x):
    jobs, segments = x.frames.jobs, x.frames.job_segments
    if not len(jobs):
        return
    for job in x.study.get("job", ()):
        submit_s = jobs.submit_s[jobs.job.str.contains(job["name"])]
        yield "a Job's times count from its submission", differ(submit_s, job["at"])
    done = jobs[jobs.status == "completed"]
    names = x.stays.job.where(x.stays.job.notna(), x.stays.pod)
    names = np.array([name.removeprefix("default/") for name in names], object)
    own = np.array([names == name.removeprefix("default/") for name in jobs.job], bool).reshape(len(jobs), len(names))
    yield "a pod has one job", exceeds(own.sum(axis=0), 1)
    yield "a replica is no job", rows(x.stays, own.any(axis=0) & x.of("default/web"))
    sizes = (own.astype(float) @ (x.active & ~x.abandoned)) * x.during(jobs.submit_s, jobs.end_s)
    held = (sizes > 0) @ x.width
    yield "life = wait + held", differ(jobs.total_wait_s + held, jobs.end_s.fillna(x.end) - jobs.submit_s)
    yield (
        "segments",
        differ(((segments.end_s - segments.start_s) * segments.pods).sum(), sizes.sum(axis=0) @ x.width),
    )
    # The size and the speed of these jobs are those of their trace.
    elastic = [row.get("gang", row["pod"]) for row in x.study.get("pods", ()) if "max_pods" in row]
    is_rigid = ~jobs.job.isin(elastic)
    done_alone = done[is_rigid]
    yield (
        "jct covers its parts",
        rows(
            done_alone,
            done_alone.jct_s
            < done_alone[["total_wait_s", "duration_s", "overhead_s", "lost_work_s"]].sum(axis=1) - EPS,
        ),
    )
    up = x.active & ~x.down[x.host]
    worked = np.where(is_rigid, (own @ up) @ x.width, (own.astype(float) @ up) @ x.width / jobs.pods)
    yield "lost work was done", rows(jobs, jobs.lost_work_s > worked + EPS)
    pod_s = sizes @ x.width
    is_undisturbed = ~is_rigid & (jobs.status == "completed") & (jobs.overhead_s == 0) & (jobs.lost_work_s == 0)
    if not len(x.frames.faults) and not x.metric["restarts"] and not x.delayed.any():
        yield (
            "elastic pods share the work",
            differ(pod_s[is_undisturbed], (jobs.pods * jobs.duration_s)[is_undisturbed]),
        )
    yield "rejected by something", rows(jobs, (jobs.status == "rejected") & (x.metric.get("pods_refused", 0) == 0))
    if x.nodes.removed_s.isna().all() and x.pods.workload.isin(["etl", "agent"]).equals(x.pods.workload.notna()):
        has_run = jobs.start_s.notna() & ("actions" not in x.study)  # A resize can make a job too large later.
        yield "too large never ran", rows(jobs, (jobs.status == "too_large") & has_run)
    bare = jobs[~jobs.job.isin(x.pods.pod[x.pods.workload.notna()])]
    specs = [vars(part) for part in x.simulation.parts if isinstance(part, sim.Job)]
    open_jobs = sum(x.completions(job) < job["completions"] for job in specs)
    yield (
        "failed_jobs are not retried",
        exceeds(x.metric["failed_jobs"], bare.status.isin(["failed", "rejected"]).sum() + open_jobs),
    )
    is_resized = own @ x.stays.pod.isin(x.frames.right_sizing.pod).to_numpy(bool)
    one_size = jobs[(jobs.pods == 1) & ~is_resized]
    yield "lost cores", exceeds(one_size.lost_work_s * one_size.cpu_milli / 1000, one_size.lost_cpu_s)
    # A Job repeats the work of a pod that succeeds after its eviction.
    is_repeated = x.stays.workload.notna() & x.stays.pod.isin(x.actions("evict", "preempt").pod)
    succeeded = ((x.stays.ended_by == "succeeded") & ~is_repeated).to_numpy(int)
    holds_node = (x.stays.ended_by == "running").to_numpy(bool) & ~x.abandoned[:, -1]
    yield (
        "completed",
        rows(
            jobs,
            (jobs.status == "completed") != (own @ succeeded >= jobs.pods.where(is_rigid, 1)),
        ),
    )
    yield (
        "running",
        rows(
            jobs,
            (jobs.status == "running") != (jobs.end_s.isna() & (own @ holds_node)),
        ),
    )
    yield "preemptions", rows(jobs, (jobs.preemptions == 0) & (own @ (x.stays.ended_by == "preempted").to_numpy(bool)))
    whole = jobs[(jobs.requeues == 0) & (own @ x.stays.restarts.to_numpy() == 0)]
    yield "one attempt loses at most its work", rows(whole, whole.lost_work_s > whole.duration_s + EPS)


@law()
def cost(x):
    if of_kind(x.study, "cluster", "karpenter"):
        types, leases, groups = types_of(x.study), x.frames.node_intervals, x.frames.node_groups
        hours = (leases.ended_s - leases.launched_s) / 3600
        prices = {item["name"]: np.full(len(x.at), item["price_per_hour"]) for item in types}
        if "spot_prices" in x.study:
            changes = pd.DataFrame(x.study["spot_prices"])
            prices["m8"] = x.steps(changes.time, changes.price_per_hour)
        price = np.reshape([prices[name] for name in leases.instance_type], (len(leases), len(x.at)))
        costs = x.integral(price, leases.launched_s, leases.ended_s) / 3600
        total = costs.sum()
        yield "each node", differ(leases.cost, costs)
        yield (
            "hours x price",
            differ([x.metric["cost"], leases.cost.sum(), x.metric["node_hours"]], [total, total, hours.sum()]),
        )
        yield "groups", differ(groups.cost_per_hour @ (groups.end_ns - groups.start_ns) / 3600e9, total)
        yield "spot + on demand", differ(x.metric.get("cost_spot", 0) + x.metric.get("cost_on_demand", total), total)
        yield "every node is billed", unequal(sorted(leases.node.dropna()), sorted(x.nodes.index))
        joined = leases.dropna(subset="node").join(x.nodes[["added_s", "removed_s"]], on="node")
        yield "joined", differ(joined.joined_s, joined.added_s)
        yield "billing ends", rows(joined, joined.ended_s > joined.removed_s + EPS)
        yield "nodes_removed", differ(x.metric["nodes_removed"], x.nodes.removed_s.count())
        launched = len(leases) - len(x.run.simulation.cluster)
        yield (
            "nodes_launched",
            differ(
                np.clip(launched, x.metric["nodes_launched"] - x.metric["launches_failed"], x.metric["nodes_launched"]),
                launched,
            ),
        )


@law()
def ranges(x):
    for name, (value, unit) in x.run.metrics.items():
        top = {"percent": 100, "index": 1}.get(unit, np.inf) if "_used_" not in name else np.inf  # Demand has no limit.
        yield name, differ(value, np.clip(value, 0, top))
    for name, frame in x.frames.items():
        if name != "descheduled" or len(frame):
            yield f"{name} as documented", fails(k8slab.analysis.check_frame, f"run_{name}", frame)
        for column, values in frame.items() if len(frame) else ():
            is_time = re.fullmatch("(time|start|end|up|down|found|bound|[a-z]+ed)_n?s", column)
            is_time = is_time and (name, column) != ("start_delays", "start_s")  # It is planned at the binding.
            if is_time or column.endswith(("_s", "_percent")):
                top = (
                    x.end * (1e9 if column.endswith("_ns") else 1)
                    if is_time
                    else 100
                    if "requested" in column
                    else np.inf
                )
                yield f"{name}.{column}", differ(values, np.clip(values.to_numpy(), 0, top), 1e-3)


@law()
def keys(x):
    refused = x.frames.events.pod[x.frames.events.event == "FailedCreate"]  # These pods never existed.
    known = {"pod": {*x.pods.pod, *refused}, "node": set(x.nodes.index)}
    yield "unique nodes", differ(len(known["node"]), len(x.nodes))
    for name, frame in x.frames.items():
        for column in sorted(known.keys() & set(frame)) if len(frame) else ():
            yield f"{name}.{column}", unequal(set(frame[column].dropna()) - known[column], set())
    yield "pods.job", unequal(set(x.pods.job.dropna()) - set(x.frames.jobs.job), set())

"""Pods and nodes are conserved, and controllers keep their rules."""

import re

import numpy as np
import pandas as pd

from tests.laws.building import has_partition, of_kind, services
from tests.laws.evidence import EPS, differ, exceeds, fails, rows
from tests.laws.facts import Combined, Described
from tests.laws.registry import law
from tests.support.simulation import feature_pairs


@law()
def conservation(x):
    pods, stays = x.pods, x.stays

    def per_pod(values):
        return np.bincount(stays.pod_row, np.asarray(values, float), len(pods))

    yield (
        "life = wait + stays",
        differ(pods.pending_s + per_pod(stays.end_s - stays.start_s), pods.ended_s.fillna(x.end) - pods.arrived_s),
    )
    yield "outcome", rows(pods, pods.outcome.isin(["pending", "running"]) != pods.ended_s.isna())
    # A bound pod is pending until it starts.
    starts = x.frames.get("start_delays", pods.assign(start_s=0)).drop_duplicates("pod", keep="last")
    may_wait = pods.pod.isin(starts.pod[~(starts.start_s <= x.end)])
    is_bound = per_pod(stays.ended_by == "running") > 0
    yield "running", differ(per_pod(stays.ended_by == "running"), (pods.outcome == "running") | (is_bound & may_wait))
    yield "one node at a time", rows(stays, stays.start_s < stays.groupby("pod").end_s.shift() - EPS)
    yield "first binding", differ(pods.bound_s, stays.groupby("pod_row").start_s.min().reindex(pods.index))
    if not {"namespace", "store"} & set(x.study):
        due = sum(row.get("max_pods", row["count"]) for row in x.study.get("pods", ()) if row["submit_s"] < x.end)
        yield "trace arrives", differ(sum(bool(re.match(r"t\d", name)) for name in pods.pod), due)


@law(Combined)
def invariants(x):
    yield "state", fails(feature_pairs.check_run, x.run, x.plan)


@law()
def capacity(x):
    for column in x.amounts.values():
        yield "node", exceeds(x.by_node(x.held(column)), x.nodes[[f"allocatable_{column}"]].to_numpy())
    for quota in (quota["hard"] for space in x.study.get("namespace", ()) for quota in space["quotas"]):
        # As in Kubernetes, a pod that is stuck terminating on a lost node stops counting.
        counts = x.usable[x.host]
        yield "cpu quota", exceeds((x.held("cpu_milli") * counts).sum(axis=0), 1000 * quota.get("requests.cpu", np.inf))
        yield "pod quota", exceeds((x.active * counts).sum(axis=0), quota.get("pods", np.inf))
    groups = x.frames.node_groups
    yield "node group", exceeds(groups.nodes + groups.upcoming, groups.max_size)


@law()
def node_life(x):
    stays = x.stays.join(x.nodes[["added_s", "removed_s"]], on="node")
    yield "bound within", rows(stays, (stays.start_s < stays.added_s) | (stays.start_s > stays.removed_s))
    yield "gone after", rows(stays, stays.end_s > stays.removed_s + EPS)

    def around(flags, times):
        after = x.slice_after(times)
        return flags[x.host, after] & flags[x.host, np.maximum(after - 1, 0)] & (times > 0) & (times < x.end)

    if x.knows_usable:
        yield "bound to a usable node", rows(stays, around(~x.usable, stays.start_s) & ~x.of("agent"))
    acts = x.actions("restart", "end")
    node, after = x.nodes.index.get_indexer(acts.node), x.slice_after(acts.time_ns / 1e9)
    yield (
        "no kubelet acts while down",
        rows(acts, x.down[node, after] & x.down[node, after - 1] & (acts.time_ns < x.end * 1e9)),
    )
    yield "no success while down", rows(stays, around(x.down, stays.end_s) & (stays.ended_by == "succeeded"))


@law()
def controllers(x):
    stays, scaling = x.stays, x.frames.scaling
    for job in x.study.get("job", ()):
        yield "completions", exceeds(x.completions(job), job.get("completions", 1))
        yield "parallelism", exceeds(x.replicas(job["name"], "ready"), job.get("parallelism", 1))
    for row in x.study.get("pods", ()):
        if "max_pods" in row:  # The pods of an elastic job share its work, and need not start together.
            continue
        own = np.array([name.partition("-")[0] == row["pod"] for name in stays.pod], bool)
        worked = pd.Series((x.active & ~x.down[x.host]) @ x.width)[own & (stays.outcome == "succeeded")]
        yield "work is done", exceeds(row["duration_s"], worked.groupby(stays.pod).sum().to_numpy())
        # A pod can succeed while its peer is on a partitioned node. That peer then starts again alone.
        first_success_s = stays.end_s[own & (stays.ended_by == "succeeded")].min()
        is_late = has_partition(x.study) & (stays.start_s >= first_success_s)
        yield (
            "gang starts whole",
            differ(stays.start_s[own & ~is_late].value_counts() % row["count"] if "gang" in row else 0, 0),
        )
    for name in ["agent", *(part["name"] for part in services(x.study) if "affinity" in part.get("spec", ()))]:
        yield "one per node", exceeds(x.by_node(x.active & x.of(name)[:, None]), 1)
    for scaler in of_kind(x.study, "horizontal", "threshold"):
        own = scaling[(scaling.autoscaler == scaler["deployment"]) & (scaling.desired != scaling.replicas)]
        yield "replica bounds", rows(own, ~own.desired.between(scaler["min_replicas"], scaler["max_replicas"]))
    priority = dict(zip(x.pods.pod, x.pods.priority, strict=True))
    for row in x.actions("preempt").itertuples():
        yield "victim is lower", exceeds(priority[row.pod] + 1, priority.get(row.reason.split()[-1], np.inf))
    for gap in x.frames.leaderless.itertuples() if x.simulation.store else ():
        yield (
            "no binding without a leader",
            rows(stays, stays.start_s.between(gap.start_ns / 1e9 + EPS, gap.end_ns / 1e9 - EPS)),
        )
    evicted = x.actions("evict")
    for budget in x.study.get("budget", ()):
        own = evicted[evicted.pod.isin(stays.pod[x.of(budget["workload"])])]
        is_drain = own.reason.isin(x.actions("drain").reason) | own.pod.isin(x.frames.descheduling.pod)
        others = [*own.time_ns[~is_drain], *x.frames.health.time_ns, *scaling.time_ns, *x.actions("preempt").time_ns]
        after = x.slice_after(own.time_ns[is_drain & ~own.time_ns.isin(others)] / 1e9)
        ready = x.replicas(budget["workload"], "ready")
        (part,) = (part for part in services(x.study) if part["name"] == budget["workload"])
        least = budget.get("min_available", x.desired(part)[after] - budget.get("max_unavailable", 0))
        yield "budget", exceeds(np.minimum(least, np.append(0, ready)[after]), ready[after])
    for update in x.study.get("update", ()):
        (part,) = (part for part in services(x.study) if part["name"] == update["workload"])
        own = evicted[evicted.pod.isin(stays.pod[x.of(part["name"])])]
        if (
            update.get("max_unavailable") == 0
            and sum(other["workload"] == part["name"] for other in x.study["update"]) == 1
        ):
            others = [
                *own.time_ns[own.reason != "rollout"],
                *x.frames.health.time_ns,
                *x.actions("preempt", "restart").time_ns,
            ]
            after, ready = (
                x.slice_after(own.time_ns[~own.time_ns.isin(others)] / 1e9),
                x.replicas(part["name"], "ready"),
            )
            yield (
                "max_unavailable = 0",
                exceeds(np.minimum(x.desired(part), np.append(0, ready)[:-1])[after], ready[after]),
            )


@law(Described)
def convergence(x):
    """If nothing has happened for a while, no controller may have work left that it could do."""
    quiet = x.end - x.edges[-2] if len(x.nodes) else 0
    if quiet < 420 or x.end < 1500:
        return
    healthy = x.usable[:, -1] & ~x.down[:, -1] & (x.nodes.state == "ready").to_numpy()
    all_healthy = (~x.present[:, -1] | ~x.down[:, -1] & x.nodes.state.isin(["ready", "cordoned"]).to_numpy()).all()
    live = x.pods[x.alive[:, -1]]
    pending = live[live.outcome == "pending"]
    constrained = ["agent", *(part["name"] for part in services(x.study) if "spec" in part)]
    plain = pending[~pending.workload.isin(constrained) & pending.job.isna() & (pending.get("gpu_milli", 0) == 0)]
    if "queue" in x.study:
        plain = plain[plain.workload.isin([part["name"] for part in services(x.study)])]
    fits = healthy
    for column in x.amounts.values():
        fits = fits & (
            plain[[column]].to_numpy() <= x.nodes[f"allocatable_{column}"].to_numpy() - x.by_node(x.held(column))[:, -1]
        )
    yield "no pending pod fits", rows(plain, fits.any(axis=1))
    if of_kind(x.study, "cluster") and all_healthy and not x.metric["launches_failed"]:
        sizes = x.frames.node_groups.groupby("group").last()
        yield (
            "pending pods get a node",
            rows(plain, (plain.cpu_milli <= 3000) & (sizes.nodes < sizes.max_size - 0.5).any()),
        )
    is_empty = healthy & (x.by_node(x.active & ~x.of("agent")[:, None])[:, -1] == 0)
    for scaler in of_kind(x.study, "karpenter") if all_healthy and not x.metric.get("launches_failed") else ():
        room = (
            scaler["node_pools"][0].get("limits", {"cpu": np.inf})["cpu"] - x.physical("cpu") @ x.present[:, -1] / 1000
        )
        yield "pending pods get a node", rows(plain, (plain.cpu_milli <= 3000) & (room >= 8))
        if not len(pending) and (healthy == x.present[:, -1]).all():  # A node that is being drained uses up the budget.
            yield "empty nodes go", rows(x.nodes, is_empty)
    if of_kind(x.study, "cluster") and all_healthy and not len(pending) and quiet > 1000:
        sizes = x.frames.node_groups.groupby("group").last()
        yield (
            "empty nodes go",
            rows(x.nodes, is_empty & x.nodes.node_group.isin(sizes.index[sizes.nodes > sizes.min_size + 0.5])),
        )
    evicted = x.actions("evict", "preempt").merge(x.stays[x.active[:, -1] & healthy[x.host]], on=["pod", "node"])
    yield "evicted pods leave", rows(evicted, evicted.time_ns.between(evicted.start_s * 1e9 + 1, x.end * 1e9 - 1))
    if len(pending) or not all_healthy or "namespace" in x.study:
        return
    for part in services(x.study):
        yield "pods = desired", differ((live.workload == part["name"]).sum(), x.desired(part)[-1])
        yield "serving = desired", differ(x.replicas(part["name"], "serving")[-1], x.desired(part)[-1])
    if x.study.get("daemonset"):
        yield "a daemon on each node", differ(x.by_node(x.active & x.of("agent")[:, None])[healthy, -1], 1)
    last = x.frames.rollouts.drop_duplicates("workload", keep="last")
    yield "rollouts end", rows(last, last.state != "complete")
    yield "recoveries end", rows(x.run.recoveries, x.run.recoveries.recovered_s.isna())
    for job in x.study.get("job", ()) if not x.metric["failed_jobs"] else ():
        yield "Jobs end", differ(x.completions(job), job.get("completions", 1))
    yield (
        "traces end",
        rows(x.frames.jobs, (x.frames.jobs.status == "running") & (x.frames.jobs.duration_s < quiet - 15)),
    )

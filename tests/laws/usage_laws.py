"""Requests and usage agree between pods, nodes and the cluster."""

import pandas as pd

from k8slab.units import parse_quantity
from tests.laws.building import services
from tests.laws.evidence import differ, exceeds
from tests.laws.facts import AMOUNTS, Large
from tests.laws.registry import law
from tests.laws.studies import Choices


@law()
def utilization(x):
    bins, by_node = x.frames.utilization, x.run.node_usage(x.end / Choices(x.study["seed"]).pick(0.5, 4, 20, 32.5))
    start, end, node = bins.start_ns / 1e9, bins.end_ns / 1e9, x.nodes.index.get_indexer(by_node.node)
    yield (
        "pending",
        differ(bins.pods_pending, x.integral(x.alive.sum(axis=0) - x.active.sum(axis=0), start, end) / (end - start)),
    )
    for resource, column in x.amounts.items():
        held, size, percent = (
            x.by_node(x.held(column)),
            x.nodes[f"allocatable_{column}"].to_numpy(),
            f"{resource}_requested_percent",
        )
        yield "nodes", differ(x.nodes[percent], 100 * x.mean(held) / size)
        area = x.integral((held * x.present)[node], by_node.start_s, by_node.end_s)
        yield "node_usage", differ(by_node[percent], 100 * area / size[node] / by_node.present_s, 1e-3)
        if x.knows_usable:
            part, whole = 100 * (held * x.usable).sum(axis=0), size @ x.usable
            yield "bins", differ(bins[percent], x.integral(part, start, end) / x.integral(whole, start, end), 1e-3)


def awaits_eviction(x, bins):
    """Return the bins just before a kill or eviction for memory. A pod is spared for 1 s, until a check every 10 s.

    The run can end before the first check of a pod that was bound in its last 11 s.
    """
    stops = x.frames.healing.query("reason in ['memory pressure', 'OOMKilled']")
    unchecked = x.stays.loc[x.stays.start_s > x.end - 11, ["node"]].assign(time_ns=x.end * 1e9)
    stops = pd.concat([stops[["node", "time_ns"]], unchecked])
    pairs = bins.reset_index(names="bin").merge(stops, on="node")
    return bins.index.isin(pairs.bin[(pairs.time_ns / 1e9).between(pairs.start_s, pairs.end_s + 11)])


@law(share=0.5)
def usage(x):
    def by_nodes(frame, resource):
        return (frame[f"{resource}_used_percent"] / 100 * frame[AMOUNTS[resource]] * frame.present_s).sum() / x.end

    step = x.end / (2.5 if isinstance(x, Large) else 17.5)
    fine, coarse, pods = x.run.node_usage(step), x.run.node_usage(2 * x.end), x.run.pod_usage(step)
    cells = fine.set_index(["node", "start_s"])
    for resource, column in ("cpu", "cpu_used_milli"), ("memory", "memory_used_bytes"):
        yield (
            "physical size",
            differ(fine[AMOUNTS[resource]], x.physical(resource)[x.nodes.index.get_indexer(fine.node)]),
        )
        total = by_nodes(fine, resource)
        yield "any step", differ(by_nodes(coarse, resource), total, 0.5)
        summed = (pods[column] * pods.running_s).groupby([pods.node, pods.start_s]).sum()
        percent = 100 * summed.reindex(cells.index, fill_value=0) / cells[AMOUNTS[resource]] / cells.present_s
        # `pod_usage` evaluates a cosine in steps, and has each pod's usage in whole mCPU.
        rounding = 100 * pods.groupby(["node", "start_s"]).size().reindex(cells.index, fill_value=0)
        slack = (rounding / cells[AMOUNTS[resource]]).to_numpy() + 1e-3
        yield f"{resource} of a node = of its pods", differ(cells[f"{resource}_used_percent"], percent, slack)
        settled = fine[~awaits_eviction(x, fine)] if resource == "memory" else fine
        yield f"{resource} within the node", exceeds(settled[f"{resource}_used_percent"].to_numpy(), 100, 0.01)
    if "nodes_overloaded_percent" in x.metric:
        # Throttling needs a CPU limit or an overloaded node.
        is_resized = "actions" in x.study and (x.frames.right_sizing.action == "resize").any()  # That sets limits too.
        is_limited = is_resized or any("limits" in part for part in services(x.study))
        is_harmed = x.metric["memory_evictions"] > 0 or (x.metric["cpu_throttled_percent"] > 1e-6 and not is_limited)
        yield "harm needs an overloaded node", exceeds(int(is_harmed), int(x.metric["nodes_overloaded_percent"] > 0))
        yield "overload is a share", exceeds(x.metric["nodes_overloaded_percent"], 100)
    for part in services(x.study):
        if "limits" in part and "actions" not in x.study and not len(x.frames.get("right_sizing", ())):
            own = pods[pods.workload == part["name"]]
            # An update of the requests keeps the stated limit, unless the new request is above it.
            limit = own.cpu_requested_milli.clip(lower=float(1000 * parse_quantity(part["limits"]["cpu"])))
            yield "CPU within the limit", exceeds(own.cpu_used_milli, limit, 0.5)
        yield (
            "serving_s",
            differ(
                pods.serving_s[pods.workload == part["name"]].sum(), x.replicas(part["name"], "serving") @ x.width, 1e-3
            ),
        )


@law()
def throttling(x):
    """A job that nothing interrupted has got the CPU of its whole duration, however long it took."""
    rows = [row for row in x.study.get("pods", ()) if "gang" not in row and "max_pods" not in row]
    if not rows or len(x.frames.faults) or "store" in x.study or "actions" in x.study or "checkpoints" in x.study:
        return
    usage = x.run.pod_usage(x.end).set_index("pod")
    stays = x.stays[~x.stays.pod.duplicated(keep=False) & (x.stays.ended_by == "succeeded")]
    # A job notices a change of a load up to a minute late.
    has_load = any("load" in part for part in services(x.study))
    for row in rows:
        names = stays.pod[[name.partition("-")[0] == row["pod"] for name in stays.pod]]
        own = usage.loc[names[~names.isin(x.frames.healing.pod)]]
        work_s = own.running_s * own.cpu_used_milli / own.cpu_demand_milli
        yield "work = duration", differ(work_s, row["duration_s"], 60 if has_load else 0.01 * row["duration_s"])

"""Columns of the frames for node groups, right-sizing, descheduling and removable nodes."""

from typing import Final

from k8slab.analysis.frames.column import UNITS, Column

ELASTIC: Final[dict[str, tuple[Column, ...]]] = {
    # InstanceCatalogue.to_frame(): one row per instance type, in catalog order.
    "instance_types": (
        Column("instance_type", "string", "", "instance type name"),
        Column("family", "string", "", "instance family, such as general or compute; empty if unspecified"),
        Column("price_per_hour", "float64", "money an hour", "hourly price of a node, charged from launch to removal"),
        Column("launch_failure", "float64", "share", "fraction of launches that the cloud provider rejects"),
        Column("<amount>", "int64", UNITS, "allocatable capacity of a node"),
        Column("<resource>_overcommit", "float64", "ratio", "the multiple of that amount which a node offers"),
    ),
    # Recommendations.to_frame(): one row per workload.
    "recommendations": (
        Column("workload", "string", "", "workload name"),
        Column("target_cpu_milli", "int64", "milli", "recommended CPU request"),
        Column("lower_cpu_milli", "int64", "milli", "lower bound: a smaller CPU request should be raised"),
        Column("upper_cpu_milli", "int64", "milli", "upper bound: a larger CPU request should be lowered"),
        Column("target_memory_bytes", "int64", "bytes", "recommended memory request"),
        Column("lower_memory_bytes", "int64", "bytes", "lower bound: a smaller memory request should be raised"),
        Column("upper_memory_bytes", "int64", "bytes", "upper bound: a larger memory request should be lowered"),
    ),
    # removable_nodes(...).frame: one row per node.
    "removable_nodes": (
        Column("node", "string", "", "node name"),
        Column("removable", "bool", "", "all pods of the node fit elsewhere, and nothing blocks its removal"),
        Column("pods", "int64", "count", "pods that would have to move, excluding DaemonSet pods"),
        Column(
            "held_by",
            "string",
            "",
            "what blocks removal: node, pod, budget, affinity, local storage, volume, "
            "resource claim, missing objects or room (no capacity elsewhere); empty if the node is removable",
        ),
        Column("reason", "string", "", "explanation of held_by"),
        Column("pod", "string", "", "pod that blocks removal"),
        Column(
            "<resource>_requested_percent",
            "float64",
            "percent",
            "requests as a share of the node's allocatable capacity; missing if the node lacks the resource",
        ),
    ),
    # removable_nodes(...).moves: one row per pod on a removable node.
    "removable_nodes.moves": (
        Column("node", "string", "", "removable node"),
        Column("pod", "string", "", "pod on that node"),
        Column("target", "string", "", "node that the pod would move to"),
    ),
    # Run.frames.descheduling: one row per eviction.
    "run_descheduling": (
        Column("time_ns", "int64", "ns", "simulated time"),
        Column("strategy", "string", "", "descheduler strategy that selected the pod"),
        Column("pod", "string", "", "evicted pod"),
        Column("node", "string", "", "node that the pod was evicted from"),
    ),
    # Run.frames.descheduled: one row per eviction, with its outcome.
    "run_descheduled": (
        Column("time_s", "float64", "s", "simulated time"),
        Column("strategy", "string", "", "descheduler strategy that selected the pod"),
        Column("pod", "string", "", "evicted pod"),
        Column("node", "string", "", "node that the pod was evicted from"),
        Column(
            "replacement",
            "string",
            "",
            "replacement pod, or the pod itself if no workload owns it; missing if none was created",
        ),
        Column("target", "string", "", "node that the replacement was bound to; missing if it was not bound"),
        Column("moved_back", "bool", "", "the replacement was bound to the original node"),
    ),
    # Run.frames.right_sizing: one row per pod that was resized, or evicted to be resized.
    "run_right_sizing": (
        Column("time_ns", "int64", "ns", "simulated time"),
        Column("autoscaler", "string", "", "autoscaler name"),
        Column("workload", "string", "", "deployment name"),
        Column("action", "string", "", "evict or resize"),
        Column("pod", "string", "", "pod name"),
        Column("cpu_milli", "int64", "milli", "new CPU request"),
        Column("memory_bytes", "int64", "bytes", "new memory request"),
        Column("cpu_milli_before", "int64", "milli", "previous CPU request"),
        Column("memory_bytes_before", "int64", "bytes", "previous memory request"),
    ),
    # Run.frames.recommendations, in a run with a vertical autoscaler: a row for a container whenever its target changes
    # or a bound has moved by over 1 %, and one at the last minute.
    "run_recommendations": (
        Column("time_ns", "int64", "ns", "simulated time"),
        Column("autoscaler", "string", "", "autoscaler name"),
        Column("workload", "string", "", "deployment name"),
        Column("container", "string", "", "container name; empty if the pod is sized as a whole"),
        Column("target_cpu_milli", "int64", "milli", "recommended CPU request, before limit ranges"),
        Column("lower_cpu_milli", "int64", "milli", "lower bound: a smaller CPU request should be raised"),
        Column("upper_cpu_milli", "int64", "milli", "upper bound: a larger CPU request should be lowered"),
        Column("uncapped_cpu_milli", "int64", "milli", "CPU target without min_allowed and max_allowed"),
        Column("target_memory_bytes", "int64", "bytes", "recommended memory request, before limit ranges"),
        Column("lower_memory_bytes", "int64", "bytes", "lower bound: a smaller memory request should be raised"),
        Column("upper_memory_bytes", "int64", "bytes", "upper bound: a larger memory request should be lowered"),
        Column("uncapped_memory_bytes", "int64", "bytes", "memory target without min_allowed and max_allowed"),
    ),
    # Run.frames.loads, in a run with a load: one row per workload and change, of about 2,000 sample times.
    "run_loads": (
        Column("time_ns", "int64", "ns", "simulated time"),
        Column("workload", "string", "", "workload name"),
        Column("load_cpu_milli", "int64", "milli", "CPU demand of the whole workload"),
        Column("load_replicas", "float64", "count", "demand divided by the mean CPU request of a serving replica"),
    ),
    # Run.frames.node_scaling: one row per node autoscaler action and per node that joined.
    "run_node_scaling": (
        Column("time_ns", "int64", "ns", "simulated time"),
        Column("autoscaler", "string", "", "autoscaler name, or cloud for events of the cloud provider"),
        Column(
            "action",
            "string",
            "",
            "scale-up, scale-up-failed, joined, scale-down (after its pods are evicted), "
            "scale-down-empty, removed, scale-down-failed, halt or resume",
        ),
        Column("group", "string", "", "node group; empty if the action applies to all groups"),
        Column("nodes", "int64", "count", "nodes requested, failed or removed"),
        Column("pods", "int64", "count", "pending pods that the scale-up is for"),
        Column("node", "string", "", "node name, if the action concerns one node"),
        Column("reason", "string", "", "reason for the action"),
    ),
    # Run.frames.disruptions: one row per node and step of a Karpenter command, or per reason for keeping a node.
    "run_disruptions": (
        Column("time_ns", "int64", "ns", "simulated time"),
        Column("autoscaler", "string", "", "autoscaler name"),
        Column("command", "int64", "", "ID of the command, which can cover several nodes; -1 if there is none"),
        Column(
            "method",
            "string",
            "",
            "emptiness, multi- or single-node consolidation, or expiration; empty if there is none",
        ),
        Column(
            "reason",
            "string",
            "",
            "Empty or Underutilized, as in disruption budgets; Expired, which budgets do not limit; or empty",
        ),
        Column(
            "decision",
            "string",
            "",
            "delete or replace: the command was executed; invalid: it failed validation; "
            "failed: the replacement did not join; keep: the node is not disrupted",
        ),
        Column("node", "string", "", "node name"),
        Column("price_per_hour", "float64", "money an hour", "hourly price of the node"),
        Column("disruption_cost", "float64", "pod evictions", "1 plus the eviction costs of the node's pods"),
        Column("savings_per_hour", "float64", "money an hour", "hourly savings of the whole command"),
        Column("replacement", "string", "", "instance types allowed for the replacement node; empty if there is none"),
        Column("detail", "string", "", "explanation, such as the reason for keeping the node"),
    ),
    # Run.frames.node_intervals: one row per node of a node group.
    "run_node_intervals": (
        Column("node", "string", "", "node name; missing if the node never joined"),
        Column("group", "string", "", "node group"),
        Column("instance_type", "string", "", "instance type name"),
        Column("launched_s", "float64", "s", "launch time; 0 for initial nodes"),
        Column("joined_s", "float64", "s", "time when the node became ready; missing if it never did"),
        Column("ended_s", "float64", "s", "removal time, or the end of the run"),
        Column("hours", "float64", "h", "time from launch to ended_s"),
        Column("price_per_hour", "float64", "money an hour", "hourly price of the instance type"),
        Column("cost", "float64", "money", "hours times price_per_hour"),
        Column(
            "end",
            "string",
            "",
            "removed, still there (not removed during the run), or the reason that the node never joined",
        ),
    ),
    # Run.frames.node_groups: one row per node group and time bin.
    "run_node_groups": (
        Column("start_ns", "int64", "ns", "start of the bin, in simulated time"),
        Column("end_ns", "int64", "ns", "end of the bin"),
        Column("group", "string", "", "node group"),
        Column("nodes", "float64", "nodes", "nodes that had joined, averaged over the bin"),
        Column("upcoming", "float64", "nodes", "nodes that were launched but had not joined, averaged over the bin"),
        Column("min_size", "int64", "count", "minimum size of the group"),
        Column("max_size", "int64", "count", "maximum size of the group"),
        Column("cost_per_hour", "float64", "money an hour", "hourly cost of joined and upcoming nodes"),
    ),
}

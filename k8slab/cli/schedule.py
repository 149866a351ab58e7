"""The `k8slab schedule` command."""

from pathlib import Path
from typing import Annotated, NoReturn

from k8slab.cli.column_options import (
    ClusterColumns,
    ClusterUnits,
    WorkloadColumns,
    WorkloadUnits,
    read_mapping,
)
from k8slab.cli.console import print_file, print_json, print_message
from k8slab.cli.inputs import ClusterFile, WorkloadFile, load_inputs, report_version
from k8slab.cli.options import (
    GpuModelChoice,
    GpuModelOption,
    JsonOption,
    NodeOrder,
    NodeOrderOption,
    Order,
    OrderOption,
    PolicyOption,
    out_option,
    seed_option,
)
from k8slab.errors import InputError
from k8slab.files.csv_writer import csv_text
from k8slab.files.output import check_output_file, write_text
lazy from k8slab.experiments.scheduling.placement import Placement
lazy from k8slab.experiments.scheduling.schedule import schedule
lazy from k8slab.policies.python_file import load_policy
lazy from k8slab.policies.routing import scheduler_names


def schedule_command(
    cluster: ClusterFile = None,
    workload: WorkloadFile = None,
    policy: PolicyOption = "kube-default",
    seed: Annotated[int, seed_option("Seed for shuffling and random ties.")] = 0,
    order: OrderOption = Order.given,
    node_order: NodeOrderOption = NodeOrder.given,
    gpu_model: GpuModelOption = GpuModelChoice.devices,
    out: Annotated[Path | None, out_option("FILE", "The CSV file. Default: stdout.")] = None,
    as_json: JsonOption = False,
    cluster_column: ClusterColumns = None,
    cluster_unit: ClusterUnits = None,
    workload_column: WorkloadColumns = None,
    workload_unit: WorkloadUnits = None,
) -> None:
    """Place the pods with one policy, and write the placement as CSV.

    The output has one row per pod: pod, node (empty if unschedulable),
    node_row, arrival, the pod's requests and, if it has no node, the reason.
    If a dump has no pending pods, its movable running pods are placed again,
    and the column current_node shows where they run now.

    [bold]Examples[/bold]

      k8slab schedule --policy best-fit > placement.csv
      k8slab schedule --cluster dump.json --out placement.csv
    """
    chosen = load_policy(policy)
    node_mapping = read_mapping("--cluster-", cluster_column, cluster_unit)
    pod_mapping = read_mapping("--workload-", workload_column, workload_unit)
    nodes, pods, _ = load_inputs(cluster, workload, scheduler_names([chosen]), node_mapping, pod_mapping)
    report_version(nodes, [chosen])
    if out is not None:
        check_output_file(out)
    placement = schedule(
        nodes, pods, chosen, seed=seed, order=order.value, node_order=node_order.value, gpu_model=gpu_model.value
    )
    frame = placement.to_frame()
    if pods.current_nodes is not None:
        frame["current_node"] = pods.current_nodes.to_array()
    frame["reason"] = placement.reasons()
    if out is not None:
        write_text(out, csv_text(frame))
    if as_json:
        print_json(metrics=placement.metrics if len(pods) else {}, pods=frame, manifest=placement.manifest())
    elif out is None:
        print_file(csv_text(frame))
    print_message(f"{placement.policy.name} placed {placement.placed:,} of {len(pods):,} pods on {len(nodes):,} nodes")
    if len(pods) and not placement.placed:
        fail_unschedulable(placement)


def fail_unschedulable(placement: Placement) -> NoReturn:
    """Fail a command that placed no pod, with the most common reason. Its output files are kept."""
    group = placement.unschedulable(limit=1).iloc[0]
    raise InputError(
        f"none of the {len(placement):,} pods could be scheduled. For example, {group['first_pod']}: {group['message']}"
    )

"""The --cluster and --workload options, and loading what they name."""

from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Annotated, Any

import typer

from k8slab.cli.console import print_message
from k8slab.errors import InputError
lazy from k8slab.datasets import Cluster, Workload, openb
lazy from k8slab.datasets.inputs import read_inputs, with_mapped_tables
lazy from k8slab.datasets.kubernetes.pods import DEFAULT_SCHEDULER
lazy from k8slab.policies import Policy
lazy from k8slab.policies.versions import version_reason

_CLUSTER_HELP = (
    "The nodes: a table (CSV or Parquet with the columns node, cpu, memory), the JSON or YAML output of "
    "kubectl get nodes,pods -A, a folder such as a cluster-info dump, or - for stdin. Can be repeated. "
    "Default: the embedded openb cluster."
)
_WORKLOAD_HELP = (
    "The pods to place: a table (columns pod, cpu, memory), manifests such as Deployments, a folder of manifests, "
    "or - for stdin. Can be repeated. Default: the pending pods of --cluster, or else its movable running pods."
)

ClusterFile = Annotated[list[Path] | None, typer.Option("--cluster", metavar="PATH", help=_CLUSTER_HELP)]
WorkloadFile = Annotated[list[Path] | None, typer.Option("--workload", metavar="PATH", help=_WORKLOAD_HELP)]


def load_inputs(
    cluster: list[Path] | None,
    workload: list[Path] | None,
    schedulers: Collection[str],
    node_mapping: Mapping[str, Any],
    pod_mapping: Mapping[str, Any],
) -> tuple[Cluster, Workload, str]:
    """Return the cluster, the workload, and Python code that loads them.

    `schedulers` names the schedulers whose pods are placed; by default, the default scheduler. The mappings have
    the arguments `columns` and `units` of the tables.
    """
    node_sources = with_mapped_tables(Cluster, cluster or [], **node_mapping)
    pod_sources = with_mapped_tables(Workload, workload or [], **pod_mapping)
    if not cluster and not workload:
        return *openb(), "cluster, workload = k8slab.datasets.openb()"
    if not cluster:
        raise InputError("--workload requires --cluster. Pass both, or neither to use the embedded openb data set")
    names = sorted(set(schedulers)) or [DEFAULT_SCHEDULER]
    nodes, pods = read_inputs(node_sources, pod_sources or None, schedulers=names)
    arguments = [_code(cluster, node_sources, node_mapping)]
    if workload:
        arguments.append(_code(workload, pod_sources, pod_mapping))
    if names != [DEFAULT_SCHEDULER]:
        arguments.append(f"schedulers={names!r}")
    piped = Path("-") in (*cluster, *(workload or ()))
    hint = "# '-' is standard input: save that input to a file and put its path here.\n" if piped else ""
    return nodes, pods, f"{hint}cluster, workload = k8slab.read_inputs({', '.join(arguments)})"


def report_version(cluster: Cluster, policies: Iterable[Policy]) -> None:
    """Say which Kubernetes version the policies take from the cluster, and why."""
    for policy in policies:
        if reason := version_reason(policy, cluster.objects):
            print_message(f"{policy.name} follows {reason}.")


def _code(paths: list[Path], sources: list[Any], mapping: Mapping[str, Any]) -> str:
    """Return an argument of `read_inputs` as Python code. `sources` is the result of `with_mapped_tables`."""
    keywords = "".join(f", {name}={value!r}" for name, value in mapping.items())
    items = [
        f"k8slab.{type(source).__name__}.load({str(path)!r}{keywords})" if hasattr(source, "load") else repr(str(path))
        for path, source in zip(dict.fromkeys(paths), sources, strict=False)
    ]
    return items[0] if len(items) == 1 else f"[{', '.join(items)}]"

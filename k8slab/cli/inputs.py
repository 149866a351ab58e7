"""The --cluster and --workload options, and loading what they name."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from k8slab.errors import InputError

if TYPE_CHECKING:
    from k8slab.datasets import Cluster, Workload


_CLUSTER_HELP = (
    "The nodes: CSV or parquet with the columns node, cpu_milli, memory_bytes and any other resources; or what "
    "kubectl get nodes,pods -A prints as JSON or YAML. Default: the embedded openb cluster."
)


_WORKLOAD_HELP = (
    "The pods as they arrive: CSV or parquet with the columns pod, cpu_milli, memory_bytes and any other resources; "
    "or kubectl's output. Default: the pending pods of kubectl's --cluster, or the pods of openb."
)


ClusterFile = Annotated[Path | None, typer.Option("--cluster", metavar="FILE", help=_CLUSTER_HELP)]


WorkloadFile = Annotated[Path | None, typer.Option("--workload", metavar="FILE", help=_WORKLOAD_HELP)]


def load_inputs(cluster: Path | None, workload: Path | None) -> tuple[Cluster, Workload, str]:
    """The cluster, the workload, and the Python that loads them."""
    from k8slab.datasets import Cluster, Workload, openb

    if cluster is None and workload is None:
        nodes, pods = openb()
        return nodes, pods, "cluster, workload = k8slab.datasets.openb()"
    if cluster is None:
        raise InputError("--workload needs a --cluster to run on: give both, or neither for the embedded openb")
    nodes, nodes_code = _load(Cluster, cluster)
    if workload is None and not _is_dump(cluster):
        raise InputError(f"--cluster {str(cluster)!r} has no pods in it: give --workload too")
    pods, pods_code = _load(Workload, workload or cluster)
    return nodes, pods, f"cluster = {nodes_code}\nworkload = {pods_code}"


def _load(kind: Any, path: Path) -> tuple[Any, str]:
    method = "from_kubernetes" if _is_dump(path) else "load"
    return getattr(kind, method)(path), f"k8slab.{kind.__name__}.{method}({str(path)!r})"


def _is_dump(path: Path) -> bool:
    return bool({".json", ".yaml", ".yml"} & {suffix.lower() for suffix in path.suffixes})

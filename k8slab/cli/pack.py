"""The `k8slab pack` command."""

import json
from pathlib import Path
from typing import Annotated, Any

import typer

from k8slab.cli.column_options import (
    ClusterColumns,
    ClusterUnits,
    WorkloadColumns,
    WorkloadUnits,
    read_mapping,
)
from k8slab.cli.console import print_file
from k8slab.cli.options import JsonOption, out_option, seed_option
from k8slab.errors import InputError
from k8slab.files.csv_writer import csv_text
from k8slab.files.output import check_output_file, output_file, write_text
lazy from k8slab.datasets import Cluster, Workload
lazy from k8slab.datasets.inputs import classify, load_table, with_mapped_tables
lazy from k8slab.datasets.joining import join_workloads
lazy from k8slab.datasets.kubernetes.sources import has_manifest_suffix
lazy from k8slab.datasets.vbp import read_vbp
lazy from k8slab.experiments.bin_packing.pack import pack
lazy from k8slab.experiments.bin_packing.result import Packing

_FILE_HELP = "A .vbp instance or, with --node or --cluster, the pods. Use - for stdin. Default: a generated example."
_NODE_HELP = "The node shape, such as cpu=16,memory=64Gi,gpu=4. It holds 110 pods unless pods= is given."
_ALGORITHM_HELP = "search, ff, ffd-l1, ffd-l2, ffd-linf, dot or l2-gap."
_ITERATIONS_HELP = "Iterations of the search; without --time-limit, the result is repeatable. Default: 200,000."
_PLOT_SUFFIXES = (".png", ".pdf", ".svg")


def pack_command(
    file: Annotated[Path | None, typer.Argument(metavar="[FILE]", help=_FILE_HELP, show_default=False)] = None,
    workload: Annotated[
        list[Path] | None,
        typer.Option("--workload", metavar="PATH", help="The pods: a table, manifests or a dump. Can be repeated."),
    ] = None,
    node: Annotated[str | None, typer.Option("--node", metavar="SHAPE", help=_NODE_HELP)] = None,
    cluster: Annotated[
        Path | None, typer.Option("--cluster", metavar="PATH", help="Take the shape from a file of identical nodes.")
    ] = None,
    algorithm: Annotated[str, typer.Option("--algorithm", "-a", metavar="NAME", help=_ALGORITHM_HELP)] = "search",
    time_limit: Annotated[
        float | None, typer.Option("--time-limit", metavar="SECONDS", help="How long the search may run.")
    ] = None,
    iterations: Annotated[int | None, typer.Option("--iterations", metavar="N", min=0, help=_ITERATIONS_HELP)] = None,
    seed: Annotated[int, seed_option("Seed of the search.")] = 0,
    out: Annotated[Path | None, out_option("FILE", "Write the bin of each item as CSV.")] = None,
    plot: Annotated[
        Path | None, typer.Option("--plot", metavar="FILE", help="Draw the fill of the bins (.png, .pdf or .svg).")
    ] = None,
    as_json: JsonOption = False,
    cluster_column: ClusterColumns = None,
    cluster_unit: ClusterUnits = None,
    workload_column: WorkloadColumns = None,
    workload_unit: WorkloadUnits = None,
) -> None:
    """Pack items or pods into as few identical bins as possible.

    Prints the number of bins and a lower bound. Only resource requests count:
    a warning names each pod constraint that is not considered.

    [bold]Examples[/bold]

      k8slab pack instance.vbp --time-limit 1
      k8slab pack --workload pods.csv --node cpu=16,memory=64Gi --out bins.csv
    """
    if plot is not None and plot.suffix.lower() not in _PLOT_SUFFIXES:
        raise InputError(f"--plot {str(plot)!r}: expected a name that ends in .png, .pdf or .svg")
    node_mapping = read_mapping("--cluster-", cluster_column, cluster_unit)
    pod_mapping = read_mapping("--workload-", workload_column, workload_unit)
    sizes, capacity = _read([*([file] if file else []), *(workload or [])], node, cluster, node_mapping, pod_mapping)
    for path in filter(None, (out, plot)):
        check_output_file(path)
    result = pack(sizes, capacity, algorithm, time_limit=time_limit, iterations=iterations, seed=seed)
    if out is not None:
        write_text(out, csv_text(result.to_frame()))
    if plot is not None:
        with output_file(plot, what="plot") as temporary:
            result.plot().figure.savefig(temporary, format=plot.suffix[1:].lower(), dpi=150)  # type: ignore[union-attr]
    print_file(_json_text(result) if as_json else _summary(result))


def _read(
    files: list[Path], node: str | None, cluster: Path | None, node_mapping: dict[str, Any], pod_mapping: dict[str, Any]
) -> tuple[Any, Any]:
    """Return the first two arguments of `pack`."""
    if node is not None and cluster is not None:
        raise InputError("--node and --cluster both give the node shape. Use one of them.")
    nodes = with_mapped_tables(Cluster, [cluster] if cluster else [], **node_mapping)
    pods = with_mapped_tables(Workload, files, **pod_mapping)
    has_shape = node is not None or cluster is not None
    if not files:
        if cluster is None:
            return Workload.synthetic(500), node or "cpu=16,memory=64Gi"
        files = pods = [cluster]
    if not has_shape:
        is_pods = files[0].is_dir() or has_manifest_suffix(files[0]) or {".csv", ".parquet"} & set(files[0].suffixes)
        if len(files) > 1 or is_pods or pod_mapping:
            raise InputError("pods need a node shape. Add --node cpu=16,memory=64Gi, or --cluster FILE.")
        return read_vbp(files[0])
    if any(".vbp" in path.suffixes for path in files):
        raise InputError("a .vbp file states its own capacity. Remove --node or --cluster.")
    if cluster is None:
        return _read_pods(pods), node
    is_table, source = classify(nodes[0])
    return _read_pods(pods), (
        load_table(Cluster, source) if is_table else Cluster.from_kubernetes(source)
    ).without_pods()


def _read_pods(files: list[Any]) -> Workload:
    """Read pending and running pods alike, because packing starts from empty nodes."""
    sources = list(map(classify, files))
    manifests = [source for is_table, source in sources if not is_table]
    parts = [Workload.from_kubernetes(manifests, "all")] if manifests else []
    return join_workloads(parts + [load_table(Workload, source) for is_table, source in sources if is_table])


def _summary(result: Packing) -> str:
    bounds = ", ".join(f"{name} {value:,}" for name, value in result.bounds.items())
    effort = f", {result.iterations:,} iterations" if result.algorithm == "search" else ""
    return f"{result.answer()}\nLower bounds: {bounds}\nTime: {result.seconds:.2f} s{effort}\n"


def _json_text(result: Packing) -> str:
    names = ("algorithm", "bins", "lower_bound", "bounds", "gap_percent", "optimal", "seed", "iterations", "seconds")
    document = {name: getattr(result, name) for name in names}
    document |= {"not_considered": list(map(str, result.notices)), "assignment": result.assignment.tolist()}
    return json.dumps(document) + "\n"

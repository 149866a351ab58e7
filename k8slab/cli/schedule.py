"""The `k8slab schedule` command."""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, NoReturn

import typer

from k8slab.cli.console import print_file, say
from k8slab.cli.inputs import ClusterFile, WorkloadFile, load_inputs
from k8slab.cli.policies import complete_policy
from k8slab.errors import InputError
from k8slab.files.csv_writer import csv_text
from k8slab.files.output import check_output_file, write_text

if TYPE_CHECKING:
    from k8slab.experiments.placement import Placement


class Order(StrEnum):
    """In which order pods arrive."""

    shuffled = "shuffled"
    given = "given"


def schedule_command(
    cluster: ClusterFile = None,
    workload: WorkloadFile = None,
    policy: Annotated[
        str, typer.Option("--policy", "-p", metavar="NAME", autocompletion=complete_policy, help="The policy.")
    ] = "kube-default",
    seed: Annotated[int, typer.Option("--seed", metavar="N", min=0, help="Shuffles arrivals, breaks random ties.")] = 0,
    order: Annotated[Order, typer.Option("--order", help="How pods arrive: as given, or shuffled by the seed.")] = (
        Order.given
    ),
    out: Annotated[
        Path | None, typer.Option("--out", "-o", metavar="FILE", help="Where the CSV goes. Default: stdout.")
    ] = None,
) -> None:
    """Place the pods with one policy, and write where each one went as CSV.

    A row a pod, in the workload's order: pod, node (empty where none fitted),
    node_row, arrival, and what it requests.

    [bold]Examples[/bold]

      k8slab schedule --policy best-fit > placement.csv
      k8slab schedule --cluster dump.json --out placement.csv
    """
    from k8slab.experiments.comparison import arrival_order
    from k8slab.experiments.placement import schedule

    nodes, pods, _ = load_inputs(cluster, workload)
    if out is not None:
        check_output_file(out)
    arrivals = arrival_order(len(pods), seed) if order is Order.shuffled else None
    placement = schedule(nodes, pods, policy, seed=seed, order=arrivals)
    text = csv_text(placement.to_frame())
    if out is None:
        print_file(text)
    else:
        write_text(out, text)
    say(f"{placement.policy.name} placed {placement.placed:,} of {len(pods):,} pods on {len(nodes):,} nodes")
    if len(pods) and not placement.placed:
        fits_nowhere(placement)


def fits_nowhere(placement: Placement) -> NoReturn:
    """A result, which stands; but a command that placed nothing did not do what it was asked for."""
    why = placement.unschedulable().iloc[0]
    raise InputError(
        f"none of the {len(placement):,} pods found a node; the first request that failed, of {why['first_pod']}: "
        f"{why['message']}"
    )

"""Options that `k8slab compare` and `k8slab schedule` share."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated

import typer


class Order(StrEnum):
    """The order in which pods arrive."""

    shuffled = "shuffled"
    given = "given"


class NodeOrder(StrEnum):
    """The order in which nodes are listed."""

    given = "given"
    shuffled = "shuffled"
    smallest_first = "smallest-first"
    largest_first = "largest-first"


class GpuModelChoice(StrEnum):
    """How GPU requests are matched to a node's GPUs."""

    devices = "devices"
    pooled = "pooled"


OrderOption = Annotated[
    Order, typer.Option("--order", metavar="ORDER", help="Arrival order of the pods: given, or shuffled by the seed.")
]
NodeOrderOption = Annotated[
    NodeOrder,
    typer.Option(
        "--node-order", metavar="ORDER",
        help="Order of the nodes, by which most policies break ties: given, shuffled (by the seed), smallest-first "
        "or largest-first.",
    ),
]
GpuModelOption = Annotated[
    GpuModelChoice,
    typer.Option(
        "--gpu-model", metavar="MODEL",
        help="devices: each pod must fit on individual GPUs of an allowed model. pooled: a node's GPUs count as one "
        "quantity, which allows impossible placements.",
    ),
]

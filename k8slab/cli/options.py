"""The options that several commands share, so that each is spelled and described once."""

from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any, Final

import typer
from typer.core import TyperCommand, TyperGroup, TyperOption

from k8slab import limits
lazy from k8slab.application.jobs.queue_policy import queue_names_text
lazy from k8slab.policies import ALL_POLICY_NAMES, policy

# In the help of an option, this stands for the names of the built-in queues.
QUEUE_NAMES: Final = "{queue names}"


def _with_plain_flags(params: list[Any]) -> list[Any]:
    """Hide the type that Typer shows after a flag, because "--json <bool>" suggests that it takes a value."""
    for param in params:
        if getattr(param, "is_flag", False):
            param.metavar = ""
    return params


class Command(TyperCommand):
    """A command whose help shows flags without a type, and lists the queues in place of `QUEUE_NAMES`."""

    def get_params(self, ctx: Any) -> list[Any]:
        return _with_plain_flags(super().get_params(ctx))

    def format_help(self, ctx: Any, formatter: Any) -> None:
        for param in self.params:
            if isinstance(param, TyperOption) and param.help and QUEUE_NAMES in param.help:
                # Naming the queues when the option is defined would import them at the start of every command.
                param.help = param.help.replace(QUEUE_NAMES, queue_names_text())
        super().format_help(ctx, formatter)


class Group(TyperGroup):
    """A group of commands whose help shows flags without a type."""

    def get_params(self, ctx: Any) -> list[Any]:
        return _with_plain_flags(super().get_params(ctx))


def complete_policy(incomplete: str) -> list[tuple[str, str]]:
    """Return the built-in policies that start with a text, and their descriptions."""
    return [(name, policy(name).summary) for name in ALL_POLICY_NAMES if name.startswith(incomplete)]


def policy_option(detail: str = "") -> Any:
    """Return the option --policy. Pass its value to `load_policy`."""
    text = (
        "A name from `k8slab policies`, a KubeSchedulerConfiguration file, or FILE.py:NAME for your own. Add a "
        f"Kubernetes version after @, as in kube-default@1.36. {detail}"
    )
    return typer.Option("--policy", "-p", metavar="NAME", autocompletion=complete_policy, help=text.strip())


def seed_option(text: str, *, panel: str | None = None) -> Any:
    """Return the option --seed, which is also the first of --seeds."""
    return typer.Option("--seed", metavar="N", min=0, help=text, rich_help_panel=panel)


def seeds_option(text: str = "Number of seeds, starting at --seed.", *aliases: str, panel: str | None = None) -> Any:
    """Return the option --seeds."""
    return typer.Option("--seeds", "-s", *aliases, metavar="N", min=1, help=text, rich_help_panel=panel)


def seed_range(first: int, seeds: int, workers: int | None) -> range:
    """Return the seeds. Raises InputError if --seeds or --workers is over its limit."""
    limits.SEEDS.check(seeds, "--seeds")
    limits.WORKERS.check(workers, "--workers")
    return range(first, first + seeds)


def out_option(metavar: str, text: str, *aliases: str) -> Any:
    """Return the option --out, which names a DIR or a FILE."""
    return typer.Option("--out", "-o", *aliases, metavar=metavar, help=text)


PolicyOption = Annotated[str, policy_option()]
OutFolder = Annotated[Path, out_option("DIR", "The output folder. An earlier result in it is replaced.")]
MetricOption = Annotated[
    list[str] | None,
    typer.Option(
        "--metric",
        metavar="NAME",
        help="The column of runs.csv that the answer is about. Can be repeated; a suite ranks by the last one.",
    ),
]
BetterOption = Annotated[
    str | None,
    typer.Option("--better", metavar="higher|lower", help="The direction of --metric. Default: its usual one."),
]
JsonOption = Annotated[bool, typer.Option("--json", help="Print the result as JSON.")]
NoReportOption = Annotated[bool, typer.Option("--no-report", help="Skip the HTML report, which takes seconds to draw.")]
ExploreOption = Annotated[
    bool, typer.Option("--explore", help="Also write explorer.html, an interactive view of the nodes over time.")
]
WorkersOption = Annotated[
    int | None, typer.Option("--workers", metavar="N", min=1, help="Parallel runs. Default: one per core.")
]
UntilOption = Annotated[
    str | None,
    typer.Option("--until", metavar="TIME", help="Simulated duration, such as 7d or 90m. Default: the scenario's."),
]


class Order(StrEnum):
    """The order in which pods arrive."""

    shuffled = "shuffled"
    given = "given"
    decreasing = "decreasing"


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
    Order,
    typer.Option("--order", metavar="ORDER", help="Arrival order of the pods: given, shuffled or decreasing."),
]
NodeOrderOption = Annotated[
    NodeOrder,
    typer.Option(
        "--node-order",
        metavar="ORDER",
        help="Order of the nodes, by which most policies break ties: given, shuffled (by the seed), smallest-first "
        "or largest-first.",
    ),
]
GpuModelOption = Annotated[
    GpuModelChoice,
    typer.Option(
        "--gpu-model",
        metavar="MODEL",
        help="devices: each pod must fit on individual GPUs of an allowed model. pooled: a node's GPUs count as one "
        "quantity, which allows impossible placements.",
    ),
]

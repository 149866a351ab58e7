"""The commands that take no input: `k8slab policies` and `k8slab warmup`."""

import os
from typing import Annotated

import typer
from rich.console import Console
from rich.table import Table

from k8slab.cli.console import print_json
from k8slab.cli.options import JsonOption, policy_option
lazy from k8slab.experiments.warmup import warm_up
lazy from k8slab.policies import LEAST_USED, gpu_policy_names, plugin_policy_names, policy, policy_names
lazy from k8slab.policies.python_file import load_policy
lazy from k8slab.units import counted


def policies_command(as_json: JsonOption = False) -> None:
    """List the built-in scheduling policies.

    --policy also accepts a KubeSchedulerConfiguration file, and FILE.py:NAME
    for a policy in Python; see k8slab.node_score.
    """
    groups = {
        "General policies (compared by default)": policy_names(),
        "\nThe orchestrator's default": (LEAST_USED.name,),
        "\nGPU policies (fgd is compared by default if pods share GPUs)": gpu_policy_names(),
        "\nPolicies written with k8slab.node_score (least-stranded is compared along with fgd)": plugin_policy_names(),
    }
    if as_json:
        items = [policy(name) for names in groups.values() for name in names]
        print_json(policies=[{"name": item.name, "ties": item.ties, "description": item.summary} for item in items])
        return
    console = Console()
    width = max(len(name) for names in groups.values() for name in names)
    for title, names in groups.items():
        table = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0))
        table.add_column("policy", style="bold", no_wrap=True, min_width=width)
        table.add_column("ties", no_wrap=True)
        table.add_column("description")
        for item in map(policy, names):
            table.add_row(item.name, "first node" if item.ties == "lowest" else "random", item.summary)
        console.print(title, highlight=False)
        console.print(table)


def warmup_command(
    commands: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[COMMAND]...",
            show_default=False,
            help="compare, simulate, schedule, scheduler, replay, what-if or pack. Default: all of them.",
        ),
    ] = None,
    policy: Annotated[list[str] | None, policy_option("Repeat for each policy. Default: the usual ones.")] = None,
    as_json: JsonOption = False,
) -> None:
    """Compile the kernels in advance, for a container image or a CI cache.

    Runs a small example of each command, on all cores. An input that uses
    other features may still compile a few kernels at its first run. The cache
    is in NUMBA_CACHE_DIR if that is set, and may be read-only afterwards.

    [bold]Examples[/bold]

      k8slab warmup
      NUMBA_CACHE_DIR=/opt/kernels k8slab warmup what-if replay
      k8slab warmup scheduler -p best-fit

    [bold]Exit status[/bold]

      0   the kernels are in the cache
      2   an error, such as no writable cache folder, or Ctrl-C
    """
    saved = warm_up(commands or (), [load_policy(name) for name in policy or ()])
    folder = os.path.commonpath(saved) if saved else None
    if as_json:
        print_json(compiled=len(saved), folder=folder)
    else:
        print(f"Compiled {counted(len(saved), 'kernel')} into {folder}." if saved else "All kernels were cached.")

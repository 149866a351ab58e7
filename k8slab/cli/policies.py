"""The `k8slab policies` command."""

from __future__ import annotations

from rich.console import Console
from rich.markup import escape
from rich.table import Table


def complete_policy(incomplete: str) -> list[tuple[str, str]]:
    from k8slab.policies import gpu_policy_names, policy, policy_names

    names = (*policy_names(), *gpu_policy_names())
    return [(name, policy(name).summary) for name in names if name.startswith(incomplete)]


def policies_command() -> None:
    """List the policies that ship with k8slab.

    One of your own takes a few lines of Python: see k8slab.score_plugin and
    the second notebook.
    """
    from k8slab.policies import gpu_policy_names, policy, policy_names

    table = Table(box=None, pad_edge=False, padding=(0, 3, 0, 0))
    table.add_column("policy", style="bold", no_wrap=True)
    table.add_column("what it prefers")
    table.add_column("ties go to", no_wrap=True)
    for name in (*policy_names(), *gpu_policy_names()):
        known = policy(name)
        table.add_row(name, escape(known.summary), "the lowest row" if known.ties == "lowest" else "one by the seed")
    Console().print(table)

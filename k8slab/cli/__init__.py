"""The `k8slab` command. Top-level imports are limited to typer and rich, to keep `k8slab --help` fast."""

import gc
import os
import sys
import threading
from collections.abc import Callable
from typing import Annotated, Any, Final

import typer

from k8slab.cli.compare import compare_command
from k8slab.cli.conform import conform_command
from k8slab.cli.failures import errors_in_one_line, report_thread_error
from k8slab.cli.options import Command, Group
from k8slab.cli.pack import pack_command
from k8slab.cli.policies import policies_command, warmup_command
from k8slab.cli.raft import raft_app, soak_command
from k8slab.cli.replay import replay_command
from k8slab.cli.reproduce import reproduce_command
from k8slab.cli.schedule import schedule_command
from k8slab.cli.scheduler import scheduler_command
from k8slab.cli.simulate import simulate_command
from k8slab.cli.snapshot import snapshot_command
from k8slab.cli.sweep import sweep_command
from k8slab.cli.what_if import what_if_command
lazy from k8slab.experiments.manifest import versions

app = typer.Typer(
    name="k8slab",
    cls=Group,
    rich_markup_mode="rich",
    no_args_is_help=True,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)


def main() -> None:
    """Run the command. The exit status is 0 for success, 1 for failed checks, and 2 for an error."""
    threading.excepthook = report_thread_error
    try:
        errors_in_one_line(app.__call__)()  # also covers --help and --version
    except SystemExit as exit_request:
        gc.freeze()  # Python would otherwise spend up to a second collecting garbage before it exits.
        if any(thread.name.startswith("k8slab-worker") for thread in threading.enumerate()):
            # A compilation in another thread cannot be canceled, and Python would wait for it. The results are already
            # on disk.
            sys.stdout.flush()
            sys.stderr.flush()
            os._exit(int(exit_request.code or 0))
        raise


def _version(requested: bool) -> None:
    if requested:
        print(" ".join(f"{name} {version}" for name, version in versions().items()))
        raise typer.Exit


@app.callback()
def _k8slab(
    version: Annotated[
        bool, typer.Option("--version", callback=_version, is_eager=True, help="Show the versions and exit.")
    ] = False,
) -> None:
    """A laboratory for Kubernetes scheduling.

    Compares scheduling policies, and simulates clusters from data. The same
    seed gives byte-identical results. Three commands use a real cluster:
    snapshot reads it, scheduler --bind binds its pods, and what-if
    --server-dry-run sends it dry-run requests, which need rights to deploy.

    [bold]Start here:[/bold] `k8slab compare` needs no arguments or files.

    [bold]From Python[/bold]

      import k8slab
      cluster, workload = k8slab.datasets.openb()
      k8slab.compare(cluster, workload).to_html("report.html")
    """


_PANELS: Final[dict[str, dict[str, Callable[..., Any]]]] = {
    "Research": {
        "compare": compare_command,
        "simulate": simulate_command,
        "sweep": sweep_command,
        "replay": replay_command,
        "schedule": schedule_command,
        "pack": pack_command,
        "policies": policies_command,
        "reproduce": reproduce_command,
    },
    "Your cluster": {"snapshot": snapshot_command, "what-if": what_if_command, "scheduler": scheduler_command},
    "Installation": {"conform": conform_command, "warmup": warmup_command},
}

for _panel, _commands in _PANELS.items():
    for _name, _command in _commands.items():
        app.command(_name, cls=Command, rich_help_panel=_panel)(errors_in_one_line(_command))
raft_app.command("soak", cls=Command)(errors_in_one_line(soak_command))
app.add_typer(raft_app, rich_help_panel="Research")

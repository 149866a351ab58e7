"""The k8slab command. What it imports at the top is what `k8slab --help` waits for: typer and rich, no more."""

from __future__ import annotations

import os
import sys
import threading
from typing import Annotated

import typer

from k8slab.cli.compare import compare_command
from k8slab.cli.conform import conform_command
from k8slab.cli.failures import errors_in_one_line
from k8slab.cli.policies import policies_command
from k8slab.cli.raft import raft_app, soak_command
from k8slab.cli.reproduce import reproduce_command
from k8slab.cli.schedule import schedule_command
from k8slab.cli.simulate import simulate_command

app = typer.Typer(
    name="k8slab",
    rich_markup_mode="rich",
    no_args_is_help=True,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)


def main() -> None:
    """Run the command. Exit status: 0 done, 1 where cases differ, 2 for what went wrong, said in one line on stderr."""
    try:
        errors_in_one_line(app.__call__)()  # also covers --help and --version
    except SystemExit as leaving:
        if any(thread.name.startswith("k8slab-compare") for thread in threading.enumerate()):
            # A compiler in another thread can't be stopped, and Python would wait for it. All that matters is on disk.
            sys.stdout.flush()
            sys.stderr.flush()
            os._exit(int(leaving.code or 0))
        raise


def _version(wanted: bool) -> None:
    if wanted:
        from k8slab.experiments.manifest import versions

        print(" ".join(f"{name} {version}" for name, version in versions().items()))
        raise typer.Exit


@app.callback()
def _k8slab(
    version: Annotated[
        bool, typer.Option("--version", callback=_version, is_eager=True, help="Show the versions and exit.")
    ] = False,
) -> None:
    """A laboratory for Kubernetes scheduling.

    Places the pods of a workload on the nodes of a cluster, with one
    scheduling policy or with many side by side, and shows what comes out.
    Nothing is deployed: clusters are data, and a million pods take seconds.
    The same seed gives the same result, to the byte.

    [bold]Start here[/bold]

      k8slab compare          all policies on a production GPU cluster
      k8slab compare --help   the same on your own nodes and pods
      k8slab policies         what there is to compare
      k8slab conform --help   hold it against recorded decisions
      k8slab reproduce --help run a published study again
      k8slab simulate --help  let a cluster live for a week

    [bold]From Python[/bold]

      import k8slab
      cluster, workload = k8slab.datasets.openb()
      k8slab.compare(cluster, workload).to_html("report.html")
    """


app.command("compare")(errors_in_one_line(compare_command))
app.command("schedule")(errors_in_one_line(schedule_command))
app.command("policies")(errors_in_one_line(policies_command))
app.command("conform")(errors_in_one_line(conform_command))
app.command("reproduce")(errors_in_one_line(reproduce_command))
raft_app.command("soak")(errors_in_one_line(soak_command))
app.add_typer(raft_app)
app.command("simulate")(errors_in_one_line(simulate_command))

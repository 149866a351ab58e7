"""The `k8slab what-if` command."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer
from rich.console import Console

from k8slab.cli.console import plain, show_answer
from k8slab.cli.inputs import report_version
from k8slab.cli.options import JsonOption, PolicyOption, out_option, seed_option
from k8slab.errors import InputError
from k8slab.files.output import check_output_file

if TYPE_CHECKING:
    from k8slab.analysis.what_if.text import Section
    from k8slab.experiments.cluster_what_if.answers import Answer

_MAX_ROWS: Final = 30
_QUESTIONS: Final = "Questions"


def _question(*names: str, metavar: str | None = None, text: str, **settings: Any) -> Any:
    return typer.Option(*names, metavar=metavar, help=text, rich_help_panel=_QUESTIONS, show_default=False, **settings)


def what_if_command(
    dump: Annotated[
        list[Path],
        typer.Argument(
            metavar="DUMP...", help="The output of k8slab snapshot or kubectl get -o json, a folder, or - for stdin."
        ),
    ],
    drain: Annotated[
        list[str] | None,
        _question("--drain", metavar="NODES", text="Drain these nodes: names, or labels as KEY=VALUE. Takes commas."),
    ] = None,
    one_by_one: Annotated[
        bool, _question("--one-by-one", text="Drain one node after another, and stop at the first that is blocked.")
    ] = False,
    uncordon: Annotated[
        bool, _question("--uncordon", text="With --one-by-one, uncordon each node after its drain.")
    ] = False,
    cordon: Annotated[
        list[str] | None, _question("--cordon", metavar="NODES", text="Mark these nodes unschedulable.")
    ] = None,
    taint: Annotated[
        list[str] | None,
        _question(
            "--taint",
            metavar="NODES:TAINT",
            text="Taint these nodes, as in node-1:gpu=a100:NoSchedule. A trailing - removes the taint.",
        ),
    ] = None,
    lose_zone: Annotated[
        list[str] | None, _question("--lose-zone", metavar="ZONE", text="Make all nodes of this zone unreachable.")
    ] = None,
    add_nodes: Annotated[
        int | None, _question("--add-nodes", metavar="N", min=1, text="Add N copies of existing nodes.")
    ] = None,
    like: Annotated[
        str | None,
        _question(
            "--like",
            metavar="NODE",
            text="The node, instance type or KEY=VALUE that --add-nodes copies. Default: the most common worker node.",
        ),
    ] = None,
    apply: Annotated[
        list[Path] | None,
        _question("--apply", "-f", metavar="PATH", text="Apply these manifests: a file, a folder, or - for stdin."),
    ] = None,
    restart: Annotated[
        list[str] | None,
        _question(
            "--restart",
            metavar="WORKLOAD",
            text="Restart this Deployment, StatefulSet or DaemonSet. NAME, NAMESPACE/NAME or KIND/NAME. Takes commas.",
        ),
    ] = None,
    more_replicas: Annotated[
        str | None,
        _question(
            "--more-replicas",
            metavar="WORKLOAD",
            text="Count how many more replicas of this Deployment or StatefulSet fit. NAME or NAMESPACE/NAME.",
        ),
    ] = None,
    removable: Annotated[bool, _question("--removable-nodes", text="List the nodes that can be removed.")] = False,
    namespace: Annotated[
        str | None,
        typer.Option(
            "--namespace",
            "-n",
            metavar="NAME",
            show_default=False,
            help="The namespace of manifests and workload names without one. Default: that of the existing workload.",
        ),
    ] = None,
    policy: PolicyOption = "kube-default",
    seed: Annotated[int, seed_option("Seed for random ties.")] = 0,
    out: Annotated[Path, out_option("FILE", "The HTML report.")] = Path("what-if.html"),
    as_json: JsonOption = False,
) -> None:
    """Ask what a change would do to a cluster, from a dump of it.

    Prints which pods move, and which stay Pending and why. The scheduler,
    the workload controllers, disruption budgets, quotas and volumes are
    simulated; autoscalers do not act. The real cluster is not contacted.
    Any other part of a change that may affect pods is named as unevaluated.

    All questions except --removable-nodes can be combined.

    [bold]Examples[/bold]

      k8slab snapshot -o dump.json
      k8slab what-if dump.json --drain node-1,node-2
      k8slab what-if dump.json --drain pool=old --one-by-one --add-nodes 3
      k8slab what-if dump.json --taint pool=gpu:dedicated=ml:NoExecute
      k8slab what-if dump.json --restart deploy/web --namespace shop
      k8slab what-if dump.json --lose-zone eu-west-1a
      k8slab what-if dump.json --lose-zone eu-west-1a --add-nodes 6
      helm template ./chart | k8slab what-if dump.json --apply - -n shop
      k8slab what-if dump.json --more-replicas shop/web
      k8slab what-if dump.json --removable-nodes --json

    [bold]Exit status[/bold]

      0   every affected pod runs again
      1   the change leaves pods Pending, Terminating or not created,
          a disruption budget blocks the drain, a rollout is stuck,
          or a part of the change could not be evaluated
      2   an error, or Ctrl-C
    """
    given = {
        "drain": _split(drain),
        "lose_zone": _split(lose_zone),
        "add_nodes": add_nodes,
        "like": like,
        "apply": apply,
        "restart": _split(restart),
        "cordon": _split(cordon),
        "taint": _taints(taint or []),
        "one_by_one": one_by_one,
        "uncordon": uncordon,
    }
    changes: dict[str, Any] = {name: value for name, value in given.items() if value}
    _check_question(changes, more_replicas, removable)
    if namespace is not None and not (apply or restart or more_replicas):
        raise InputError("--namespace applies only to --apply, --restart and --more-replicas")
    if Path("-") in dump and Path("-") in (apply or ()):
        raise InputError("the dump and --apply are both stdin. Save one of them to a file")
    check_output_file(out)
    from k8slab.experiments.cluster_what_if.questions import ClusterWhatIf
    from k8slab.policies.python_file import load_policy

    chosen = load_policy(policy)
    cluster = ClusterWhatIf(dump, policy=chosen, seed=seed)
    report_version(cluster.cluster, [chosen])
    answer: Answer
    if removable:
        answer = cluster.removable_nodes()
    elif more_replicas is not None:
        answer = cluster.more_replicas(more_replicas, **changes, namespace=namespace)
    else:
        answer = cluster.change(**changes, namespace=namespace)
    with Console(stderr=True).status("rendering the report ...", spinner="line"):
        answer.to_html(out)
    if as_json:
        print(json.dumps({**answer.to_dict(), "report": str(out)}, indent=2))
    else:
        _print_answer(answer, out)
    if not answer.ok:
        raise typer.Exit(1)


def _split(values: list[str] | None) -> list[str]:
    if values is None:
        return []
    return [name.strip() for value in values for name in value.split(",")]


def _taints(values: list[str]) -> dict[str, list[str]]:
    """Return the taints by node name or label. Neither can contain a colon."""
    taints: dict[str, list[str]] = {}
    for value in values:
        nodes, _, taint = value.partition(":")
        if ":" not in taint and not taint.endswith("-"):
            raise InputError(f"--taint {value}: expected NODES:KEY[=VALUE]:EFFECT, as in node-1:gpu=a100:NoSchedule")
        for node in _split([nodes]):
            taints.setdefault(node, []).append(taint)
    return taints


def _check_question(changes: dict[str, Any], more_replicas: str | None, removable: bool) -> None:
    if "like" in changes and "add_nodes" not in changes:
        raise InputError("--like requires --add-nodes, the number of nodes to add")
    if "one_by_one" in changes and "drain" not in changes:
        raise InputError("--one-by-one requires --drain, the nodes to drain")
    if "uncordon" in changes and "one_by_one" not in changes:
        raise InputError("--uncordon requires --drain and --one-by-one")
    if removable and (changes or more_replicas is not None):
        raise InputError("--removable-nodes cannot be combined with another question. Ask them separately")
    if not (changes or removable or more_replicas is not None):
        raise InputError(
            "no question is given; expected --drain, --cordon, --taint, --lose-zone, --add-nodes, --apply, "
            "--restart, --more-replicas or --removable-nodes"
        )


def _print_answer(answer: Answer, report: Path) -> None:
    from k8slab.analysis.what_if.text import sections

    console = Console()
    console.print(plain(answer.question), style="bold")
    for section in sections(answer):
        _print_section(console, section)
    show_answer(answer.text, report)


def _print_section(console: Console, section: Section) -> None:
    """Print each reason once, below its rows. Names are never cut or wrapped, so that they can be copied."""
    shown = section.head(_MAX_ROWS)
    rows = [section.headings, *(row for group in shown.groups for row in group.rows)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]

    def print_row(row: tuple[str, ...], style: str = "") -> None:
        cells = "   ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True))
        console.print(plain(f"  {cells}".rstrip()), style=style, soft_wrap=True)

    console.print(plain(f"\n{section.title} ({section.size:,})"), style="bold")
    print_row(section.headings, "dim")
    for group in shown.groups:
        for row in group.rows:
            print_row(row)
        if group.reason:
            console.print(plain(f"      Reason: {group.reason}"), soft_wrap=True)
    if shown.size < section.size:
        console.print(f"  ... and {section.size - shown.size:,} more in the report", highlight=False)

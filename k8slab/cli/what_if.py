"""The `k8slab what-if` command."""

import json
import warnings
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from copy import copy
from functools import partial
from importlib import import_module
from inspect import cleandoc
from pathlib import Path
from typing import Annotated, Any, Final

import typer
from rich.console import Console
from rich.text import Text

from k8slab.cli import plan_options as plans
from k8slab.cli.column_options import (
    UsageColumns,
    UsageRows,
    UsageUnits,
)
from k8slab.cli.console import plain, report_spinner, warn
from k8slab.cli.inputs import report_version
from k8slab.cli.loading import importing
from k8slab.cli.options import JsonOption, NoReportOption, PolicyOption, out_option, seed_option
from k8slab.cli.snapshot import ContextOption, KubeconfigOption
from k8slab.errors import InputError
from k8slab.files.output import check_output_file, write_text
from k8slab.operations.what_if.findings.kinds import ROWS
from k8slab.units import counted, joined
lazy from k8slab.domain.notices import Notice
lazy from k8slab.operations.plans.answers import Plan
lazy from k8slab.operations.what_if.answers import Answer
lazy from k8slab.operations.what_if.findings.table import failing_kinds
lazy from k8slab.operations.what_if.output.text import FindingGroup, Section, finding_groups, sections
lazy from k8slab.operations.what_if.questions import ClusterWhatIf
lazy from k8slab.policies.python_file import load_policy

_MAX_ROWS: Final = 30
_MAX_CAUSES: Final = 10
_MAX_WORKLOADS: Final = 8
_VERDICT_STYLES: Final = {"safe": "bold", "unsafe": "bold red", "not evaluated": "bold yellow"}
_REPORT: Final = Path("what-if.html")
# The groups of options in the help.
_QUESTIONS: Final = "Questions"
_DETAILS: Final = "Details of a question"
_VERDICT: Final = "Verdict"
_OUTPUT: Final = "Output"


def _option(group: str, *names: str, metavar: str | None = None, text: str, **settings: Any) -> Any:
    return typer.Option(*names, metavar=metavar, help=text, rich_help_panel=group, show_default=False, **settings)


def _in_group(group: str, shared: Any) -> Any:
    """Return a copy of the option in an annotation that several commands share, in a group of this command's help."""
    # `shared` is Annotated[type, option], whose metadata holds the option.
    option = copy(shared.__metadata__[0])
    option.rich_help_panel = group
    return option


_question = partial(_option, _QUESTIONS)
_detail = partial(_option, _DETAILS)
_OutOption = Annotated[Path, out_option("FILE", "The HTML report.")]


def what_if_command(
    dump: Annotated[
        list[Path],
        typer.Argument(
            metavar="DUMP...",
            help="The output of k8slab snapshot or kubectl get -o json, a table of nodes, a folder, or - for stdin.",
        ),
    ],
    drain: Annotated[
        list[str] | None,
        _question("--drain", metavar="NODES", text="Drain these nodes: names, or labels as KEY=VALUE. Takes commas."),
    ] = None,
    one_by_one: Annotated[
        bool, _detail("--one-by-one", text="Drain one node after another, and report all that are blocked.")
    ] = False,
    uncordon: Annotated[
        bool, _detail("--uncordon", text="With --one-by-one, uncordon each node after its drain.")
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
    lose_node: Annotated[
        list[str] | None, _question("--lose-node", metavar="NODES", text="Make these nodes unreachable.")
    ] = None,
    lose_any: Annotated[
        str | None,
        _question(
            "--lose-any",
            metavar="node|zone",
            text="Lose each node or zone in turn, and list those that cannot be lost.",
        ),
    ] = None,
    add_nodes: Annotated[
        int | None, _question("--add-nodes", metavar="N", min=1, text="Add N copies of existing nodes.")
    ] = None,
    like: Annotated[
        str | None,
        _detail(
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
    consolidate: plans.ConsolidateOption = False,
    cheapest_nodes: plans.CheapestNodesOption = None,
    make_room: plans.MakeRoomOption = None,
    headroom: plans.HeadroomOption = None,
    survive: plans.SurviveOption = None,
    requests: plans.RequestsOption = None,
    move_local_data: plans.MoveLocalDataOption = False,
    effort: plans.EffortOption = None,
    allow: plans.AllowOption = None,
    namespace: Annotated[
        str | None,
        _detail(
            "--namespace",
            "-n",
            metavar="NAME",
            text="The namespace of manifests and workload names without one. Default: that of the existing workload.",
        ),
    ] = None,
    with_autoscalers: Annotated[
        bool, _detail("--with-autoscalers", text="Let the dump's Karpenter or cluster-autoscaler react.")
    ] = False,
    catalogue: Annotated[
        Path | None,
        _detail(
            "--catalogue",
            "--catalog",
            metavar="FILE",
            text="The instance types and prices for --consolidate and --with-autoscalers. For the latter, "
            "the default is estimates for the dump's nodes.",
        ),
    ] = None,
    fail_on: Annotated[
        list[str] | None,
        _option(
            _VERDICT,
            "--fail-on",
            metavar="FINDINGS",
            text="The findings that give exit status 1, as in default,outage or default,-terminating.",
        ),
    ] = None,
    verbose: Annotated[
        bool, _option(_OUTPUT, "--verbose", "-v", text="List each affected pod, or the details of a plan.")
    ] = False,
    policy: PolicyOption = "kube-default",
    seed: Annotated[int, seed_option("Seed for random ties.")] = 0,
    out: Annotated[Path, _in_group(_OUTPUT, _OutOption)] = _REPORT,
    as_json: Annotated[bool, _in_group(_OUTPUT, JsonOption)] = False,
    accept: Annotated[
        list[str] | None,
        _option(
            _VERDICT,
            "--accept",
            metavar="KIND[/NAME]",
            text="Applied objects that you have reviewed, so that they pass although not evaluated. Takes commas. "
            "With --survive, workloads that a loss strands even without the plan, or already-stranded for all.",
        ),
    ] = None,
    server_dry_run: Annotated[
        bool,
        _option(
            _VERDICT,
            "--server-dry-run",
            text="Let the cluster's API server validate the applied objects and their pods. It stores nothing.",
        ),
    ] = False,
    kubeconfig: Annotated[Path | None, _in_group(_VERDICT, KubeconfigOption)] = None,
    context: Annotated[str | None, _in_group(_VERDICT, ContextOption)] = None,
    no_report: Annotated[bool, _in_group(_OUTPUT, NoReportOption)] = False,
    percentile: plans.PercentileOption = None,
    margin: plans.MarginOption = None,
    floor: plans.FloorOption = None,
    max_types: plans.MaxTypesOption = None,
    exclude: plans.ExcludeOption = None,
    history: plans.HistoryOption = None,
    selector: plans.SelectorOption = None,
    header: plans.HeaderOption = None,
    token_file: plans.TokenOption = None,
    query_timeout: plans.QueryTimeoutOption = None,
    script: plans.ScriptOption = None,
    usage_column: UsageColumns = None,
    usage_unit: UsageUnits = None,
    usage_where: UsageRows = None,
) -> None:
    """Ask what a change would do to a cluster, from a dump of it.

    Prints a verdict (safe, unsafe or not evaluated), what was checked, and
    each finding with its cause and a remedy. The scheduler, the workload
    controllers, disruption budgets, quotas and volumes are simulated.
    The real cluster is contacted only with --server-dry-run.
    Any other part of a change that may affect pods is named as unevaluated.

    All questions except --removable-nodes and the plans can be combined.

    [bold]Examples[/bold]

      k8slab snapshot -o dump.json
      k8slab what-if dump.json --drain node-1,node-2
      k8slab what-if dump.json --drain pool=old --one-by-one --add-nodes 3
      k8slab what-if dump.json --taint pool=gpu:dedicated=ml:NoExecute
      k8slab what-if dump.json --restart deploy/web --namespace shop
      k8slab what-if dump.json --lose-zone eu-west-1a
      k8slab what-if dump.json --lose-zone eu-west-1a --add-nodes 6
      k8slab what-if dump.json --lose-any zone --fail-on default,-terminating
      k8slab what-if dump.json --apply nodepool.yaml --with-autoscalers
      helm template ./chart | k8slab what-if dump.json --apply - -n shop
      k8slab what-if dump.json --apply chart.yaml --server-dry-run
      k8slab what-if dump.json --apply chart.yaml --accept ScaledObject/web
      k8slab what-if dump.json --more-replicas shop/web
      k8slab what-if dump.json --removable-nodes --json
      k8slab what-if dump.json --consolidate --catalogue prices.csv
      k8slab what-if dump.json --consolidate --requests usage.csv --margin 15%
      k8slab what-if dump.json --cheapest-nodes prices.csv --survive zone
      k8slab what-if dump.json --make-room ml/training

    [bold]Exit status[/bold]

      0   no finding fails, and all is evaluated or accepted
      1   a finding fails, or a part is refused or not evaluated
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
        "lose_node": _split(lose_node),
        "with_autoscalers": with_autoscalers,
        "catalogue": catalogue and str(catalogue),
        "accept": _split(accept),
        "server_dry_run": server_dry_run,
        "kubeconfig": kubeconfig,
        "context": context,
    }

    # The options that were given, as arguments of `ClusterWhatIf.change`. A plan has its own options.
    changes: dict[str, Any] = {name: value for name, value in given.items() if value}
    plan = plans.PlanOptions(
        consolidate,
        cheapest_nodes,
        make_room,
        headroom,
        survive,
        requests,
        move_local_data,
        effort,
        catalogue,
        namespace,
        allow,
        percentile=percentile,
        margin=margin,
        floor=floor,
        max_types=max_types,
        accept=accept,
        exclude=exclude,
        history=history,
        selector=selector,
        header=header,
        token_file=token_file,
        query_timeout=query_timeout,
        usage_column=usage_column,
        usage_unit=usage_unit,
        usage_where=usage_where,
    )
    others = {"more_replicas": more_replicas, "removable_nodes": removable, "lose_any": lose_any, "fail_on": fail_on}
    plan.check([*changes, *(name for name, value in others.items() if value)])
    if plan.question is None:
        _check_question(changes, more_replicas, removable, lose_any)
    if namespace is not None and not (apply or restart or more_replicas or make_room):
        raise InputError("--namespace applies only to --apply, --restart, --more-replicas and --make-room")
    if Path("-") in dump and Path("-") in (apply or ()):
        raise InputError("the dump and --apply are both stdin. Save one of them to a file")
    if script is not None:
        if plan.question is None:
            raise InputError("--script requires --consolidate, --cheapest-nodes or --make-room")
        check_output_file(script)
        if script.resolve() in [path.resolve() for path in dump]:
            raise InputError("--script names the dump. Choose another file")
        # Replace the file now, so that an error does not leave the script of an earlier plan in place.
        _write_script(script, ["echo 'The plan is not confirmed.' >&2", "exit 1"])
    report = _report_path(out, no_report=no_report)
    with importing():
        _ = failing_kinds, ClusterWhatIf, load_policy
        if report is not None:
            import_module("k8slab.operations.what_if.output.report")

    failing = fail_on or "default"
    failing_kinds(failing)  # Report a typo before the dump is read.
    chosen = load_policy(policy)
    with _deferred_warnings() as printed:
        cluster = ClusterWhatIf(dump, policy=chosen, seed=seed)
        answer: Answer
        if plan.question is not None:
            answer = plan.ask(cluster)
            if script is not None and answer.ok:
                _write_script(script, answer.commands)
        elif removable:
            answer = cluster.removable_nodes(fail_on=failing)
        else:
            answer = _ask(cluster, {**changes, "namespace": namespace, "fail_on": failing}, more_replicas, lose_any)
        document = _write_answer(answer, report, printed, as_json=as_json, verbose=verbose)
    report_version(cluster.cluster, [chosen])
    # An answer that Ctrl-C cut short has been printed, but the command still ends as interrupted.
    if document.get("interrupted"):
        raise KeyboardInterrupt
    if not answer.ok:
        raise typer.Exit(1)


def _findings_help() -> str:
    """Return the end of the command's help."""
    lines = []
    for title, fails in (("Findings that fail by default", True), ("Other findings", False)):
        lines += ["", f"[bold]{title}[/bold]", ""]
        lines += [f"  {kind.option:<20}{kind.help}" for kind in ROWS if kind.fails == fails]
    return "\n".join(lines)


what_if_command.__doc__ = f"{cleandoc(what_if_command.__doc__ or '')}\n{_findings_help()}"


def _write_script(path: Path, commands: list[str]) -> None:
    write_text(path, "\n".join(["#!/usr/bin/env bash", *commands, ""]))


def _report_path(out: Path, *, no_report: bool) -> Path | None:
    """Return where the report goes. Raises InputError if it cannot be written."""
    if not no_report:
        check_output_file(out)
        return out
    if out != _REPORT:
        raise InputError("--out names the report, so it cannot be combined with --no-report")
    return None


def _ask(cluster: ClusterWhatIf, arguments: dict[str, Any], more_replicas: str | None, lose_any: str | None) -> Answer:
    """Ask one of the questions that take the arguments of `ClusterWhatIf.change`."""
    if more_replicas is not None:
        return cluster.more_replicas(more_replicas, **arguments)
    if lose_any is not None:
        return cluster.lose_any(lose_any, **arguments)
    return cluster.change(**arguments)


def _write_answer(
    answer: Answer, report: Path | None, printed: set[str], *, as_json: bool, verbose: bool
) -> dict[str, Any]:
    """Write the report, print the answer, and return its JSON form. The printed notices are added to `printed`."""
    with importing():
        _ = Plan

    document = answer.to_dict()  # This tests the remedies, under a progress bar of its own.
    if document.get("interrupted"):
        report = None  # Drawing it takes seconds.
    if report is not None:
        with report_spinner():
            answer.to_html(report)
    if as_json:
        print(json.dumps({**document, "report": None if report is None else str(report)}, indent=2))
    else:
        if isinstance(answer, Plan):
            _print_plan(answer, report, verbose=verbose)
        else:
            _print_answer(answer, report, verbose=verbose)
        printed.update(map(str, answer.unevaluated), answer.caveats())
    return document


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


def _check_question(changes: dict[str, Any], more_replicas: str | None, removable: bool, lose_any: str | None) -> None:
    if lose_any not in (None, "node", "zone"):
        raise InputError(f"--lose-any {lose_any}: expected node or zone")
    if lose_any and (removable or more_replicas is not None or changes.keys() & {"lose_zone", "lose_node"}):
        raise InputError("--lose-any cannot be combined with another loss, --more-replicas or --removable-nodes")
    _check_companions(changes)
    if "with_autoscalers" in changes and more_replicas is not None:
        raise InputError("--more-replicas counts the room on the present nodes, so it takes no --with-autoscalers")
    if removable and (changes or more_replicas is not None):
        raise InputError("--removable-nodes cannot be combined with another question. Ask them separately")
    if not (changes or removable or lose_any or more_replicas is not None):
        raise InputError(
            "no question is given; expected --drain, --cordon, --taint, --lose-zone, --lose-node, --lose-any, "
            "--add-nodes, --apply, --restart, --more-replicas, --removable-nodes, --consolidate, --cheapest-nodes "
            "or --make-room"
        )


def _check_companions(changes: dict[str, Any]) -> None:
    """Raise InputError for an option that is given without the one that it refines."""
    if "catalogue" in changes and "with_autoscalers" not in changes:
        raise InputError("--catalogue requires --with-autoscalers")
    if changes.keys() & {"accept", "server_dry_run"} and "apply" not in changes:
        raise InputError("--accept and --server-dry-run require --apply, the manifests")
    if changes.keys() & {"kubeconfig", "context"} and "server_dry_run" not in changes:
        raise InputError("--kubeconfig and --context require --server-dry-run")
    if "like" in changes and "add_nodes" not in changes:
        raise InputError("--like requires --add-nodes, the number of nodes to add")
    if "one_by_one" in changes and "drain" not in changes:
        raise InputError("--one-by-one requires --drain, the nodes to drain")
    if "uncordon" in changes and "one_by_one" not in changes:
        raise InputError("--uncordon requires --drain and --one-by-one")


@contextmanager
def _deferred_warnings() -> Iterator[set[str]]:
    """Print warnings after the block, so that the verdict comes first. Skip the messages that it adds to the set."""
    printed: set[str] = set()
    caught: list[warnings.WarningMessage] = []
    try:
        with warnings.catch_warnings(record=True) as caught:
            yield printed
    finally:
        for message in dict.fromkeys(str(item.message) for item in caught):
            if message not in printed:
                warn(message)


def _print_answer(answer: Answer, report: Path | None, *, verbose: bool) -> None:
    console = Console(soft_wrap=True)
    console.print(plain(answer.headline), style=_VERDICT_STYLES[answer.verdict])
    if answer.scope:
        console.print(plain(answer.scope))
    console.print(plain(f"Question: {answer.question}"), style="dim")
    groups = finding_groups(answer)
    _print_findings(console, "Findings", [group for group in groups if group.fails], verbose=verbose)
    others = [group for group in groups if not group.fails]
    _print_findings(console, "Findings that do not fail the check (see --fail-on)", others, verbose=verbose)
    _print_notices(console, "Refused or not evaluated", answer.unevaluated)
    _print_notices(console, "Notices that could change the verdict", answer.caveats())
    listed = sections(answer)
    for section in listed:
        if verbose or not section.is_detail:
            _print_section(console, section)
    if notes := answer._answer_notes:
        console.print(plain("\n" + "\n".join(notes)))
    hint = "" if verbose or not any(section.is_detail for section in listed) else " (--verbose prints its tables)"
    if report is not None:
        console.print(Text.assemble("\nReport: ", (plain(report).plain, "bold"), hint))


def _print_plan(plan: Plan, report: Path | None, *, verbose: bool) -> None:
    """Print the overview, every reason for a failure, and the commands. The rest needs `verbose`."""
    console = Console(soft_wrap=True)
    console.print(plain("\n".join(plan.headline_lines)), style=_VERDICT_STYLES[plan.verdict])
    for line in plan.overview[len(plan.headline_lines) :]:
        console.print(plain(line))
    _print_notices(console, "Why the plan fails", [*plan.unevaluated, *plan.explanations])
    lists = plan.complete_lists
    if len(lists) > _MAX_ROWS and not verbose:
        lists[_MAX_ROWS:] = [f"... and {counted(len(lists) - _MAX_ROWS, 'more line')} with --verbose"]
    _print_notices(console, "Complete lists", lists)
    for section in sections(plan):
        if verbose or not section.is_detail:
            _print_section(console, section)
    if verbose:
        _print_notices(console, "Checks, bounds and alternatives", plan.notes)
        _print_notices(console, "Notices that could change the plan", plan.caveats())
    if commands := plan.commands:
        console.print(
            "\nCommands (save them as a script for bash; k8slab does not run them)", style="bold", highlight=False
        )
        console.print(plain("\n".join(commands)))
    console.print()
    if not verbose:
        notices = [counted(len(plan.caveats()), "notice")] if plan.caveats() else []
        hidden = joined(["the bounds", "the alternatives", "the limits", *notices])
        console.print(plain(f"--verbose prints {hidden}."), style="dim")
    if report is not None:
        console.print(Text.assemble("Report: ", (plain(report).plain, "bold")))


def _print_findings(console: Console, title: str, groups: list[FindingGroup], *, verbose: bool) -> None:
    if not groups:
        return
    console.print(f"\n{title}", style="bold", highlight=False)
    shown = groups if verbose else groups[:_MAX_CAUSES]
    for group in shown:
        lines = group.lines if verbose else group.lines[:_MAX_WORKLOADS]
        for line in lines:
            console.print(plain(f"  {line}"))
        if len(lines) < len(group.lines):
            console.print(plain(f"  ... and {len(group.lines) - len(lines):,} more"))
        console.print(plain(f"      Cause: {group.cause}"))
        if group.remedy:
            console.print(plain(f"      Remedy: {group.remedy}"))
    if hidden := sum(len(group.lines) for group in groups[len(shown) :]):
        console.print(plain(f"  ... and {hidden:,} more with other causes"))


def _print_notices(console: Console, title: str, notices: Sequence[Notice | str]) -> None:
    if notices:
        console.print(f"\n{title}", style="bold", highlight=False)
    for notice in notices:
        console.print(plain(f"  {notice}"))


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

"""The options of `k8slab what-if`, by their group in the help, and the question that they ask together."""

from copy import copy
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from k8slab.cli.column_options import UsageTableOptions
from k8slab.cli.options import JsonOption, NoReportOption, out_option
from k8slab.cli.plan_options import PlanOptions
from k8slab.cli.snapshot import ContextOption, KubeconfigOption
from k8slab.errors import InputError
from k8slab.files.output import check_output_file
lazy from k8slab.operations.what_if.answers import Answer
lazy from k8slab.operations.what_if.questions import ClusterWhatIf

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


@dataclass(frozen=True)
class QuestionOptions:
    """The questions other than plans."""

    drain: Annotated[
        list[str] | None,
        _question("--drain", metavar="NODES", text="Drain these nodes: names, or labels as KEY=VALUE. Takes commas."),
    ] = None
    cordon: Annotated[
        list[str] | None, _question("--cordon", metavar="NODES", text="Mark these nodes unschedulable.")
    ] = None
    taint: Annotated[
        list[str] | None,
        _question(
            "--taint",
            metavar="NODES:TAINT",
            text="Taint these nodes, as in node-1:gpu=a100:NoSchedule. A trailing - removes the taint.",
        ),
    ] = None
    lose_zone: Annotated[
        list[str] | None, _question("--lose-zone", metavar="ZONE", text="Make all nodes of this zone unreachable.")
    ] = None
    lose_node: Annotated[
        list[str] | None, _question("--lose-node", metavar="NODES", text="Make these nodes unreachable.")
    ] = None
    lose_any: Annotated[
        str | None,
        _question(
            "--lose-any",
            metavar="node|zone",
            text="Lose each node or zone in turn, and list those that cannot be lost.",
        ),
    ] = None
    add_nodes: Annotated[
        int | None, _question("--add-nodes", metavar="N", min=1, text="Add N copies of existing nodes.")
    ] = None
    apply: Annotated[
        list[Path] | None,
        _question("--apply", "-f", metavar="PATH", text="Apply these manifests: a file, a folder, or - for stdin."),
    ] = None
    restart: Annotated[
        list[str] | None,
        _question(
            "--restart",
            metavar="WORKLOAD",
            text="Restart this Deployment, StatefulSet or DaemonSet. NAME, NAMESPACE/NAME or KIND/NAME. Takes commas.",
        ),
    ] = None
    more_replicas: Annotated[
        str | None,
        _question(
            "--more-replicas",
            metavar="WORKLOAD",
            text="Count how many more replicas of this Deployment or StatefulSet fit. NAME or NAMESPACE/NAME.",
        ),
    ] = None
    removable: Annotated[bool, _question("--removable-nodes", text="List the nodes that can be removed.")] = False


@dataclass(frozen=True)
class DetailOptions:
    """The options that refine a question."""

    one_by_one: Annotated[
        bool, _detail("--one-by-one", text="Drain one node after another, and report all that are blocked.")
    ] = False
    uncordon: Annotated[bool, _detail("--uncordon", text="With --one-by-one, uncordon each node after its drain.")] = (
        False
    )
    like: Annotated[
        str | None,
        _detail(
            "--like",
            metavar="NODE",
            text="The node, instance type or KEY=VALUE that --add-nodes copies. Default: the most common worker node.",
        ),
    ] = None
    namespace: Annotated[
        str | None,
        _detail(
            "--namespace",
            "-n",
            metavar="NAME",
            text="The namespace of manifests and workload names without one. Default: that of the existing workload.",
        ),
    ] = None
    with_autoscalers: Annotated[
        bool, _detail("--with-autoscalers", text="Let the dump's Karpenter or cluster-autoscaler react.")
    ] = False
    catalogue: Annotated[
        Path | None,
        _detail(
            "--catalogue",
            "--catalog",
            metavar="FILE",
            text="The instance types and prices for --consolidate and --with-autoscalers. For the latter, "
            "the default is estimates for the dump's nodes.",
        ),
    ] = None


@dataclass(frozen=True)
class VerdictOptions:
    """The options that decide which answers pass."""

    fail_on: Annotated[
        list[str] | None,
        _option(
            _VERDICT,
            "--fail-on",
            metavar="FINDINGS",
            text="The findings that give exit status 1, as in default,outage or default,-terminating.",
        ),
    ] = None
    accept: Annotated[
        list[str] | None,
        _option(
            _VERDICT,
            "--accept",
            metavar="KIND[/NAME]",
            text="Applied objects that you have reviewed, so that they pass although not evaluated. Takes commas. "
            "With --survive, workloads that a loss strands even without the plan, or already-stranded for all.",
        ),
    ] = None
    server_dry_run: Annotated[
        bool,
        _option(
            _VERDICT,
            "--server-dry-run",
            text="Let the cluster's API server validate the applied objects and their pods. It stores nothing.",
        ),
    ] = False
    kubeconfig: Annotated[Path | None, _in_group(_VERDICT, KubeconfigOption)] = None
    context: Annotated[str | None, _in_group(_VERDICT, ContextOption)] = None


@dataclass(frozen=True)
class OutputOptions:
    """What to print and to write."""

    verbose: Annotated[
        bool, _option(_OUTPUT, "--verbose", "-v", text="List each affected pod, or the details of a plan.")
    ] = False
    out: Annotated[Path, _in_group(_OUTPUT, _OutOption)] = _REPORT
    as_json: Annotated[bool, _in_group(_OUTPUT, JsonOption)] = False
    no_report: Annotated[bool, _in_group(_OUTPUT, NoReportOption)] = False

    def report_path(self) -> Path | None:
        """Return where the report goes. Raises InputError if it cannot be written."""
        if not self.no_report:
            check_output_file(self.out)
            return self.out
        if self.out != _REPORT:
            raise InputError("--out names the report, so it cannot be combined with --no-report")
        return None


@dataclass(frozen=True)
class Question:
    """What a valid command line asks.

    changes : the given arguments of `ClusterWhatIf.change`, apart from `fail_on`
    """

    plan: PlanOptions
    changes: dict[str, Any]
    more_replicas: str | None
    lose_any: str | None
    removable: bool
    fail_on: list[str] | str

    def ask(self, cluster: ClusterWhatIf) -> Answer:
        """Return the answer for a cluster."""
        if self.plan.question is not None:
            return self.plan.ask(cluster)
        if self.removable:
            return cluster.removable_nodes(fail_on=self.fail_on)
        if self.more_replicas is not None:
            return cluster.more_replicas(self.more_replicas, **self.changes, fail_on=self.fail_on)
        if self.lose_any is not None:
            return cluster.lose_any(self.lose_any, **self.changes, fail_on=self.fail_on)
        return cluster.change(**self.changes, fail_on=self.fail_on)


def parse_question(
    asked: QuestionOptions, details: DetailOptions, plan: PlanOptions, verdict: VerdictOptions, table: UsageTableOptions
) -> Question:
    """Combine the options, without reading a file. Raises InputError unless they fit together."""
    changes = _given_changes(asked, details, verdict)
    plan = replace(
        plan, catalogue=details.catalogue, namespace=details.namespace, accept=verdict.accept, **asdict(table)
    )
    others = {
        "more_replicas": asked.more_replicas,
        "removable_nodes": asked.removable,
        "lose_any": asked.lose_any,
        "fail_on": verdict.fail_on,
    }
    plan.check([*changes, *(name for name, value in others.items() if value)])
    if plan.question is None:
        _check_question(changes, asked.more_replicas, asked.removable, asked.lose_any)
    if details.namespace is not None and not (asked.apply or asked.restart or asked.more_replicas or plan.make_room):
        raise InputError("--namespace applies only to --apply, --restart, --more-replicas and --make-room")
    if plan.script is not None and plan.question is None:
        raise InputError("--script requires --consolidate, --cheapest-nodes or --make-room")
    return Question(
        plan=plan,
        changes={**changes, "namespace": details.namespace},
        more_replicas=asked.more_replicas,
        lose_any=asked.lose_any,
        removable=asked.removable,
        fail_on=verdict.fail_on or "default",
    )


def _given_changes(asked: QuestionOptions, details: DetailOptions, verdict: VerdictOptions) -> dict[str, Any]:
    """Return the options that were given, as arguments of `ClusterWhatIf.change`."""
    arguments = {
        "drain": _split(asked.drain),
        "lose_zone": _split(asked.lose_zone),
        "add_nodes": asked.add_nodes,
        "like": details.like,
        "apply": asked.apply,
        "restart": _split(asked.restart),
        "cordon": _split(asked.cordon),
        "taint": _taints(asked.taint or []),
        "one_by_one": details.one_by_one,
        "uncordon": details.uncordon,
        "lose_node": _split(asked.lose_node),
        "with_autoscalers": details.with_autoscalers,
        "catalogue": details.catalogue and str(details.catalogue),
        "accept": _split(verdict.accept),
        "server_dry_run": verdict.server_dry_run,
        "kubeconfig": verdict.kubeconfig,
        "context": verdict.context,
    }
    return {name: value for name, value in arguments.items() if value}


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

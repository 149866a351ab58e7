"""What `k8slab what-if` prints."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from rich.console import Console
from rich.text import Text

from k8slab.cli.console import plain
from k8slab.units import counted, joined
lazy from k8slab.domain.notices import Notice
lazy from k8slab.operations.plans.answers import Plan
lazy from k8slab.operations.what_if.answers import Answer
lazy from k8slab.operations.what_if.output.text import FindingGroup, Section, finding_groups, sections

_MAX_ROWS: Final = 30
_MAX_CAUSES: Final = 10
_MAX_WORKLOADS: Final = 8
_VERDICT_STYLES: Final = {"safe": "bold", "outage": "bold yellow", "unsafe": "bold red", "not evaluated": "bold yellow"}


def print_answer(answer: Answer, *, verbose: bool) -> None:
    """Print the verdict, the findings and the notices. The tables of details need `verbose`."""
    console = Console(soft_wrap=True)
    console.print(plain(answer.headline), style=_VERDICT_STYLES[answer._shown_verdict or answer.verdict])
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


def print_report_path(answer: Answer, report: Path, *, verbose: bool) -> None:
    """Print the last line, once the report is written."""
    path = plain(report).plain, "bold"
    if isinstance(answer, Plan):
        line = Text.assemble("Report: ", path)
    else:
        has_more = not verbose and any(section.is_detail for section in sections(answer))
        line = Text.assemble("\nReport: ", path, " (--verbose prints its tables)" if has_more else "")
    Console(soft_wrap=True).print(line)


def print_plan(plan: Plan, *, verbose: bool) -> None:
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

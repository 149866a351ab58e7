"""The `k8slab simulate` command."""

from pathlib import Path
from typing import Annotated, Any, Final

import typer
from rich.console import Console

from k8slab.cli.column_options import (
    UsageColumns,
    UsageRows,
    UsageUnits,
    read_mapping,
)
from k8slab.cli.console import (
    plain,
    print_file,
    print_json,
    print_message,
    print_table,
    report_spinner,
    show_answer,
    show_paths,
)
from k8slab.cli.inputs import report_version
from k8slab.cli.options import (
    ExploreOption,
    JsonOption,
    NoReportOption,
    OutFolder,
    UntilOption,
    WorkersOption,
    policy_option,
    seed_option,
    seed_range,
    seeds_option,
)
from k8slab.cli.output.early_answer import EarlyAnswer
from k8slab.cli.output.results import (
    REPORT,
    explorer_files,
    partial_result_saved,
    report_files,
    result_folder,
    saved_on_interrupt,
    simulation_files,
    write_explorer,
)
from k8slab.cli.remedies import (
    MaxRunsOption,
    RemediesOption,
    print_remedies,
    remedies_document,
    remedy_files,
    write_remedies,
)
from k8slab.cli.simulation_input import load_simulation
from k8slab.cli.usage_option import UsageOption, read_usage_option
from k8slab.errors import InputError, Interrupted
lazy from k8slab.experiments.explain.remedies.result import Remedies
lazy from k8slab.experiments.runtime.counterfactual import Counterfactual
lazy from k8slab.experiments.runtime.report import render
lazy from k8slab.experiments.runtime.run import Run, check_table_format
lazy from k8slab.experiments.runtime.scenario import example_scenario
lazy from k8slab.files.output import OutputFolder
lazy from k8slab.policies import Policy
lazy from k8slab.policies.python_file import load_policy
lazy from k8slab.policies.routing import scheduler_names

_DIFFERENCES: Final = "differences.csv"
_COMPARISON_FILES: Final = (_DIFFERENCES, "runs.csv", "pod_pairs.csv")


def simulate_command(
    scenario: Annotated[
        list[Path] | None,
        typer.Argument(
            metavar="SCENARIO",
            help="A TOML scenario file, or a cluster dump followed by any manifests to apply. - is stdin.",
        ),
    ] = None,
    until: UntilOption = None,
    warmup: Annotated[
        str | None,
        typer.Option("--warmup", metavar="TIME", help="Leave this start out of the metrics. Default: the scenario's."),
    ] = None,
    policy: Annotated[str | None, policy_option("Default: the scenario's.")] = None,
    seed: Annotated[int | None, seed_option("Random seed. Default: the scenario's.")] = None,
    catalogue: Annotated[
        Path | None,
        typer.Option(
            "--catalogue",
            "--catalog",
            metavar="FILE",
            help="The instance types and prices for the NodePools of a dump. Default: those of its nodes.",
        ),
    ] = None,
    against: Annotated[
        str | None,
        typer.Option("--against", metavar="NAME", help="A second policy to compare with, given like --policy."),
    ] = None,
    seeds: Annotated[int, seeds_option("Number of run pairs for --against, for confidence intervals.")] = 1,
    workers: WorkersOption = None,
    out: OutFolder = Path("simulation"),
    parquet: Annotated[bool, typer.Option("--parquet", help="Write the tables as Parquet instead of CSV.")] = False,
    as_json: JsonOption = False,
    example: Annotated[bool, typer.Option("--example", help="Print a commented example scenario and exit.")] = False,
    explore: ExploreOption = False,
    remedies: RemediesOption = False,
    max_runs: MaxRunsOption = None,
    no_report: NoReportOption = False,
    usage: UsageOption = None,
    usage_column: UsageColumns = None,
    usage_unit: UsageUnits = None,
    usage_where: UsageRows = None,
) -> None:
    """Simulate a cluster over time, with autoscalers and failures.

    A scenario file defines the cluster, workloads, policy, autoscalers, faults
    and seed. The same scenario always produces byte-identical files.

    A cluster dump (JSON or YAML) is simulated as it is, by default for one day:
    with its workloads and their running pods, HorizontalPodAutoscalers,
    Karpenter NodePools, disruption budgets and quotas.

    [bold]A short scenario[/bold] ([bold]--example[/bold] prints a longer one, with comments)

      until = "1d"
      policy = "kube-default"
      \\[cluster]
      nodes = 100
      \\[\\[stream]]
      name = "batch"
      pods = { classes = 20 }
      arrivals = { kind = "diurnal", every = "30s", swing = 0.8 }
      lifetimes = { kind = "lognormal", median = "2h" }
      \\[\\[deployment]]
      name = "web"
      replicas = 20
      requests = { cpu = "500m", memory = "1Gi" }
      \\[\\[fault]]
      kind = "node"
      mtbf = "30d"

    [bold]Examples[/bold]

      k8slab simulate --example > scenario.toml
      k8slab simulate scenario.toml --explore
      k8slab simulate scenario.toml --remedies
      k8slab simulate --example | k8slab simulate - --until 18h
      k8slab simulate scenario.toml --against most-allocated --seeds 10
      k8slab simulate scenario.toml --json | jq .summary
      k8slab simulate dump.json hpa.yaml nodepool.yaml --until 6h
      k8slab simulate dump.json --catalogue prices.csv

    [bold]Output files[/bold]

      report.html       the report, a self-contained page
      explorer.html     nodes and pods over time, with --explore
      pods.csv ...      tables of pods, nodes, events and time series
      summary.csv       one row per metric
      differences.csv   paired differences, with --against
      runs.csv          metrics by policy and seed, with --against
      pod_pairs.csv     each pod under both policies, with --against
      remedies.csv      tested changes and the wait they remove, with --remedies
      manifest.json     versions, inputs and seed
      result.json       format version and checksums, for k8slab.load()

    [bold]Exit status[/bold]

      0   success
      2   an error, or Ctrl-C; the tables up to the interruption are saved
    """
    if example:
        print_file(example_scenario())
        return
    if not scenario:
        raise InputError(
            "nothing to simulate: expected a TOML scenario file or a cluster dump. To start from the example, run: "
            "k8slab simulate --example > scenario.toml && k8slab simulate scenario.toml"
        )
    # Only to validate --seeds and --workers.
    seed_range(0, seeds, workers)
    if seeds > 1 and against is None:
        raise InputError(f"--seeds {seeds} requires --against. Name a second policy to compare with")
    optional_files = remedy_files(remedies, max_runs)
    changes: dict[str, Any] = {"until": parse_time(until), "policy": policy, "seed": seed}
    changes["warmup"] = parse_time(warmup)
    changes["usage"] = read_usage_option(usage, **read_mapping("--usage-", usage_column, usage_unit, usage_where))
    second = None if against is None else load_policy(against)
    if second is not None:
        changes["schedulers"] = scheduler_names([second])
    loaded = load_simulation(scenario, changes, catalogue)
    report_version(loaded.simulation.cluster, [loaded.simulation.policy])
    suffix = ".parquet" if parquet else ".csv"
    check_table_format(suffix)
    names = simulation_files(loaded.simulation.manifest(), suffix)
    optional_files += explorer_files(explore)
    if against is not None:
        optional_files += _COMPARISON_FILES
    with (
        EarlyAnswer(as_json=as_json) as early,
        result_folder(out, [*names, *optional_files], no_report=no_report) as output,
    ):
        with partial_result_saved(output, "the tables up to the interruption", (Interrupted,), suffix=suffix):
            run = loaded.simulation.run(loaded.until)
        files = run.write_tables(output, suffix=suffix)
        with saved_on_interrupt(output, "the tables of the finished run", [*optional_files, *report_files(no_report)]):
            other = None if second is None else _write_comparison(run, second, output, files, seeds, workers)
            tested = write_remedies(run, output, files, max_runs, workers) if remedies else None
            early.show(_print_summary, run, other, tested)
            with report_spinner():
                if not no_report:
                    sections = [] if tested is None else tested.sections()
                    files["report"] = output.write_text(REPORT, render(run, other, sections))
                if explore:
                    files["explorer"] = write_explorer(output, (other or run).explore())
    if as_json:
        print_json(**_as_json(run, other, files), **remedies_document(tested))
    else:
        show_paths(files.get("report"), files.get("explorer"))


def _write_comparison(
    run: Run, policy: Policy, output: OutputFolder, files: dict[str, Path], seeds: int, workers: int | None
) -> Counterfactual:
    """Compare with a second policy, and add the result to the folder and `files`. Ctrl-C keeps the finished pairs."""
    try:
        other = run.counterfactual(policy=policy, seeds=seeds, workers=workers)
    except Interrupted as error:
        # During the first pair, `partial` is the unfinished run.
        if isinstance(error.partial, Counterfactual):
            error.partial._first_difference = None  # Finding it would keep the user waiting.
            error.partial._write_beside_base(output)
            print_message(f"{_DIFFERENCES} has only {len(error.partial.pairs):,} of the {seeds:,} pairs of runs")
        raise
    files |= other._write_beside_base(output)
    return other


def parse_time(text: str | None) -> str | float | None:
    """Convert a bare number to seconds, and leave other text, such as "7d", unchanged."""
    try:
        return None if text is None else float(text)
    except ValueError:
        return text


def _as_json(run: Run, other: Counterfactual | None, files: dict[str, Path]) -> dict[str, Any]:
    document: dict[str, Any] = {
        "answer": run.answer(),
        "summary": {name: {"value": value, "unit": unit} for name, (value, unit) in run.metrics.items()},
        "files": files,
        "manifest": run.manifest(),
    }
    if other is not None:
        if len(other.pairs) > 1:
            document["answer"] += f" This summary is for seed {run.simulation.seed} only."
        document["differences"] = other.frame
    return document


def _print_summary(run: Run, other: Counterfactual | None, remedies: Remedies | None) -> None:
    if other is None:
        print_table(run.table())
    else:
        print_table(other.table().iloc[:, :3])  # the metric, and its value under each policy
        Console().print(plain(f"\n{other.answer()}"))
    if other is not None and len(other.pairs) > 1:
        Console().print(
            f"\nValues are means over {len(other.pairs)} seeds; the report has confidence intervals. "
            f"The summary below, the plots and the event tables show only seed {run.simulation.seed}."
        )
    print_remedies(remedies)
    show_answer(run.answer())

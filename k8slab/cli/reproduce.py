"""The `k8slab reproduce` command."""

from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer

from k8slab.cli.console import print_json, print_message, print_table, report_spinner, show_answer, show_paths
from k8slab.cli.options import (
    JsonOption,
    NoReportOption,
    WorkersOption,
    out_option,
    policy_option,
    seed_option,
    seed_range,
    seeds_option,
)
from k8slab.cli.output.early_answer import EarlyAnswer
from k8slab.cli.output.results import (
    REPORT,
    REPRODUCTION_FILES,
    result_folder,
)
from k8slab.errors import InputError
from k8slab.extras import install_hint
lazy from k8slab.experiments.fgd.report import render
lazy from k8slab.experiments.fgd.reproduce import SEEDS, reproduce_fgd
lazy from k8slab.experiments.fgd.reproduction import Reproduction, short_name


class Study(StrEnum):
    """The studies that can be reproduced."""

    fgd = "fgd"


def reproduce_command(
    study: Annotated[Study, typer.Argument(metavar="STUDY", help="The study to reproduce: fgd.")],
    data: Annotated[
        Path | None,
        typer.Option(
            "--data",
            metavar="DIR",
            help="The folder of the published CSVs (openb_node_list_gpu_node.csv, openb_pod_list_default.csv ...). "
            "Default: the embedded data, which has the same pod shapes in a different order.",
        ),
    ] = None,
    trace: Annotated[
        list[str] | None,
        typer.Option("--trace", metavar="NAME", help="A trace. Can be repeated. Default: the paper's 17 with --data."),
    ] = None,
    policy: Annotated[
        list[str] | None,
        policy_option("The study's names, such as 06-FGD, work too. Can be repeated. Default: the study's six."),
    ] = None,
    seed: Annotated[list[int] | None, seed_option("A seed. Can be repeated. Default: 42 to 51.")] = None,
    seeds: Annotated[int | None, seeds_option("Number of seeds, starting at --seed or else at 42.")] = None,
    published: Annotated[
        Path | None,
        typer.Option(
            "--published",
            metavar="DIR",
            help="The folder of published values to compare with: allocation.csv.gz, frag_amount.csv.gz, "
            "frag_ratio.csv.gz. Default: the --data folder, if it has these files.",
        ),
    ] = None,
    out: Annotated[Path, out_option("DIR", "The output folder. Runs stored there are not repeated.")] = Path("fgd"),
    workers: WorkersOption = None,
    as_json: JsonOption = False,
    no_report: NoReportOption = False,
) -> None:
    """Reproduce a published study, and write its tables, figures and a report.

    fgd is "Beware of Fragmentation: Scheduling GPU-Sharing Workloads with
    Fragmentation Gradient Descent" (USENIX ATC 2023): six policies on 17
    traces with 10 seeds, or 1,020 runs. With the published CSVs, the five
    deterministic policies match the published values to the last digit, and
    the random policy matches their mean.

    Any other policy runs on the same pods and nodes, in the same order.

    Finished runs of the study's policies are saved in the output folder. If
    the command is interrupted, run it again to resume.

    [bold]Examples[/bold]

      k8slab reproduce fgd --data csv
      k8slab reproduce fgd --data csv --trace default -p fgd -p 05-BestFit
      k8slab reproduce fgd --data csv -p fgd -p mine.py:policy
      k8slab reproduce fgd --data csv --published expected --out rerun
      k8slab reproduce fgd

    [bold]Output files[/bold]

      report.html       the report, a self-contained page
      figures           the paper's figures 7, 9(a), 9(c) and 11 to 14,
                        except with --no-report
      results.csv       one row per trace, policy and seed (also as .parquet)
      curves.csv        allocation and fragmentation against arrived demand
      failures.csv      unschedulable pods by shape
      differences.csv   differences from the published values
      manifest.json     versions and hashes
      result.json       format version and checksums, for k8slab.load()
      runs.jsonl        one line per finished run, for resuming

    [bold]Exit status[/bold]

      0   success
      2   an error, or Ctrl-C
    """
    consecutive = seed_range(seed[0] if seed else SEEDS[0], seeds or 1, workers)
    if seeds is not None:
        if seed and len(seed) > 1:
            raise InputError("--seeds counts from one --seed. Give a single --seed, or list all seeds with --seed")
        seed = list(consecutive)
    if data is None:
        print_message(
            "no --data: using the embedded workload, which resembles the published trace but is not identical"
        )
    with EarlyAnswer(as_json=as_json) as early, result_folder(out, REPRODUCTION_FILES, no_report=no_report) as output:
        result = reproduce_fgd(
            data, output, traces=trace, policies=policy, seeds=seed, published=published, workers=workers
        )
        written = result.write_tables(output)
        early.show(_print_summary, result)
        report = None
        if not no_report:
            with report_spinner():
                result.write_figures(output, "figures/")
                report = output.write_text(REPORT, render(result))
    if not any(path.suffix == ".parquet" for path in written):
        print_message(f"skipped results.parquet, which needs pyarrow. To install it, run: {install_hint('parquet')}")
    if as_json:
        print_json(answer=result.answer(), results=result.results, folder=out, manifest=result.manifest())
    else:
        show_paths(report)


def _print_summary(result: Reproduction) -> None:
    runs = result.results
    means = runs.groupby(["trace", "policy"])["alloc_100"].mean().unstack()
    cells = (100 - means.loc[runs["trace"].unique(), runs["policy"].unique()]).map("{:.2f}".format)
    print_table(cells.rename(columns=short_name).reset_index(names="unallocated GPUs (%)"))
    show_answer(result.answer())

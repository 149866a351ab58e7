"""The `k8slab snapshot` command."""

from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.console import Console

from k8slab.cli.console import plain, print_message, warn
from k8slab.cli.options import out_option
from k8slab.files.output import check_output_file
lazy from k8slab.application.cluster_scheduler.timestamps import second_time
lazy from k8slab.datasets.kubernetes.pruning import ObjectShrinker, redact
lazy from k8slab.datasets.live.config_maps import ConfigMapFinder
lazy from k8slab.datasets.live.snapshot import write_snapshot
lazy from k8slab.infrastructure.clocks import WallClock
lazy from k8slab.infrastructure.kubernetes.api import KubernetesApi
lazy from k8slab.infrastructure.kubernetes.kinds import SNAPSHOT_KINDS

KubeconfigOption = Annotated[
    Path | None,
    typer.Option(
        "--kubeconfig",
        metavar="FILE",
        help="Default: $KUBECONFIG, then ~/.kube/config, then the service account of the pod that k8slab runs in.",
    ),
]
ContextOption = Annotated[
    str | None, typer.Option("--context", metavar="NAME", help="The kubeconfig context. Default: the current one.")
]


def snapshot_command(
    out: Annotated[Path, out_option("FILE", "The JSON file to write. FILE.gz is compressed.")],
    kubeconfig: KubeconfigOption = None,
    context: ContextOption = None,
) -> None:
    """Save a running cluster to a file that the other commands read.

    The command only reads. It requests no Secrets, and of ConfigMaps only
    cluster-autoscaler's status and priorities and the descheduler's policy,
    by name. It drops environment variables, annotations that scheduling does
    not use, and commands, except for the autoscaler's flags. It names every
    kind and ConfigMap that RBAC forbids.

    [bold]Examples[/bold]

      k8slab snapshot --context staging -o cluster.json.gz
      k8slab compare --cluster cluster.json.gz
    """
    shrink = ObjectShrinker()
    finder = ConfigMapFinder()

    def transform(body: Mapping[str, Any]) -> Any:
        finder.observe(body)
        return shrink(redact(body))

    with KubernetesApi(kubeconfig, context, transform=transform) as api:
        check_output_file(out)
        with Console(stderr=True).status(plain(f"connecting to {api.server} ..."), spinner="line") as status:
            version = api.server_version()
            annotations = {"k8slab.io/server-version": version, "k8slab.io/time": second_time(WallClock().now())}
            summary = write_snapshot(
                api,
                SNAPSHOT_KINDS,
                out,
                annotations,
                lambda kind: status.update(f"listing {kind} ..."),
                lambda: finder.fetch(partial(api.get, retry=True)),
            )
    if summary.forbidden:
        warn(
            f"RBAC forbids listing these kinds, so the snapshot lacks them: {', '.join(summary.forbidden)}. "
            "docs/guides/kubernetes.md has the role that a snapshot needs."
        )
    if summary.forbidden_config_maps:
        warn(
            "RBAC forbids getting these ConfigMaps, so the snapshot lacks the settings of cluster-autoscaler or the "
            f"descheduler, if the cluster runs them: {', '.join(summary.forbidden_config_maps)}. "
            "docs/guides/kubernetes.md has the role that a snapshot needs."
        )
    counts = ", ".join(f"{count:,} {kind}" for kind, count in summary.counts.items() if count)
    print_message(f"Wrote {out} from {api.server} (Kubernetes {version}): {counts or 'no objects'}")

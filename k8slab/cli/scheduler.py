"""The `k8slab scheduler` command."""

import logging
import re
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Annotated, Final

import typer

from k8slab.cli.console import plain, print_message, warn
from k8slab.cli.options import PolicyOption, seed_option
from k8slab.cli.snapshot import ContextOption, KubeconfigOption
from k8slab.errors import InputError
lazy from k8slab.application.cluster_scheduler.scheduler import ClusterScheduler, SchedulerSettings
lazy from k8slab.application.scheduling.observer import SchedulerObserver
lazy from k8slab.datasets.kubernetes.pruning import ObjectShrinker
lazy from k8slab.datasets.kubernetes.server_version import minor_of
lazy from k8slab.datasets.live.cache import ClusterCache
lazy from k8slab.infrastructure.addresses import LOOPBACK
lazy from k8slab.infrastructure.clocks import WallClock
lazy from k8slab.infrastructure.kubernetes.api import KubernetesApi
lazy from k8slab.infrastructure.prometheus.exporter import SchedulerExporter
lazy from k8slab.policies.python_file import load_policy

# The name is also that of the Lease and of the Events' reporting controller, which has at most 63 characters.
_NAME: Final = re.compile(r"(?=.{1,63}$)[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")


def scheduler_command(
    scheduler_name: Annotated[
        str, typer.Option("--scheduler-name", metavar="NAME", help="Schedule the pods with this spec.schedulerName.")
    ],
    policy: PolicyOption = "kube-default",
    bind: Annotated[bool, typer.Option("--bind", help="Bind the pods. Without it, nothing is written.")] = False,
    preempt: Annotated[
        bool, typer.Option("--preempt", help="Delete pods of lower priority to make room, as kube-scheduler does.")
    ] = False,
    kubeconfig: KubeconfigOption = None,
    context: ContextOption = None,
    once: Annotated[bool, typer.Option("--once", help="Exit when every pending pod has been tried.")] = False,
    seed: Annotated[int, seed_option("Seed for random ties.")] = 0,
    lease_namespace: Annotated[
        str, typer.Option("--lease-namespace", metavar="NAME", help="The namespace of the leader election Lease.")
    ] = "kube-system",
    lease_duration: Annotated[
        int,
        typer.Option(
            "--lease-duration",
            metavar="SECONDS",
            min=1,
            max=3600,
            help="How long a standby waits before it replaces a silent leader.",
        ),
    ] = 15,
    metrics_port: Annotated[
        int | None,
        typer.Option(
            "--metrics-port",
            metavar="PORT",
            min=0,
            max=65535,
            help="Serve Prometheus metrics on this port, or on a free one for 0.",
        ),
    ] = None,
    metrics_host: Annotated[
        str | None,
        typer.Option(
            "--metrics-host",
            metavar="ADDRESS",
            help="The address for the metrics, which have no authentication. The default is 127.0.0.1.",
        ),
    ] = None,
) -> None:
    """Run a policy as a second scheduler of a Kubernetes cluster.

    Without --bind, this is a dry run that only logs its decisions. With
    --bind, it elects a leader by Lease, binds pods and their volumes, and
    records Events. Gangs are bound all or nothing. It preempts only with
    --preempt, and it leaves pods with unreserved ResourceClaims Pending.
    Ctrl-C or SIGTERM stops it.

    [bold]Examples[/bold]

      k8slab scheduler --scheduler-name lab --policy best-fit
      k8slab scheduler --scheduler-name lab --policy mine.py:policy --bind
    """
    _check_name("--scheduler-name", scheduler_name)
    _check_name("--lease-namespace", lease_namespace)
    chosen = load_policy(policy)
    settings = SchedulerSettings(scheduler_name, chosen, bind, seed, lease_namespace, lease_duration, preempt)
    if bind and scheduler_name == "default-scheduler":
        warn("kube-scheduler also binds the pods of default-scheduler. Stop it, or use another --scheduler-name.")
    with (
        _serving_metrics(scheduler_name, metrics_port, metrics_host) as observer,
        KubernetesApi(kubeconfig, context, transform=ObjectShrinker()) as api,
    ):
        version = api.server_version()
        print_message(
            f"Scheduling pods with schedulerName {scheduler_name} on {api.server} (Kubernetes {version}), with the "
            f"policy {chosen.name} {'and' if preempt else 'without'} preemption."
        )
        if not bind:
            print_message("This is a dry run: nothing is written. Add --bind to bind the pods.")
        new_cache = partial(ClusterCache, scheduler_name, dry_run=not bind, clock=WallClock(), minor=minor_of(version))
        scheduler = ClusterScheduler(api, new_cache, settings, WallClock(), observer=observer)
        with _logging_to_terminal(), _stop_on_signal() as stop:
            scheduler.run(stop, once=once)
    attempts = scheduler.attempts
    print_message(
        f"Stopped. Attempts: {attempts['scheduled']:,} {'bound' if bind else 'would bind'}, "
        f"{attempts['unschedulable']:,} unschedulable, {attempts['error']:,} failed."
    )


def _check_name(option: str, name: str) -> None:
    if not _NAME.fullmatch(name):
        raise InputError(f"{option} {name!r} is invalid; expected at most 63 lowercase letters, digits, '-' and '.'")


@contextmanager
def _serving_metrics(scheduler_name: str, port: int | None, host: str | None) -> Iterator[SchedulerObserver | None]:
    if port is None:
        if host is not None:
            raise InputError("--metrics-host needs --metrics-port")
        yield None
        return
    with SchedulerExporter(scheduler_name, port, LOOPBACK if host is None else host) as exporter:
        print_message(f"Serving metrics on {exporter.url}")
        yield exporter.observer


class _TerminalHandler(logging.Handler):
    """Prints decisions on stdout and warnings on stderr, each with the time."""

    def emit(self, record: logging.LogRecord) -> None:
        if record.levelno >= logging.WARNING:
            warn(self.format(record))
        else:
            print(plain(self.format(record)).plain, flush=True)


@contextmanager
def _logging_to_terminal() -> Iterator[None]:
    logger, handler = logging.getLogger("k8slab"), _TerminalHandler()
    handler.setFormatter(logging.Formatter("%(asctime)s %(message)s", "%H:%M:%S"))
    level, propagate = logger.level, logger.propagate
    logger.addHandler(handler)
    logger.setLevel(logging.INFO)
    logger.propagate = False
    try:
        yield
    finally:
        logger.removeHandler(handler)
        logger.setLevel(level)
        logger.propagate = propagate


@contextmanager
def _stop_on_signal() -> Iterator[threading.Event]:
    """Set an event at the first SIGINT or SIGTERM, so that the Lease is released. A second signal acts as usual."""
    stop = threading.Event()

    def restore() -> None:
        for number, handler in previous.items():
            signal.signal(number, handler)

    def handle(*_: object) -> None:
        restore()
        # The interrupted code may hold the event's lock.
        threading.Thread(target=stop.set).start()

    numbers = [number for number in (signal.SIGINT, signal.SIGTERM) if signal.getsignal(number) != signal.SIG_IGN]
    previous = {number: signal.signal(number, handle) for number in numbers}
    try:
        yield stop
    finally:
        restore()

"""Monte Carlo simulation of Raft log replication: throughput and commit latency.

The `log_cabin` preset reproduces the throughput measurements of thesis chapter 10. The leader never changes in
this model. Use `RaftLab` to study replication under failures.
"""

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
lazy import pandas as pd

from k8slab._html import plain_table
from k8slab._results import Reported
from k8slab._suggestions import SuggestsNames
from k8slab._versions import versions_field
from k8slab.domain.arrays import Floats
from k8slab.domain.streams import DEFAULT_SEED, report_draws
from k8slab.errors import InputError
from k8slab.kernels.raft import replication as kernels
from k8slab.simulation.raft.components import check_component
from k8slab.simulation.raft.durations import accepts_durations
from k8slab.units import counted
lazy from k8slab.analysis.raft.plots import DistributionPlots
lazy from k8slab.analysis.raft.report import replication_report


@accepts_durations("client_delay", "request_cpu", "message_cpu", "entry_cpu", "heartbeat", ranges=("delay", "disk"))
@dataclass(frozen=True)
class ReplicationSetup:
    """A cluster with a stable leader and closed-loop clients.

    A time is a duration such as "5ms", or a number of milliseconds. One duration can stand for a range.

    Parameters
    ----------
    members : int, default 3
        Cluster size, from 1 to 63. All members are up.
    clients : int, default 1
        Number of clients, from 1 to 1000. Each sends its next write when it receives a response.
    delay : str or tuple, default (1.0, 5.0)
        Range of the uniformly distributed one-way delay between members.
    loss : float, default 0.0
        Probability that a message between members is lost. Must be below 1.
    client_delay : str or float, default 0.0
        One-way delay between a client and the leader.
    disk : str or tuple, default (0.0, 0.0)
        Range of the uniformly distributed sync latency. Entries that arrive during a sync are batched into the next.
    request_cpu : str or float, default 0.0
        Leader CPU time per client request.
    message_cpu : str or float, default 0.0
        CPU time per message that a member sends.
    entry_cpu : str or float, default 0.0
        Leader CPU time per entry sent to each follower.
    heartbeat : str or float, default 20.0
        Heartbeat interval.
    max_inflight : int, default 256
        Maximum number of unacknowledged appends per follower, from 1 to 1000.
    parallel_write : bool, default True
        Whether the leader replicates entries while it writes them to its own disk (thesis §10.2.1), as `Raft` does.

    Raises
    ------
    InputError
        If a value is out of range, or the writes of a single member would take no time.
    """

    members: int = 3
    clients: int = 1
    delay: tuple[float, float] = (1.0, 5.0)
    loss: float = 0.0
    client_delay: float = 0.0
    disk: tuple[float, float] = (0.0, 0.0)
    request_cpu: float = 0.0
    message_cpu: float = 0.0
    entry_cpu: float = 0.0
    heartbeat: float = 20.0
    max_inflight: int = 256
    parallel_write: bool = True

    def __post_init__(self) -> None:
        if not 1 <= self.members <= 63 or not 1 <= self.clients <= 1000:
            raise InputError(
                f"members={self.members}, clients={self.clients}: expected 1 to 63 members and 1 to 1000 clients"
            )
        for name, (low, high) in (("delay", self.delay), ("disk", self.disk)):
            if not 0.0 <= low <= high < np.inf:
                raise InputError(f"{name}=({low}, {high}): expected 0 <= low <= high, both finite")
        for name in ("client_delay", "request_cpu", "message_cpu", "entry_cpu"):
            if not 0.0 <= getattr(self, name) < np.inf:
                raise InputError(f"{name}={getattr(self, name)}: expected a finite value of 0 or more")
        if not 0.0 <= self.loss < 1.0:
            raise InputError(f"loss={self.loss}: expected a probability below 1")
        if self.heartbeat <= 0.0 or not 1 <= self.max_inflight <= 1000:
            raise InputError(
                f"heartbeat={self.heartbeat}, max_inflight={self.max_inflight}: "
                "expected heartbeat > 0 and max_inflight from 1 to 1000"
            )
        if self.members == 1 and not any((self.client_delay, self.disk[1], self.request_cpu)):
            raise InputError("with a single member, writes would take no time: set client_delay, disk or request_cpu")

    def model(self) -> kernels.ReplicationModel:
        """Return this setup as input for the compiled replication kernel."""
        return kernels.ReplicationModel(
            self.members,
            self.clients,
            float(self.delay[0]),
            float(self.delay[1]),
            float(self.loss),
            float(self.client_delay),
            float(self.disk[0]),
            float(self.disk[1]),
            float(self.request_cpu),
            float(self.message_cpu),
            float(self.entry_cpu),
            float(self.heartbeat),
            self.max_inflight,
            self.parallel_write,
        )


@dataclass(frozen=True, eq=False)
class Replication(Reported, SuggestsNames):
    """The result of `run_replication`. Each array has one value per write, in order of completion.

    Parameters
    ----------
    setup : ReplicationSetup
        The simulated cluster.
    seed : int
        The random seed.
    latency : ndarray of float64
        Time from the client's request to the response, in ms.
    answered_at : ndarray of float64
        Time of the response since the leader's election, in ms.
    messages : int
        Total number of messages sent, excluding lost messages.
    """

    setup: ReplicationSetup
    seed: int
    latency: Floats
    answered_at: Floats
    messages: int
    _versions: Mapping[str, str] = versions_field()

    @property
    def throughput(self) -> float:
        """Writes per second, excluding the first 10% of the writes as warm-up."""
        first = len(self.answered_at) // 10
        span = self.answered_at[-1] - self.answered_at[first]
        return float(1000.0 * (len(self.answered_at) - 1 - first) / span)

    @property
    def mean(self) -> float:
        """The mean write latency, in ms."""
        return float(self.latency.mean())

    def quantile(self, share: float) -> float:
        """Return a quantile of the write latency.

        Parameters
        ----------
        share : float
            The fraction of writes, from 0 to 1.

        Returns
        -------
        float
            The latency, in ms, that this fraction does not exceed.
        """
        return float(np.quantile(self.latency, share, method="inverted_cdf"))

    @property
    def plot(self) -> DistributionPlots:
        """The plots of this result. `plot()` and its method `cdf` draw the distribution of the write latency."""
        size = f"{counted(self.setup.members, 'member')}, {counted(self.setup.clients, 'client')}"
        return DistributionPlots(self, "Write latency", size)

    @property
    def text(self) -> str:
        """The throughput and the write latency in words."""
        size = f"{counted(self.setup.members, 'member')} and {counted(self.setup.clients, 'client')}"
        return (
            f"{size} completed {counted(len(self.latency), 'write')} at {self.throughput:,.0f} writes/s. "
            f"The median latency was {self.quantile(0.5):,.2f} ms, and the p99 was {self.quantile(0.99):,.2f} ms."
        )

    def __repr__(self) -> str:
        setup = self.setup
        size = f"{setup.members} members, {setup.clients} clients"
        return f"<Replication with {size}: {self.throughput:,.0f} writes/s, median {self.quantile(0.5):.3g} ms>"

    def _report_html(self) -> str:
        """Return the report as one self-contained HTML page."""
        return replication_report(self)

    def _repr_html_(self) -> str:
        values = {f"p{100 * share:g}": self.quantile(share) for share in (0.1, 0.5, 0.9, 0.99)} | {"mean": self.mean}
        cells = [f"{value:,.3g} ms" for value in values.values()]
        return (
            f"<p>{len(self.latency):,} writes, {self.setup.clients} clients, {self.setup.members} members, seed "
            f"{self.seed}: {self.throughput:,.0f} writes/s. Write latency:</p>"
            f"{plain_table([cells], head=list(values))}"
        )

    def to_frame(self) -> pd.DataFrame:
        """Return the results as a table.

        Returns
        -------
        pandas.DataFrame
            One row per write, with columns write, latency_ms and answered_ms.
        """
        columns = {"latency_ms": self.latency, "answered_ms": self.answered_at}
        return pd.DataFrame({"write": np.arange(len(self.latency)), **columns})


@accepts_durations("horizon")
def run_replication(
    setup: ReplicationSetup, *, writes: int = 10_000, seed: int = DEFAULT_SEED, horizon: float = np.inf
) -> Replication:
    """Simulate client writes until a given number has completed.

    Parameters
    ----------
    setup : ReplicationSetup
        The cluster and its clients.
    writes : int, default 10000
        Number of writes to complete, at least 2.
    seed : int, default 0
        The random seed.
    horizon : str or float, default inf
        Maximum simulated time, such as "10s", or in ms. If it is reached first, the result has fewer writes.

    Returns
    -------
    Replication
        The latency and completion time of each write.

    Raises
    ------
    InputError
        If `writes` is less than 2.

    Examples
    --------
    >>> run = run_replication(ReplicationSetup(members=3, delay=(1.0, 1.0)), writes=100)
    >>> run.latency[:3].tolist()  # one round trip in ms; the first write also waits for the leader's probe
    [4.0, 2.0, 2.0]
    """
    check_component(setup, ReplicationSetup, "setup")
    if writes < 2:
        raise InputError(f"writes={writes}: expected at least 2")
    report_draws("the study of replication", ["its delays"], has_seed=seed is not DEFAULT_SEED)
    seed = int(seed)
    latency, answered_at = np.empty(writes), np.empty(writes)
    done, sent, dropped = kernels.run_replication(setup.model(), np.uint64(seed), float(horizon), latency, answered_at)
    assert dropped == 0, f"the message buffer overflowed: {dropped} messages were dropped"
    return Replication(setup, seed, latency[:done], answered_at[:done], sent)


def log_cabin(
    members: int, clients: int, *, writes: int = 20_000, seed: int = DEFAULT_SEED, parallel_write: bool = True
) -> Replication:
    """Simulate the LogCabin benchmark of thesis chapter 10: 1 KiB writes, 1 GbE, and an SSD with 0.25 ms syncs.

    The CPU costs are fitted to the measurements with 100 clients. Throughput is within 10% of the measurements for
    1 and 100 clients, but 14 to 39% too high for 10 clients. No constant cost removes that error without changing
    the other results.

    Parameters
    ----------
    members : int
        Cluster size.
    clients : int
        Number of closed-loop clients.
    writes : int, default 20000
        Number of writes to complete.
    seed : int, default 0
        The random seed.
    parallel_write : bool, default True
        Whether the leader replicates entries while it writes them to its own disk.

    Returns
    -------
    Replication
        The latency and completion time of each write.
    """
    setup = ReplicationSetup(
        members,
        clients,
        delay=(0.11, 0.15),
        client_delay=0.215,
        disk=(0.22, 0.28),
        request_cpu=0.034,
        message_cpu=0.002,
        entry_cpu=0.00125,
        heartbeat=75.0,
        parallel_write=parallel_write,
    )
    return run_replication(setup, writes=writes, seed=seed)

"""Monte Carlo simulation of Raft leader elections, and closed-form estimates.

Three presets reproduce published results: `after_crash` for figure 16 of the extended Raft paper (thesis figure
9.8), `wide_area` for thesis figures 9.9 and 9.10, and `split_votes` for the formulas of thesis §9.3.
"""

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass
from math import comb
from time import perf_counter
from typing import Any, Final

import numpy as np
import numpy.typing as npt
lazy import pandas as pd

from k8slab._html import plain_table
from k8slab._interrupts import call_in_thread
from k8slab._results import Reported
from k8slab._suggestions import SuggestsNames
from k8slab._versions import versions_field
from k8slab.domain.arrays import Floats
from k8slab.domain.streams import DEFAULT_SEED, report_draws
from k8slab.errors import InputError, Interrupted
from k8slab.kernels.raft import elections as kernels
from k8slab.limits import TRIALS
from k8slab.simulation.raft.components import check_component
from k8slab.simulation.raft.durations import accepts_durations, is_duration
from k8slab.units import counted
lazy from k8slab.analysis.raft.plots import DistributionPlots
lazy from k8slab.analysis.raft.report import elections_report

Integers = npt.NDArray[np.int64]
_UNTIL: Final = {
    "elected": kernels.UNTIL_ELECTED,
    "heard": kernels.UNTIL_HEARD,
    "horizon": kernels.UNTIL_HORIZON,
}
# Far longer than any election of interest. Without a limit, members with identical timeouts would run forever.
HORIZON_MS: Final = 100_000.0
# Compiled code does not notice Ctrl-C, so trials run in batches, which double in size while they take less than this.
_BATCH_S: Final = 0.05


@accepts_durations("heartbeat", "candidate_disk", "voter_disk", "jitter", ranges=("timeout", "delay"))
@dataclass(frozen=True)
class ElectionSetup:
    """The cluster and network of an election experiment.

    A time is a duration such as "150ms", or a number of milliseconds. One duration can stand for a range.

    Parameters
    ----------
    members : int, default 5
        Cluster size, from 1 to 63. Failed members are included, because they count toward the quorum size.
    dead : int, default 0
        Number of members that are down from the start, including a crashed leader.
    timeout : str or tuple, default ("150ms", "300ms")
        Range of the uniformly distributed election timeout.
    heartbeat : str or float, optional
        Heartbeat interval. Defaults to half the minimum election timeout.
    delay : str or tuple, default ("0.5ms", "1.5ms")
        Range of the uniformly distributed one-way network delay.
    loss : float or ndarray of shape (members, members), default 0.0
        Probability that a message is lost. An array is indexed by [source, target].
    clock_rate : tuple of float, optional
        Factor by which each member's timers are stretched; above 1 is a slow clock. Defaults to exact clocks.
    log_rank : tuple of int, optional
        How up to date each member's log is. A member votes only for candidates of equal or higher rank. Defaults to
        identical logs.
    candidate_disk : str or float, default 0.0
        Duration of a candidate's disk write before it requests votes.
    voter_disk : str or float, default 0.0
        Duration of a voter's disk write before it responds.
    jitter : str or float, default 0.0
        Maximum of a uniform random delay that is added whenever an election timer starts.
    pre_vote : bool, default False
        Enable PreVote, as in `RaftConfig`.
    check_quorum : bool, default False
        Enable CheckQuorum and leader stickiness, as in `RaftConfig`.
    patient_on_new_term : bool, default False
        Reset the election timer on seeing a higher term, as `Raft` and etcd-raft do.
    election_entry : bool, default True
        A new leader appends a no-op entry (Raft §8), as in `Raft`. Members that have the entry do not vote for
        candidates that lack it, regardless of `log_rank`.

    Raises
    ------
    InputError
        If a value is out of range, or a per-member tuple has the wrong length.
    """

    members: int = 5
    dead: int = 0
    timeout: tuple[float, float] = (150.0, 300.0)
    heartbeat: float | None = None
    delay: tuple[float, float] = (0.5, 1.5)
    loss: float | Floats = 0.0
    clock_rate: tuple[float, ...] | None = None
    log_rank: tuple[int, ...] | None = None
    candidate_disk: float = 0.0
    voter_disk: float = 0.0
    jitter: float = 0.0
    pre_vote: bool = False
    check_quorum: bool = False
    patient_on_new_term: bool = False
    election_entry: bool = True

    def __post_init__(self) -> None:
        if not 1 <= self.members <= 63 or not 0 <= self.dead < self.members:
            raise InputError(f"members={self.members}, dead={self.dead}: expected 1 to 63 members, at least one alive")
        for field_name, (low, high) in (("timeout", self.timeout), ("delay", self.delay)):
            if not 0.0 <= low <= high < np.inf:
                raise InputError(f"{field_name}=({low}, {high}): expected 0 <= low <= high, both finite")
        if self.timeout[0] <= 0.0 or self._heartbeat <= 0.0:
            raise InputError("the election timeout and the heartbeat interval must be greater than 0")
        for name, per_member in (("clock_rate", self.clock_rate), ("log_rank", self.log_rank)):
            if per_member is not None and len(per_member) != self.members:
                raise InputError(f"{name} has {len(per_member)} values: expected one per member, {self.members}")
        if np.any(np.asarray(self.loss) < 0.0) or np.any(np.asarray(self.loss) > 1.0):
            raise InputError("loss is out of range: expected a probability from 0 to 1")

    @property
    def _heartbeat(self) -> float:
        return self.timeout[0] / 2 if self.heartbeat is None else self.heartbeat

    def model(self) -> kernels.ElectionModel:
        """Return this setup as input for the compiled election kernel."""
        count = self.members
        links = np.empty((count, count), dtype=kernels.LINK)
        links["delay_low"], links["delay_high"] = self.delay
        links["loss"] = self.loss
        members = np.empty(count, dtype=kernels.MEMBER)
        members["rate"] = self.clock_rate or 1.0
        # The ranks are shifted so that the most up-to-date log has the rank 0.
        members["rank"] = np.subtract(self.log_rank, max(self.log_rank)) if self.log_rank else 0
        # The lowest-numbered members are down, so with increasing ranks the electable members stay up.
        members["alive"] = np.arange(count) >= self.dead
        return kernels.ElectionModel(
            links=links,
            members=members,
            timeout_low=float(self.timeout[0]),
            timeout_high=float(self.timeout[1]),
            jitter=float(self.jitter),
            heartbeat=float(self._heartbeat),
            candidate_disk=float(self.candidate_disk),
            voter_disk=float(self.voter_disk),
            pre_vote=self.pre_vote,
            check_quorum=self.check_quorum,
            patient_on_new_term=self.patient_on_new_term,
            election_entry=self.election_entry,
        )


@dataclass(frozen=True, eq=False)
class Elections(Reported, SuggestsNames):
    """The result of `run_elections`. Each array has one value per trial.

    Parameters
    ----------
    setup : ElectionSetup
        The simulated cluster.
    seed : int
        The random seed.
    time : ndarray of float64
        Time at which the stop condition was met, in ms. Infinite if the horizon came first.
    term : ndarray of int64
        Term of the last leader, or 0 if none was elected.
    served_share : ndarray of float64
        Availability: the fraction of time in which a leader had a majority of members in its term.
    candidacies : ndarray of int64
        Number of elections started, not counting pre-votes.
    leaders : ndarray of int64
        Number of elections won.
    """

    setup: ElectionSetup
    seed: int
    time: Floats
    term: Integers
    served_share: Floats
    candidacies: Integers
    leaders: Integers
    _: KW_ONLY
    _versions: Mapping[str, str] = versions_field()

    def quantile(self, share: float) -> float:
        """Return a quantile of the election time.

        Parameters
        ----------
        share : float
            The fraction of trials, from 0 to 1.

        Returns
        -------
        float
            The time within which that fraction finished. Infinite if fewer trials finished before the horizon.
        """
        # Do not interpolate: there is no value between a finite time and infinity.
        return float(np.quantile(self.time, share, method="inverted_cdf"))

    @property
    def mean(self) -> float:
        """The mean election time. Infinite if any trial reached the horizon."""
        return float(self.time.mean())

    @property
    def plot(self) -> DistributionPlots:
        """The plots of this result. `plot()` and its method `cdf` draw the distribution of the election time."""
        return DistributionPlots(self, "Election time", counted(self.setup.members, "member"))

    @property
    def text(self) -> str:
        """The median and p99 election time, and the trials that did not finish, in words."""
        trials = f"{counted(len(self.time), 'trial')} with {counted(self.setup.members, 'member')}"
        times = {"median": self.quantile(0.5), "p99": self.quantile(0.99)}
        shown = [
            f"{name} {time:,.4g} ms" if np.isfinite(time) else f"{name} past the horizon"
            for name, time in times.items()
        ]
        return " ".join([f"Election time in {trials}: {', '.join(shown)}.", *self.caveats()])

    def caveats(self) -> list[str]:
        """Return the warnings that affect the numbers."""
        unfinished = int(np.isinf(self.time).sum())
        return [f"{counted(unfinished, 'trial')} reached the horizon."] if unfinished else []

    def __repr__(self) -> str:
        trials = len(self.time)
        median = self.quantile(0.5)
        return f"<Elections of {self.setup.members} members: {trials:,} trials, median {median:.4g}>"

    def _report_html(self) -> str:
        """Return the report as one self-contained HTML page."""
        return elections_report(self)

    def _repr_html_(self) -> str:
        values = {f"p{100 * share:g}": self.quantile(share) for share in (0.1, 0.5, 0.9, 0.99)} | {"mean": self.mean}
        cells = [f"{value:,.4g}" for value in values.values()]
        return (
            f"<p>Election time (ms): {len(self.time):,} elections, {self.setup.members} members, seed {self.seed}</p>"
            f"{plain_table([cells], head=list(values))}"
        )

    def to_frame(self) -> pd.DataFrame:
        """Return the results as a table.

        Returns
        -------
        pandas.DataFrame
            One row per trial, with columns trial, time, term, served_share, candidacies and leaders.
        """
        columns = {name: getattr(self, name) for name in ("time", "term", "served_share", "candidacies", "leaders")}
        return pd.DataFrame({"trial": np.arange(len(self.time)), **columns})


@accepts_durations("horizon")
def run_elections(
    setup: ElectionSetup,
    *,
    trials: int = 1000,
    seed: int = DEFAULT_SEED,
    until: str = "elected",
    crash: bool = False,
    horizon: float = HORIZON_MS,
) -> Elections:
    """Simulate independent election trials, each with its own random stream.

    Parameters
    ----------
    setup : ElectionSetup
        The cluster and its network.
    trials : int, default 1000
        Number of trials.
    seed : int, default 0
        The random seed.
    until : {"elected", "heard", "horizon"}, default "elected"
        End a trial when a candidate has a majority, when all live members know the leader, or at the horizon.
    crash : bool, default False
        If True, member 0 is the leader and crashes at time 0, at a random point of its heartbeat interval. This
        requires `setup.dead >= 1`. If False, all election timers start at time 0.
    horizon : str or float, default 100000.0
        Maximum duration of a trial, such as "10s", or in ms.

    Returns
    -------
    Elections
        The outcome of each trial.

    Raises
    ------
    InputError
        If an argument is out of range.
    Interrupted
        On Ctrl-C. Its `partial` attribute holds the `Elections` of the completed trials, if there are any.

    Examples
    --------
    >>> setup = ElectionSetup(members=3, timeout=(150, 300))
    >>> run_elections(setup, trials=100, seed=7).quantile(0.5) < 300
    True
    """
    check_component(setup, ElectionSetup, "setup")
    if until not in _UNTIL:
        raise InputError(f"until={until!r}: expected one of {', '.join(_UNTIL)}")
    if trials < 1 or horizon <= 0.0:
        raise InputError(f"trials={trials}, horizon={horizon}: expected at least one trial and a positive horizon")
    TRIALS.check(trials, "trials")
    if crash and not setup.dead:
        raise InputError("crash=True, but dead=0: the crashed leader counts as dead; expected dead=1 or more")
    report_draws("the study of elections", ["its timers"], has_seed=seed is not DEFAULT_SEED)
    seed = int(seed)
    model = setup.model()
    crashed_leader = 0 if crash else -1  # the number of the member, or -1 for none
    # In the order of the kernel's outputs and of the fields of `Elections`.
    dtypes = np.float64, np.int64, np.float64, np.int64, np.int64
    outputs: list[npt.NDArray[Any]] = [np.empty(trials, dtype=dtype) for dtype in dtypes]
    done = 0
    batch_size = 1
    try:
        while done < trials:
            started = perf_counter()
            batch = [output[done : done + batch_size] for output in outputs]
            # A single trial can be long, if no member wins before a distant horizon.
            dropped = call_in_thread(
                kernels.run_elections,
                model,
                crashed_leader,
                _UNTIL[until],
                float(horizon),
                np.uint64(seed),
                done,
                *batch,
            )
            assert dropped == 0, f"the message buffer overflowed: {dropped} messages were dropped"
            done += len(batch[0])
            if perf_counter() - started < _BATCH_S:
                batch_size *= 2
    except KeyboardInterrupt:
        partial = Elections(setup, seed, *(output[:done] for output in outputs)) if done else None
        raise Interrupted(f"interrupted after {done:,} of {trials:,} trials", partial=partial) from None
    return Elections(setup, seed, *outputs)


# -- published setups ------------------------------------------------------------


@accepts_durations("jitter", "horizon", ranges=("timeout",))
def after_crash(
    timeout: tuple[float, float],
    *,
    trials: int = 1000,
    seed: int = DEFAULT_SEED,
    jitter: float | None = None,
    horizon: float = HORIZON_MS,
) -> Elections:
    """Simulate the time to replace a crashed leader, as in figure 16 of the extended Raft paper.

    The cluster has five servers on a local network, with a heartbeat interval of half the minimum timeout. Two of
    the four survivors have logs too short to win. Candidates and voters write to disk for 3 ms before sending. A
    trial ends when all survivors know the new leader.

    Parameters
    ----------
    timeout : str or tuple
        Range of the election timeout, such as ``("150ms", "300ms")``, or in ms.
    trials : int, default 1000
        Number of trials.
    seed : int, default 0
        The random seed.
    jitter : str or float, optional
        Maximum timer error, in ms. Defaults to 3 if the timeout range is 1 ms wide, 5 if it is 5 ms wide, and
        otherwise 0.
    horizon : str or float, default 100000.0
        Maximum duration of a trial, in ms.

    Returns
    -------
    Elections
        The outcome of each trial, with times in ms.

    Notes
    -----
    Real timers are imprecise, which matters for narrow timeout ranges. With a fixed timeout of 150 ms and no
    jitter, no leader is ever elected. The measured median of 41 s corresponds to a jitter of about 0.4 ms.

    Leaders append no no-op entry, which reproduces the measured curves. With that entry, the 99th percentile is up
    to 25% higher.
    """
    if jitter is None:
        jitter = {5.0: 5.0, 1.0: 3.0}.get(timeout[1] - timeout[0], 0.0)
    setup = ElectionSetup(
        members=5,
        dead=1,
        timeout=timeout,
        log_rank=(0, 0, 1, 2, 3),
        candidate_disk=3.0,
        voter_disk=3.0,
        jitter=jitter,
        election_entry=False,
    )
    return run_elections(setup, trials=trials, seed=seed, until="heard", crash=True, horizon=horizon)


def wide_area(dead: int, *, same_logs: bool, trials: int = 10_000, seed: int = DEFAULT_SEED) -> Elections:
    """Simulate elections in the wide-area network of thesis figures 9.9 and 9.10.

    The cluster has five members, a one-way delay of 30-40 ms and an election timeout of 300-600 ms.

    Parameters
    ----------
    dead : int
        Number of members that are down.
    same_logs : bool
        Whether all logs are identical. If False, they are all different.
    trials : int, default 10000
        Number of trials.
    seed : int, default 0
        The random seed.

    Returns
    -------
    Elections
        The outcome of each trial, with times in ms.
    """
    setup = ElectionSetup(
        members=5,
        dead=dead,
        timeout=(300.0, 600.0),
        delay=(30.0, 40.0),
        log_rank=None if same_logs else (0, 1, 2, 3, 4),
    )
    return run_elections(setup, trials=trials, seed=seed)


def split_votes(
    members: int, dead: int, delay: tuple[float, float], *, trials: int = 20_000, seed: int = DEFAULT_SEED
) -> Elections:
    """Simulate elections in the normalized time of thesis §9.3, where timeouts are uniform from 1 to 2.

    Parameters
    ----------
    members : int
        Cluster size.
    dead : int
        Number of members that are down.
    delay : tuple of float
        Range of the one-way delay, relative to the width of the timeout range.
    trials : int, default 20000
        Number of trials.
    seed : int, default 0
        The random seed.

    Returns
    -------
    Elections
        The outcome of each trial. Pass it to `split_share` for the split vote rate.
    """
    _check_relative(*np.atleast_1d(np.asarray(delay, dtype=object)))
    setup = ElectionSetup(members=members, dead=dead, timeout=(1.0, 2.0), delay=delay)
    return run_elections(setup, trials=trials, seed=seed)


def _check_relative(*times: object) -> None:
    for time in times:
        if is_duration(time):
            raise InputError(
                f"{time!r} is a duration; expected a fraction of the width of the timeout range, such as 0.1 for 15 ms "
                "with timeouts from 150 to 300 ms"
            )


def split_share(elections: Elections) -> float:
    """Return the split vote rate of simulated elections.

    Parameters
    ----------
    elections : Elections
        Trials that started in term 0, such as those of `split_votes`.

    Returns
    -------
    float
        The fraction of trials whose leader was elected after the first term.
    """
    return float((elections.term > 1).mean())


def split_probability(members: int, dead: int, delay: float) -> float:
    """Return the probability of a split vote under a constant network delay (thesis §9.3).

    With s of n members up, the vote splits if c = s - floor(n / 2) + 1 members time out before the first vote
    request arrives, because too few voters then remain. The interval from the first to the c-th of s uniform draws
    has the same distribution as the (c - 1)-th draw.

    Parameters
    ----------
    members : int
        Cluster size.
    dead : int
        Number of members that are down.
    delay : float
        One-way delay, relative to the width of the timeout range.

    Returns
    -------
    float
        The probability that a term elects no leader.

    Examples
    --------
    >>> round(split_probability(5, 1, 0.2), 4)
    0.1808
    """
    _check_relative(delay)
    alive = members - dead
    split_size = alive - members // 2 + 1
    return sum(comb(alive, k) * delay**k * (1.0 - delay) ** (alive - k) for k in range(split_size - 1, alive + 1))


def mean_election(members: int, dead: int, delay: float, *, write: float = 0.0) -> float:
    """Estimate the mean time from a leader crash until the next leader is elected (thesis §9.3).

    All times are relative to the width of the timeout range. The formula assumes independent terms, so it is only a
    bound if split votes are frequent: the candidates of a split term have a head start in the next. Simulations
    agree within 7% if the timeout range is at least 10 times the delay.

    Parameters
    ----------
    members : int
        Cluster size.
    dead : int
        Number of members that are down.
    delay : float
        Constant one-way delay.
    write : float, default 0.0
        Duration of the winner's disk write.

    Returns
    -------
    float
        The expected election time.

    Examples
    --------
    >>> round(10 * mean_election(5, 1, 0.1), 1)
    12.2
    """
    _check_relative(write)
    split = split_probability(members, dead, delay)
    # On average, the leader crashes a quarter of a time unit after its last heartbeat.
    return (1.0 + 1.0 / (members - dead + 1) + delay) / (1.0 - split) + delay + write - 0.25


def earliest_timer(alive: int, share: float) -> float:
    """Return the cumulative distribution function of the earliest election timeout (thesis §9.3).

    Parameters
    ----------
    alive : int
        Number of members whose timers run.
    share : float
        Position within the timeout range, from 0 to 1.

    Returns
    -------
    float
        The probability that at least one timer has expired by then.

    Examples
    --------
    >>> round(earliest_timer(4, 0.25), 3)
    0.684
    """
    return 1.0 - (1.0 - share) ** alive

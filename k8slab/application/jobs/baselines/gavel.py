"""Gavel's heterogeneity-aware least attained service.

A linear program (`time_shares`) gives each job a fraction of the time on each GPU type. Each pair of a job and a type
has an account. In every round, the account is owed its fraction of a round, and the accounts that have got the least
of what they are owed run first. A job's bid is its size and its requests; see `Capacity.bid`.
"""

from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final, NamedTuple

import numpy as np
import numpy.typing as npt
lazy from scipy.optimize import linprog
lazy from scipy.sparse import coo_array

from k8slab.application.jobs.planning import ActiveJob, Bid, Capacity, Division, NodeCapacity, nodes_for

Floats = npt.NDArray[np.float64]
# The node label that selects a GPU type, as pairs of key and value.
GpuType = tuple[tuple[str, str], ...]
# The cost of the jobs' mean GPU time in the program. It is small, so it only decides among equally fair solutions.
_TIE_BREAK: Final = 1e-3


@dataclass
class _Account:
    """One job on one GPU type: its current fraction of the time, the rounds that it was owed, and those that it got."""

    share: float = 0.0
    owed: float = 0.0
    got: int = 0

    def priority(self) -> tuple[float, float]:
        """Return the rounds owed for each round received, and the rounds owed to break ties."""
        if self.owed < 1e-9:  # a rounding error of the solver
            return 0.0, 0.0
        if not self.got:
            return np.inf, self.owed
        return self.owed / self.got, self.owed


class _Options(NamedTuple):
    """A job's bid, and the nodes on which its speed on each type is estimated, once they are needed."""

    bid: Bid
    samples: dict[GpuType, list[str]]


@dataclass
class _Rounds:
    """What the policy remembers between rounds.

    inputs    : the jobs and nodes for which the program was solved
    type_gpus : the milli-GPUs of each type
    accounts  : the account of each job on each type that can run it
    chosen    : the account on which each job was chosen in the last round
    """

    inputs: tuple[list[ActiveJob], list[NodeCapacity]] | None = None
    type_gpus: dict[GpuType, float] = field(default_factory=dict)
    accounts: dict[tuple[ActiveJob, GpuType], _Account] = field(default_factory=dict)
    chosen: dict[ActiveJob, _Account] = field(default_factory=dict)

    @cached_property
    def options(self) -> dict[ActiveJob, _Options]:
        """The options of each job of the last round."""
        return {}

    def read(self, jobs: list[ActiveJob], capacity: Capacity) -> None:
        """Make `options` hold the current options of these jobs."""
        earlier = self.options
        self.options = {}
        for job in jobs:
            bid = capacity.bid(job)
            options = earlier.get(job)
            if options is None or options.bid is not bid:
                options = _Options(bid, samples={})
            self.options[job] = options


@dataclass(frozen=True)
class GavelLas:
    """Max-min fairness over GPU types, by linear program. The queue "gavel-las", in rounds of 6 min.

    It follows Narayanan et al., "Heterogeneity-Aware Cluster Scheduling Policies for Deep Learning Workloads", OSDI
    2020. When the jobs or the nodes change, the program gives each job a fraction of the time on each type. A round
    runs the jobs that are furthest behind those fractions, each on one type. The differences from the paper are:

    - Jobs have equal weights and do not share GPUs, and their speeds on each type are known from `speed`.
    - The time that a job is owed accumulates over its life. The paper counts from the last change of the fractions.
    - GPUs that the program leaves over go to any job that fits, not to a water-filling step.

    Jobs without GPUs start in the queue's order if they fit.
    """

    _rounds: _Rounds = field(default_factory=_Rounds, init=False, repr=False, compare=False)

    def __call__(self, jobs: list[ActiveJob], capacity: Capacity) -> dict[ActiveJob, Any]:
        """Choose the jobs of one round, and their GPU types.

        Parameters
        ----------
        jobs : list of ActiveJob
            The running and the waiting jobs.
        capacity : Capacity
            The resources to divide.

        Returns
        -------
        dict
            The answer of an allocation function.
        """
        rounds = self._rounds
        for job, account in rounds.chosen.items():
            if job.size:  # a job that found no nodes has not had its round
                account.got += 1
        rounds.read(jobs, capacity)
        # A job that cannot run would hold back the rest for good.
        jobs = [job for job, options in rounds.options.items() if options.bid.could_run]
        if (jobs, capacity.nodes) != rounds.inputs:
            rounds.inputs = (jobs, capacity.nodes)
            self._divide([job for job in jobs if job.gpus], capacity)
        for account in rounds.accounts.values():
            account.owed += account.share
        answer = self._choose([job for job in jobs if not job.gpus], capacity)
        # Jobs are placed in this order. Small ones last leave fewer gaps.
        return dict(sorted(answer.items(), key=lambda item: -item[0].gpus))

    def _choose(self, without_gpus: list[ActiveJob], capacity: Capacity) -> dict[ActiveJob, Any]:
        """Give GPUs to the accounts that are furthest behind, and then the rest to the jobs without GPUs."""
        rounds = self._rounds
        accounts = sorted(rounds.accounts.items(), key=lambda item: item[1].priority(), reverse=True)
        with_gpus = dict.fromkeys(job for (job, _), _ in accounts)
        division = Division(capacity, [*with_gpus, *without_gpus])
        nodes = {kind: capacity.nodes_with_labels(dict(kind)) for kind in rounds.type_gpus}
        free_gpus = dict(rounds.type_gpus)
        rounds.chosen = {}
        answer: dict[ActiveJob, Any] = {}
        for (job, kind), account in accounts:
            if job in answer or not free_gpus[kind]:
                continue
            bid = rounds.options[job].bid
            if bid.milli_gpus > free_gpus[kind]:
                continue
            is_granted = division.grant(job, bid.size, allowed=nodes[kind], demand=bid.demand)
            if is_granted:
                answer[job] = (bid.size, dict(kind))
                rounds.chosen[job] = account
                free_gpus[kind] -= bid.milli_gpus
        for job in without_gpus:
            bid = rounds.options[job].bid
            if division.grant(job, bid.size, demand=bid.demand):
                answer[job] = bid.size
        capacity.follow(division.profile())
        return answer

    def _divide(self, jobs: list[ActiveJob], capacity: Capacity) -> None:
        """Solve the program, and keep an account for each job on each type that can run it."""
        rounds = self._rounds
        nodes: dict[GpuType, list[NodeCapacity]] = {}
        for node in capacity.nodes:
            if node.gpus:
                nodes.setdefault(tuple(node.gpu_label.items()), []).append(node)
        rounds.type_gpus = {kind: float(sum(round(1000 * node.gpus) for node in nodes[kind])) for kind in nodes}
        speeds = {}
        for job in jobs:
            bid, samples = rounds.options[job]
            for kind in nodes:
                if kind not in samples:
                    samples[kind] = _sample(job, bid.size, kind, nodes[kind], capacity)
                speeds[job, kind] = job.speed_on(samples[kind]) if samples[kind] else 0.0
        rounds.accounts = {pair: rounds.accounts.get(pair, _Account()) for pair, speed in speeds.items() if speed}
        if not rounds.accounts:
            return
        # `speeds` was filled job by job and type by type, which is also the order of `shares.flat`.
        table = np.reshape(list(speeds.values()), (len(jobs), len(nodes)))
        type_gpus = np.array(list(rounds.type_gpus.values())) / 1000
        shares = time_shares(table, np.array([job.gpus for job in jobs]), type_gpus)
        for pair, share in zip(speeds, shares.flat, strict=True):
            if pair in rounds.accounts:
                rounds.accounts[pair].share = share


def _sample(job: ActiveJob, size: int, kind: GpuType, nodes: list[NodeCapacity], capacity: Capacity) -> list[str]:
    """Return one of the nodes of a type for each pod of a job, or none if the type cannot hold the job."""
    names = nodes_for(job, size, nodes)
    return names if len(names) == size and capacity.could_run(job, dict(kind)) else []


def time_shares(speeds: Floats, job_gpus: Floats, type_gpus: Floats) -> Floats:
    """Return float64[J, T]: the fraction of the time for each job on each GPU type.

    It maximizes the least service: a job's GPUs times its mean speed, relative to its speed on a GPU drawn at random.
    Of the solutions, it takes one with the least GPU time, so that no job gets a slow type while a fast one is idle.

    speeds : float64[J, T]  0 where a job cannot run
    """
    jobs, types = speeds.shape
    # `usual` is each job's speed on a GPU drawn at random. `service` is what a job gets from all the time on a type.
    usual = speeds @ type_gpus / type_gpus.sum()
    service = job_gpus[:, None] * speeds / np.where(usual > 0, usual, 1.0)[:, None]
    # The variables are the fractions, followed by the least service.
    fraction = np.arange(speeds.size)
    job, kind = np.divmod(fraction, types)
    # The constraints have the form matrix @ variables <= limits. Each term lists entries of the sparse matrix:
    #   rows 0 to J - 1   : least service - the job's service <= 0, for each job that can run (first two terms)
    #   rows J to 2J - 1  : the sum of the job's fractions <= 1
    #   the last T rows   : the GPUs that the jobs use on average <= the GPUs of the type
    terms = [  # the constraints, variables and coefficients
        (job, fraction, -service.ravel()),  # no job has less than the least service
        (np.arange(jobs), np.full(jobs, speeds.size), usual > 0),
        (jobs + job, fraction, np.ones(speeds.size)),  # a job runs on one type at a time
        (2 * jobs + kind, fraction, job_gpus[job]),  # the jobs fit the GPUs of each type
    ]
    rows, columns, values = map(np.concatenate, zip(*terms, strict=True))
    limits = np.concatenate([np.zeros(jobs), np.ones(jobs), type_gpus])
    bounds = [*((0, float(speed > 0)) for speed in speeds.flat), (0, service.max())]
    # `linprog` minimizes, so the least service has the cost -1.
    costs = np.append(_TIE_BREAK * job_gpus[job] / jobs, -1.0)
    solution = linprog(costs, coo_array((values, (rows, columns))), limits, bounds=bounds)
    assert solution.success, solution.message  # no time for any job is always feasible
    return np.asarray(solution.x[:-1].reshape(jobs, types))

"""Upper limits on the size of input.

The limits are far above real use. They turn a mistyped count or a malformed file into an
immediate error instead of a process that runs out of memory. docs/reference/limits.md lists them.
"""

from dataclasses import dataclass
from numbers import Real
from typing import Final

from k8slab.errors import InputError

# The ranges of the integer fields in the Kubernetes API.
MIN_INT32: Final = -(2**31)
MAX_INT32: Final = 2**31 - 1
MAX_INT64: Final = 2**63 - 1


@dataclass(frozen=True)
class Limit:
    """The largest accepted count of something.

    Parameters
    ----------
    maximum : int
        The largest count that is accepted.
    unit : str
        The plural noun of the counted items.
    remedy : str, default "Use a smaller number."
        The last sentence of the error.
    """

    maximum: int
    unit: str
    remedy: str = "Use a smaller number."

    def check(self, count: object, where: str) -> None:
        """Raise InputError if a count exceeds the limit. Call this before allocating memory.

        Parameters
        ----------
        count : int or float
            The requested count. Other types pass, so that the caller's type check reports them.
        where : str
            The file, field or option that the count came from.

        Examples
        --------
        >>> SEEDS.check(10**9, "--seeds")
        Traceback (most recent call last):
            ...
        k8slab.errors.InputError: --seeds: 1,000,000,000 seeds exceed the limit of 1,000,000. Use a smaller number.
        """
        if isinstance(count, Real) and count > self.maximum:  # type: ignore[operator]
            shown = f"{round(count):,}" if count < 10**19 else "10^19 or more"
            raise InputError(f"{where}: {shown} {self.unit} exceed the limit of {self.maximum:,}. {self.remedy}")


NODES: Final = Limit(10_000_000, "nodes")
PODS: Final = Limit(100_000_000, "pods")
REPLICAS: Final = Limit(10_000_000, "replicas")
WORKLOADS: Final = Limit(1_000_000, "workloads")
BURSTS: Final = Limit(10_000_000, "bursts")
FAULTS: Final = Limit(100_000_000, "faults")
DISTINCT_PODS: Final = Limit(1_000_000, "pods of StatefulSets, DaemonSets and indexed Jobs")
BLOCKS: Final = Limit(1_000_000, "blocks")
SEEDS: Final = Limit(1_000_000, "seeds")
RUNS: Final = Limit(10_000_000, "runs")
STEPS: Final = Limit(20_000_000, "steps", "Use a longer step.")
PERIODS: Final = Limit(20_000_000, "periods", 'Use a longer period or a shorter run. A minute is "1m", not "1ms".')
PENDING_REPLICAS: Final = Limit(
    100_000, "pending replicas", "Check the unit of the autoscaler's target, or lower its maximum."
)
USAGE_ROWS: Final = Limit(20_000_000, "rows", "Use a longer step.")
WINDOW_ROWS: Final = Limit(100_000_000, "rows", "Use longer windows or fewer groups.")
SCORES: Final = Limit(20_000_000, "scores", "Select fewer pods with workload.take(rows).")
FEASIBLE: Final = Limit(200_000_000, "pairs of a pod and a node", "Compare pods.request with nodes.free instead.")
TRIALS: Final = Limit(100_000_000, "trials")
RAFT_MEMBERS: Final = Limit(1_000, "members")
RAFT_TICKS: Final = Limit(100_000_000, "ticks", "Use a shorter run, fewer members or a longer tick.")
SERVICES: Final = Limit(10_000, "services")
CALLS: Final = Limit(20_000_000_000, "calls", "Use a shorter run or a lower rate, or the reporter ResponseTime.")
CALLS_PER_REQUEST: Final = Limit(
    100_000, "calls per request", "per_request counts the calls for one call of the source, and not their total."
)
CALLS_IN_FLIGHT: Final = Limit(10_000_000, "calls in flight", "Lower max_in_flight, the timeouts or the retries.")
SERVICE_STEPS: Final = Limit(20_000_000, "rows of results", "Use a shorter run or fewer services.")
WORKERS: Final = Limit(4_096, "workers")

# The most levels of nested mappings and lists in a document.
MAX_NESTING: Final = 200
# With its aliases expanded, a YAML file may hold MAX_ALIAS_VALUES values plus MAX_ALIAS_RATIO per written value.
MAX_ALIAS_VALUES: Final = 1_000_000
MAX_ALIAS_RATIO: Final = 100

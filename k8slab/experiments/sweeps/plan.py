"""The runs of a sweep, and how a worker makes one of them."""

import sys
import time
from collections import ChainMap
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final, NamedTuple

from k8slab._user_code.copies import ObjectCopier
from k8slab._user_code.fingerprint import SCALARS
from k8slab._user_code.global_draws import GlobalDraws
from k8slab._user_code.named_values import hashes_by_label, named_values
from k8slab._user_code.random_use import SERVER_DRAWS, has_own_generator, may_draw_from_python, sets_global_seed
from k8slab._user_code.shared_values import separate_task
from k8slab._user_code.user_values import changeable_values, code_in
from k8slab.analysis.trials.labels import Label
from k8slab.domain.streams import SWEEP_DRAWS, SweepDraws, has_failures
from k8slab.errors import InputError
from k8slab.experiments.execution.own_objects import OwnObjects
from k8slab.experiments.sweeps.fingerprint import Fingerprinter, package_digest
from k8slab.experiments.sweeps.generators import GeneratorWatch
from k8slab.experiments.sweeps.outcome import CustomMetrics, Outcome, attempt
from k8slab.simulation.repetition import undoing_shared_changes
from k8slab.simulation.runtime.ineffective import shared_settings

# Reading the shared values after each run may take this long, and then this share of a worker's time.
_FREE_WATCHING_S: Final = 0.02
_WATCHING_SHARE: Final = 0.02


@dataclass(frozen=True, eq=False)
class Plan:
    """The runs of a sweep. Run number `combination * len(seeds) + k` has the k-th seed.

    grid      : the labels of each parameter's values
    values    : by the name of each argument of the function, the values that it takes
    arguments : for each combination, the values of these arguments
    """

    name: str
    function: Callable[..., Any]
    grid: Mapping[str, tuple[Label, ...]]
    values: Mapping[str, Sequence[Any]]
    arguments: Sequence[tuple[Any, ...]]
    seeds: tuple[int, ...]
    metrics: CustomMetrics = field(default_factory=dict)
    queue_parameter: str | None = None

    @property
    def run_count(self) -> int:
        """The number of runs."""
        return len(self.arguments) * len(self.seeds)

    def dependencies(self, hasher: Fingerprinter) -> dict[str, str]:
        """Return the hashes of the code and data that all runs share."""
        shared = {"a custom metric": hasher.digest(self.metrics), "k8slab or NumPy": package_digest()}
        shared |= {"whether queues are compared": str(self.queue_parameter is not None)}
        return {**hasher.dependencies(self.function), **shared}


class Runner:
    """Makes the runs of a plan. Each worker process has its own copy, which searches the user's values once."""

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        # By id, what is known of the function, of the metrics and of each value of an argument.
        self._parts: dict[int, _Part] = {}
        self._long_data: dict[int, Any] = {}
        # The global generators after the latest run. Reading them takes as long as a short run.
        self._latest_draws: GlobalDraws | None = None
        self._random_combinations: set[int] = set()
        self._runs = 0
        self._modules = 0

    def __call__(self, number: int) -> Outcome:
        """Make one run. Raises InputError if its random numbers do not come from its seed, which ends the sweep."""
        plan = self._plan
        generators, shared = self._watches
        combination, position = divmod(int(number), len(plan.seeds))
        values = plan.arguments[combination]
        parts = [
            self._part(value) for value in (plan.function, plan.metrics, *values) if not isinstance(value, SCALARS)
        ]
        code = plan.function, dict(zip(plan.values, values, strict=True)), plan.metrics
        watched = generators.begin()
        draws = SweepDraws(needs_seed=len(plan.seeds) > 1, on_copy=watched.follow if watched else None)
        with SWEEP_DRAWS.set(draws):
            own = OwnObjects(code if any(part.has_objects for part in parts) else None, self._long_data)
        function, arguments, metrics = own.value or code

        def call() -> Any:
            with own, separate_task():
                return function(**arguments, seed=plan.seeds[position])

        def run() -> Outcome:
            reachable = ChainMap(*(part.changeable for part in parts))
            with SWEEP_DRAWS.set(draws), shared_settings() as reasons, undoing_shared_changes(reachable):
                outcome = attempt(call, metrics, jobs=plan.queue_parameter is not None)
            outcome.settings = reasons
            return outcome

        before = self._global_draws_before(combination, code)
        outcome = run()
        if draws.error:
            raise InputError(draws.error)
        outcome.draws_failures = has_failures(draws.names)
        outcome.draws_inputs = before is None or bool(draws.names) or self._has_drawn_since(before)
        if outcome.draws_inputs:
            self._random_combinations.add(combination)
        self._runs += 1
        # A search can take longer than a run, so it is repeated only after runs 1, 2, 4, 8 and so on.
        is_due = self._runs.bit_count() == 1
        outcome.changed_values = shared.take_changes(is_due=is_due)
        generators.check(watched, run)
        if is_due or len(sys.modules) != self._modules:
            generators.search_again(run)
            self._modules = len(sys.modules)
        return outcome

    @cached_property
    def _watches(self) -> tuple[GeneratorWatch, _SharedWatch]:
        plan = self._plan
        roots = {"the function": plan.function, "a custom metric": plan.metrics}
        roots |= {f"the parameter {name!r}": values for name, values in plan.values.items()}
        return GeneratorWatch(roots), _SharedWatch(code_in(roots))

    def _part(self, value: Any) -> _Part:
        if id(value) not in self._parts:
            has_objects = ObjectCopier(data=self._long_data).copy(value) is not value
            self._parts[id(value)] = _Part(has_objects, changeable_values(value))
        return self._parts[id(value)]

    @cached_property
    def _may_draw_unobserved(self) -> bool:
        return has_own_generator(self._plan.function) or sets_global_seed(self._plan.function)

    def _global_draws_before(self, combination: int, code: Any) -> GlobalDraws | None:
        """Return the state of the global generators, or None if the combination counts as random anyway."""
        before, self._latest_draws = self._latest_draws, None
        if self._may_draw_unobserved or combination in self._random_combinations:
            return None
        if before is None or SERVER_DRAWS.get():  # A server may have run other code since.
            return GlobalDraws(watches_python=may_draw_from_python(code))
        return before

    def _has_drawn_since(self, before: GlobalDraws) -> bool:
        after = self._latest_draws = GlobalDraws()
        return before.differs_from(after)


class _Part(NamedTuple):
    """One value that runs receive.

    has_objects : whether it leads to objects of which each run needs a copy
    changeable  : its `changeable_values`
    """

    has_objects: bool
    changeable: dict[int, Any]


class _SharedWatch:
    """Notices that runs change the variables that the user's code reads, and that no run has a copy of."""

    def __init__(self, code: list[Any]) -> None:
        self._code = code
        self._hashes = hashes_by_label(code)
        self._iterators = {label for (_, label), value in named_values(code).items() if value.is_iterator}
        self._started_s = time.perf_counter()
        self._spent_s = 0.0

    def take_changes(self, *, is_due: bool) -> list[str]:
        """Name what has changed since the last reading. Unless one is due, read only if that has taken little time."""
        now_s = time.perf_counter()
        has_time = self._spent_s < _FREE_WATCHING_S + _WATCHING_SHARE * (now_s - self._started_s)
        if not is_due and not (self._hashes and has_time):
            return []
        earlier, self._hashes = self._hashes, hashes_by_label(self._code)
        self._spent_s += time.perf_counter() - now_s
        changed = {label for label, hashes in self._hashes.items() if earlier.get(label, hashes) != hashes}
        return sorted(changed | self._iterators)

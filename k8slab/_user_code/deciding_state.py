"""Find out whether calling a policy again after its run gives the scores that it gave in the run."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from k8slab._user_code.named_values import hashes_by_label
from k8slab._user_code.random_use import has_own_generator, may_draw_from_python, random_notice, reachable_functions
from k8slab._user_code.user_values import changeable_values, code_in
from k8slab.domain.notices import emit_warnings
from k8slab.units import joined
lazy from k8slab._user_code.global_draws import GlobalDraws
lazy from k8slab._user_code.start_state import written_names


class DecidingState:
    """The hashes of the values that a policy's code reads, as a run begins.

    has_drawn : whether the run has advanced a global generator
    edited    : the labels of the values that the user has changed between its steps
    """

    def __init__(self, policy: Any = None) -> None:
        self._has_code = False
        self._watches_python = False
        self.has_drawn = False
        self.edited: set[str] = set()
        self._hashes = hashes_by_label(policy)

    def watch(self, setting: Any) -> None:
        """Make `observing_draws` apply to the user's code in a policy or a simulation."""
        code = code_in(setting)
        self._has_code = bool(code)
        self._watches_python = may_draw_from_python(code)

    @contextmanager
    def observing_draws(self, plugins: Callable[[], Sequence[str]]) -> Iterator[None]:
        """Enclose a run or a step. Warn once if it advances a global generator, and has plugins with these names."""
        is_observed = self._has_code and not self.has_drawn
        draws = GlobalDraws(watches_python=self._watches_python) if is_observed else None
        yield
        if draws is not None and draws.has_advanced:
            self.has_drawn = True
            if names := plugins():
                emit_warnings([random_notice(names)])

    def obstacle(self, policy: Any, controllers: Iterable[Any] = ()) -> str:
        """Return why the policy may now score differently, as a clause that follows "because", or else ""."""
        if not (code := code_in(policy)):
            return ""
        if self.has_drawn or has_own_generator(code):
            return "the run drew random numbers that its seed does not control"
        present = hashes_by_label(policy)
        changed = {label for label, digests in present.items() if self._hashes.get(label, digests) != digests}
        changed |= self.edited & present.keys()
        if not changed:  # A value that cycles can end as it began.
            reached = changeable_values(code).keys()
            partners = [item for item in controllers if reached & changeable_values(item).keys()]
            writers = [function for item in (*code, *partners) for function in reachable_functions(item)]
            changed = {name.lstrip(".") for name in written_names(code, writers)}
        return f"a plugin reads {joined(sorted(changed))}, of which the run has no earlier values" if changed else ""

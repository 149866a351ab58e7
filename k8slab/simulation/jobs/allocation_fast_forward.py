"""Fast-forward a queue with an allocation function, which a compiled loop calls in each time step.

The loop is that of preemptive queues. A pass is the decision of one time step about which jobs run. To load the loop is
to copy the cluster state into its arrays, which a `Loaded` holds.

Invariant. The function gets the same calls, and the run has the same results, as step by step.

The loop ends and admits jobs, and then calls `Allocator.run_in`. That method calls the user's function and checks its
answer, as in any other pass, and the loop stops and starts the jobs. The cluster state is not updated meanwhile. If the
function reads something from it, such as the neighbors of a job, or if the answer names nodes, the pass leaves the
loop: the events so far are applied to the state, and Python completes the pass.

Leaving and loading the loop again costs far more than a pass, so only a function that rarely does so gets the loop.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from k8slab.application.jobs.allocating.allocation import Allocator
from k8slab.application.jobs.progress import JobProgress
from k8slab.application.jobs.queue_policy import submit_time
from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.application.runtime.calendar import IntervalLimits
from k8slab.domain.arrays import Ints
from k8slab.kernels._numba.tiers import is_worth_calling
from k8slab.kernels.jobs import loop_state, preemptive_loop
from k8slab.kernels.jobs.preemptive_loop import APPLIED, CHANGES, FIRST_ARRIVAL, STOPS, TIMER_NS, UNPLACED
from k8slab.kernels.runtime.fast_forward_columns import ADDED
from k8slab.policies.incremental.service import PlacementService
from k8slab.simulation.jobs import preemptive_fast_forward
from k8slab.simulation.jobs.preemptive_fast_forward import (
    Callback,
    Loaded,
    PreemptiveFastForwarder,
    preemptive_fast_forwarder,
)
from k8slab.simulation.runtime.world import World

# Python makes this many passes at the start, and for each pass that has needed the state, before the loop is used.
PASSES_PER_LOAD: Final = 16
# While the loop has no machine code, Python makes this many passes before it checks again.
_PASSES_PER_CHECK: Final = 256
# About the time that the loop saves in a pass.
_SAVING_PER_PASS_S: Final = 3e-4


class _LoopCall:
    """One call of the loop, as the `Allocator` sees it. Implements `LoopPort`.

    has_left : whether the loop's events have been applied to the state
    error    : an exception of a pass, which cannot be raised through the loop
    """

    def __init__(self, loaded: Loaded, progress: JobProgress, apply_events: Callable[[], None]) -> None:
        self._loaded = loaded
        self._progress = progress
        self._apply_events = apply_events
        self.active: set[int] = set(loaded.active_jobs.tolist())
        self.ended: set[int] = set()
        self.node_of = loaded.loop.running.node
        self.has_left = False
        self.error: BaseException | None = None
        # The jobs that the last pass has asked to stop and to start.
        self._stops: list[int] = []
        self._starts: list[int] = []

    def make_pass(self, allocator: Allocator, now_ns: int) -> None:
        """Let the allocator make the pass of a time step, and write its answer and its next time for the loop."""
        try:
            self._follow_loop()
            self._loaded.loop.state.counts[TIMER_NS] = allocator.run_in(self, now_ns)
            if not self.has_left:
                answer = self._loaded.queue.answer
                changed = self._stops + self._starts
                answer.jobs[: len(changed)] = changed
                answer.counts[STOPS] = len(self._stops)
                answer.counts[CHANGES] = len(changed)
        except BaseException as error:  # ctypes would print it, even KeyboardInterrupt, and go on
            self.error = error

    def _follow_loop(self) -> None:
        """Take over what the loop has done since the last pass: that pass's changes, completions and arrivals."""
        active = set(self._loaded.active_jobs.tolist())
        ended = self.active - active
        self.active = active
        self.ended |= ended
        for job in (*self._stops, *self._starts, *ended):
            self._progress.follow_loop(job)
        self._stops = []
        self._starts = []

    def request(self, stops: list[int], starts: list[int]) -> None:
        self._stops = stops
        self._starts = starts

    def leave(self) -> None:
        if not self.has_left:
            self.has_left = True
            self._apply_events()


class AllocationFastForwarder(PreemptiveFastForwarder):
    """Fast-forwards a queue with an allocation function. Implements `FastForwardPort`."""

    # The number of the allocator's passes at the last check that found no machine code for the loop.
    _checked_at = -_PASSES_PER_CHECK

    @property
    def _allocator(self) -> Allocator:
        allocator = self._world.parts.allocator
        assert allocator is not None
        return allocator

    def fast_forward(self, before_ns: int, limits: IntervalLimits) -> bool:
        """Simulate the time steps before `before_ns`, if the loop is likely to pay. Return False if none was."""
        allocator = self._allocator
        if allocator.passes < PASSES_PER_LOAD * (allocator.passes_with_state + 1):
            return False
        if allocator.passes < self._checked_at + _PASSES_PER_CHECK:
            return False
        return super().fast_forward(before_ns, limits)

    def _advance(self, loaded: Loaded, before_ns: int) -> bool:
        """Run the loop with the allocator as its callback, and apply its events. Return False if it made no step."""
        allocator = self._allocator
        max_steps = preemptive_fast_forward.MAX_STEPS
        # Other kernels run as Python until they are compiled. Such a call can be stopped and repeated, which would call
        # the user's function twice. So this one is compiled once the passes without it have lost enough time.
        saving_s = min(allocator.passes, _PASSES_PER_CHECK) * _SAVING_PER_PASS_S
        if not is_worth_calling(preemptive_loop.advance, (*loaded, before_ns, max_steps), saving_s):
            self._checked_at = allocator.passes
            return False
        counts = loaded.loop.state.counts
        answer = loaded.queue.answer
        active_before = loaded.active_jobs.copy()
        call = _LoopCall(loaded, self._progress, apply_events=partial(self._apply, loaded, active_before))
        answer.counts[UNPLACED] = 0
        allocate = Callback(partial(call.make_pass, allocator))
        preemptive_loop.advance(*loaded._replace(allocate=allocate), before_ns, max_steps)
        if counts[loop_state.NOW] < 0:  # The time of the last step. Without a step, nothing has happened.
            return False
        allocator.unplaced += answer.counts.item(UNPLACED)
        # Before each pass, the loop sets CHANGES to -1. `make_pass` replaces that with the size of its answer.
        has_answered = call.has_left or answer.counts[CHANGES] >= 0
        call.leave()
        if error := call.error or self._error:  # The second is that of a speed function.
            raise error
        if not has_answered:  # Only Ctrl-C can end `make_pass` before its `try`.
            raise KeyboardInterrupt
        if counts[loop_state.STOPPED]:
            self._complete_pass(loaded)
        return True

    def _complete_pass(self, loaded: Loaded) -> None:
        """Complete the pass in which the loop has ended, because the pass left it or a job found no nodes."""
        counts = loaded.loop.state.counts
        answer = loaded.queue.answer
        now_ns = counts.item(loop_state.NOW)
        self._version = -1  # The loop must be loaded again.
        not_started = answer.jobs[answer.counts[APPLIED] : max(answer.counts[CHANGES], 0)]
        self._allocator.start(not_started.tolist(), now_ns)
        self._scheduler.complete_pass(_arrivals_of_last_step(loaded), counts.item(TIMER_NS), now_ns)


def _arrivals_of_last_step(loaded: Loaded) -> Ints:
    """Return the pods that arrived in the loop's last step. Those that still wait after its pass get an event."""
    events = loaded.loop.events
    step = slice(loaded.queue.answer.counts[FIRST_ARRIVAL], loaded.loop.state.counts[loop_state.EVENTS])
    return events.pod[step].compress(events.event_type[step] == ADDED)


def allocation_fast_forwarder(
    world: World, scheduler: JobScheduler, service: PlacementService
) -> PreemptiveFastForwarder | None:
    """Return the fast-forwarder of a world with an allocation function, or None if the run must go step by step."""
    # Loading the loop would give a user's order an extra call. The work that a workflow has left is read from the
    # journal, which is behind the loop.
    if scheduler.parts.queue.order is not submit_time or world.jobs.workflows.exist:
        return None
    return preemptive_fast_forwarder(world, scheduler, service, AllocationFastForwarder)

"""The adapter that runs a custom controller on the event calendar."""

from collections.abc import Callable
from typing import Final

import numpy as np

from k8slab.application.custom_controllers.actions import ClusterActions
from k8slab.application.custom_controllers.context import Call, Components
from k8slab.application.custom_controllers.events import EventWatcher
from k8slab.application.custom_controllers.protocol import Controller, ControllerSettings
from k8slab.application.custom_controllers.view import ClusterView
from k8slab.application.runtime.calendar import Rank, Ticks
from k8slab.domain.arrays import Ints
from k8slab.domain.raft.errors import NotLeader
from k8slab.errors import PluginError

# The pod events that can occur within a fast-forward interval. All others end it.
_FAST_FORWARDED: Final = frozenset(("pod_created", "pod_scheduled", "pod_finished"))


class ControllerRunner:
    """A `ControllerPort` that calls a custom controller periodically and after its watched events.

    format_time  : formats a time in ns for error messages
    check_timing : after a call that has read a metric and then scaled, moved or resized, takes the workloads that it
                   has scaled and the pods whose metrics it has read
    offset_ns    : once the controller has read a metric, its periodic calls come this long after the multiples
                   of the period
    """

    rank: int = Rank.AUTOSCALING
    # A decorator for the controller's `reconcile`.
    wrap: Callable[[Callable[..., object]], Callable[..., object]] | None = None
    # The shift that `offset_ns` or `shift_calls` has asked for, until it is applied.
    _phase_ns: int | None = None
    _check_timing: Callable[[list[int], Ints], None] | None = None

    def __init__(
        self,
        controller: Controller,
        settings: ControllerSettings,
        components: Components,
        rng: np.random.Generator,
        start_ns: int,
        format_time: Callable[[int], str],
        check_timing: Callable[[list[int], Ints], None] | None = None,
        offset_ns: int = 0,
    ) -> None:
        self.name = settings.name
        self.watches_pods = not _FAST_FORWARDED.isdisjoint(settings.watches)
        self.watches_nodes = "node_added" in settings.watches
        self.events = EventWatcher(components.state, settings.watches)
        self.action_count = 0
        self._controller = controller
        self._components = components
        self._rng = rng
        self._format_time = format_time
        self._check_timing = check_timing
        period_ns = settings.period_ns
        self._ticks = None if period_ns is None else Ticks(period_ns, start_ns + period_ns)
        self._phase_ns = offset_ns % period_ns if period_ns and offset_ns else None
        self._has_watches = bool(settings.watches)
        self._resync = False

    def shift_calls(self, phase_of: Callable[[int], int]) -> None:
        """Move the periodic calls to `phase_of(period)` ns after the multiples of the period.

        This begins once the controller has read a metric. One that only follows a timetable keeps its times.
        """
        if self._ticks is not None:
            self._phase_ns = phase_of(self._ticks.period_ns)
            self._check_timing = None

    def take_over(self) -> None:
        """Resume as the new Raft leader. Earlier events are unknown, so a watching controller is called once."""
        self.events.discard()
        self._resync = self._has_watches

    def next_ns(self, now_ns: int) -> int | None:
        if self._resync or self.events.poll():
            return now_ns
        return None if self._ticks is None else self._ticks.next_ns

    def run_once(self, now_ns: int) -> None:
        # Advance first, so that a failing call is not repeated in a tight loop.
        if self._ticks is not None and self._ticks.next_ns <= now_ns:
            self._ticks.take(now_ns)
        self._resync = False
        scaled: list[int] = []
        read = [np.zeros(0, dtype=np.int64)]
        call = Call(self.name, now_ns, self._components, on_scale=scaled.append, on_read=read.append)
        view = ClusterView(call, self.events.take(), self._rng)
        try:
            reconcile = self._controller.reconcile if self.wrap is None else self.wrap(self._controller.reconcile)
            reconcile(view, ClusterActions(call))
        except NotLeader:
            raise
        except Exception as error:
            raise PluginError(
                f"controller {self.name!r} failed at {self._format_time(now_ns)}: {type(error).__name__}: {error}"
            ) from error
        finally:
            call.settle()
            call.components = None
            self.action_count += call.action_count
        has_read = call.has_read_metrics or call.has_read_node_usage
        if has_read and (scaled or call.has_moved_or_resized) and self._check_timing is not None:
            if call.has_read_node_usage:
                read.append(np.flatnonzero(self._components.state.pod_node >= 0))
            self._check_timing(scaled, np.concatenate(read))
        if call.has_read_metrics and self._ticks is not None and self._phase_ns is not None:
            # Take the shifted time that is nearest to the next regular one.
            is_nearer_before = 2 * self._phase_ns >= self._ticks.period_ns
            self._ticks.next_ns += self._phase_ns - (self._ticks.period_ns if is_nearer_before else 0)
            self._phase_ns = None

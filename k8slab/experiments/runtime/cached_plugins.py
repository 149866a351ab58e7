"""Apply a change between two steps to the code that a run has compiled, or whose results it has cached."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import numpy as np

from k8slab._user_code.compiled_code import compiled_parts, refresh
from k8slab._user_code.places import Watch
from k8slab.application.scheduling.controller import SchedulingController
from k8slab.domain.notices import warn_of_input
from k8slab.policies.engine.node_plugins import node_plugins_of
from k8slab.policies.incremental.service import PlacementService
from k8slab.policies.user import UserFilter, UserScore
from k8slab.units import joined

if TYPE_CHECKING:
    from k8slab.experiments.runtime.simulation import Simulation
    from k8slab.simulation.runtime.world import World


class CachedPlugins:
    """Watches the variables of Numba functions, per-node plugins, plugins of node attributes, and queue orders."""

    def __init__(self, simulation: Simulation, world: World) -> None:
        profiles = world.policy.profiles
        filters = [item for profile in profiles for item in profile.filters]
        scores = [item for profile in profiles for item, _ in profile.scores]
        cached: list[Any] = node_plugins_of(world.policy)
        cached += [item for item in filters + scores if isinstance(item, UserFilter | UserScore) and item.plugin.static]

        # A job queue and a node autoscaler have caches of their own, and sampling has a search position.
        kept = [getattr(simulation.queue, name, None) for name in ("order", "backfill_order")]
        if type(world.scheduler) is not SchedulingController or world.has_node_autoscaler or world.policy.sampling:
            kept += cached
            cached = []

        self._placer = world.placer if cached else None
        self._code = [*cached, *compiled_parts(simulation)]
        self._followed = Watch(self._code)
        self._kept = Watch(kept)
        # Preemption caches the filters, once pods differ in priority.
        self._filters = Watch([item for item in cached if any(item is other for other in filters)])
        self._state = world.state
        self._reported: set[str] = set()

    def update(self) -> None:
        """Before a step, compile and evaluate changed code again. Warn once of each change that may not take effect."""
        doubtful = self._kept.take_changes()
        if self._followed.take_changes():
            refresh(self._code)
            if isinstance(self._placer, PlacementService):
                self._placer.clear_caches()
            if (of_filters := self._filters.take_changes()) and len(np.unique(self._state.pod_priority)) > 1:
                doubtful |= of_filters
        if names := doubtful - self._reported:
            self._reported |= names
            warn_of_input(
                f"While this run was open, {joined(sorted(names))} changed. The run caches the results of that code, "
                "so it may keep the earlier value. To change a value between steps, read it in a controller, an "
                "allocate function, or an array plugin that takes free_cpu_milli."
            )

"""Notes the counters of a run at the end of its warm-up. All other results have times, and need no such note."""

from collections import Counter

lazy from k8slab.simulation.runtime.world import World


class WarmupMark:
    """Runs once, before all else in its time step, and changes nothing.

    at_ns          : the end of the warm-up; None once it has passed
    counts         : the value of each counter then
    preempted_jobs : how often a queue or Kueue had stopped each job then
    """

    name = "warm-up"
    rank = 0
    watches_pods = False
    watches_nodes = False

    def __init__(self, world: World, at_ns: int) -> None:
        self._world = world
        self.at_ns: int | None = at_ns
        self.counts: Counter[str] = Counter()
        self.preempted_jobs: Counter[int] = Counter()

    def next_ns(self, now_ns: int) -> int | None:
        return self.at_ns

    def run_once(self, now_ns: int) -> None:
        world = self._world
        self.at_ns = None
        self.counts["attempts"] = world.scheduler.attempts
        if world.moves is not None:
            self.counts["moves"] = len(world.moves.bindings)
            self.counts["moves_failed"] = world.moves.failed
        if (progress := world.parts.progress) is not None:
            stopped = progress.preemptions.nonzero()[0].tolist()
            self.preempted_jobs.update({job: int(progress.preemptions[job]) for job in stopped})
        elif world.parts.kueue is not None:
            self.preempted_jobs.update(world.parts.kueue.stopped)
        if world.unapplied_resizes is not None:
            self.counts["resizes_unapplied"] = world.unapplied_resizes.total()
        for _, caches in () if world.start_delays is None else world.start_delays.stages:
            if caches.is_exclusive:
                self.counts["unused_byte_ns"] = caches.unused_byte_ns(now_ns)


def count_in_warmup(world: World, name: str) -> int:
    """Return the value of a counter at the end of the warm-up, or 0 without one."""
    return 0 if world.warmup is None else world.warmup.counts[name]

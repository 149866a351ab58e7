"""Rate-limited queue of the unhealthy nodes of one zone that are due for a NoExecute taint.

Based on pkg/controller/nodelifecycle/scheduler/rate_limited_queue.go. The caller passes in the time.
"""

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError


@dataclass(frozen=True)
class QueueMemory:
    """The stored form of an `EvictionQueue`. `due_ns` holds the queued names, earliest first."""

    rate_per_s: float
    taken_ns: int | None
    due_ns: dict[str, int]
    known: frozenset[str]


class TokenBucket:
    """Token bucket of size one that refills at `rate_per_s`.

    A rate of 0 never grants a token, and an infinite rate always does.
    """

    def __init__(self, rate_per_s: float, taken_ns: int | None = None) -> None:
        if not rate_per_s >= 0:
            raise InputError(f"rate_per_s={rate_per_s!r}; expected 0 or more")
        self.rate_per_s = rate_per_s
        # Store a time, because a fractional token count would be rounded on every failed attempt.
        self._taken_ns = taken_ns

    @property
    def taken_ns(self) -> int | None:
        """When the last token was taken."""
        return self._taken_ns

    def take(self, now_ns: int) -> bool:
        """Take a token if one is available, and return whether it was."""
        if self.next_ns(now_ns) != now_ns:
            return False
        self._taken_ns = now_ns
        return True

    def next_ns(self, now_ns: int) -> int | None:
        """Return when the next token is available, or None if the rate is 0."""
        if self.rate_per_s == 0:
            return None
        if self.rate_per_s == float("inf") or self._taken_ns is None:
            return now_ns
        return max(now_ns, self._taken_ns + math.ceil(SECOND_NS / self.rate_per_s))


class EvictionQueue:
    """Rate-limited FIFO queue of node names.

    A name that was processed successfully stays known. It cannot be added again until it is removed, which happens
    when the node becomes healthy.
    """

    def __init__(self, rate_per_s: float) -> None:
        self._limiter = TokenBucket(rate_per_s)
        self._due: dict[str, tuple[int, int]] = {}  # name -> (due time, sequence number)
        self._known: set[str] = set()
        self._sequence = 0

    @property
    def rate_per_s(self) -> float:
        """Maximum number of names processed per second."""
        return self._limiter.rate_per_s

    def __iter__(self) -> Iterator[str]:
        """Iterate over the queued names, earliest first."""
        return iter(sorted(self._due, key=self._due.__getitem__))

    def export(self) -> QueueMemory:
        """Return the stored form."""
        due_ns = {name: self._due[name][0] for name in self}
        return QueueMemory(self.rate_per_s, self._limiter.taken_ns, due_ns, frozenset(self._known))

    def restore(self, memory: QueueMemory) -> None:
        """Replace the content with the result of `export`."""
        self._limiter, self._known, self._due = TokenBucket(memory.rate_per_s, memory.taken_ns), set(memory.known), {}
        for name, due_ns in memory.due_ns.items():
            self._enqueue(name, due_ns)

    def add(self, name: str, now_ns: int) -> bool:
        """Queue a name. Return False if it is already known."""
        if name in self._known:
            return False
        self._known.add(name)
        self._enqueue(name, now_ns)
        return True

    def remove(self, name: str) -> bool:
        """Forget a name, so that it can be added again. Return False if it was not known."""
        self._due.pop(name, None)
        known = name in self._known
        self._known.discard(name)
        return known

    def clear(self) -> None:
        """Forget all names."""
        self._due.clear()
        self._known.clear()

    def swap_rate(self, rate_per_s: float, now_ns: int) -> None:
        """Change the rate, treating a negative one as 0.

        If the old limiter has no token available, the new one also starts empty.
        """
        rate_per_s = max(rate_per_s, 0.0)
        if rate_per_s == self.rate_per_s:
            return
        limiter = TokenBucket(rate_per_s)
        if not self._limiter.take(now_ns):
            limiter.take(now_ns)
        self._limiter = limiter

    def next_ns(self, now_ns: int) -> int | None:
        """Return when the next name can be processed, or None if the queue is empty or the rate is 0."""
        token_ns = self._limiter.next_ns(now_ns) if self._due else None
        return None if token_ns is None else max(token_ns, min(due for due, _ in self._due.values()))

    def process_due(self, accept: Callable[[str], bool], now_ns: int, retry_after_ns: int = 0) -> list[str]:
        """Pass the due names to `accept`, in order, while tokens last. Return the names passed.

        A rejected name is queued again after `retry_after_ns` plus one nanosecond, so that it is not offered twice in
        one time step.
        """
        offered = []
        while self._due and self._limiter.take(now_ns):
            name = next(iter(self))
            if self._due[name][0] > now_ns:
                break
            offered.append(name)
            del self._due[name]
            if not accept(name):
                self._enqueue(name, now_ns + retry_after_ns + 1)
        return offered

    def _enqueue(self, name: str, due_ns: int) -> None:
        self._sequence += 1
        self._due[name] = (due_ns, self._sequence)

"""CPU time of a study without compilation, and a digest of its results."""

import gc
import hashlib
import time
from typing import NamedTuple

from numba.core import event

from benchmarks.sizes import sized


class CompilerTime(event.Listener):
    """Sums the CPU time in which numba compiles or loads kernels."""

    depth = seconds = 0

    def on_start(self, _):
        self.seconds -= 0 if self.depth else time.process_time()
        self.depth += 1

    def on_end(self, _):
        self.depth -= 1
        self.seconds += 0 if self.depth else time.process_time()


class Timing(NamedTuple):
    seconds: float
    answer: str


def once(job):
    """Return the result of a job, and its CPU time without compiling."""
    with event.install_listener("numba:compiler_lock", CompilerTime()) as compiler:
        start = time.process_time()
        return job(), time.process_time() - start - compiler.seconds


def cpu(job):
    """Time a job: the best of up to three runs, which stop after five seconds in total.

    A first run can build what the later ones reuse, so the two jobs of a ratio should both be short enough to repeat.

    The job returns its answer as a text or a frame, or a function that computes the answer outside the timing.
    """
    times = []
    gc.freeze()  # so that the inputs of earlier cases do not lengthen garbage collections
    while len(times) < sized(3, 1) and sum(times) < 5:
        result, seconds = once(job)
        times.append(seconds)
    result = result() if callable(result) else result
    text = result if isinstance(result, str) else result.to_csv(index=False)
    return Timing(min(times), hashlib.sha256(text.encode()).hexdigest()[:6])

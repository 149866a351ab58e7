"""Make the cyclic garbage collector work less while a block runs.

Its settings belong to the whole process. A block restores a setting only if it has changed that setting itself.
Otherwise, a block that overlaps one of another thread would restore that one's temporary value for good.
"""

import gc
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

# The number of allocations between cyclic garbage collections during a run. Python's default is 700.
_GC_THRESHOLD: Final = 200_000
# Whether the process has ever had frozen objects. Counting them visits each one: 0.15 s in a large process.
_has_frozen = False


@contextmanager
def gc_paused() -> Iterator[None]:
    """Pause the collector, which would walk the millions of objects of a large input repeatedly.

    Parsing 55,000 pods (240 MB of JSON) takes 2.5 s instead of 7.5 s.
    """
    if not gc.isenabled():
        yield
        return
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


@contextmanager
def infrequent_gc() -> Iterator[None]:
    """Run the collector less often.

    The objects of a run are long-lived and have no cycles. Rescanning them at the default threshold takes a fifth of
    the run time.
    """
    previous = gc.get_threshold()
    # A threshold of 0 turns the collector off.
    if previous[0] == 0 or previous[0] >= _GC_THRESHOLD:
        yield
        return
    gc.set_threshold(_GC_THRESHOLD, *previous[1:])
    try:
        yield
    finally:
        gc.set_threshold(*previous)


def promote_young_objects() -> None:
    """Move the objects of a loaded dump to the collector's oldest generation, so that young collections skip them."""
    global _has_frozen
    _has_frozen = _has_frozen or gc.get_freeze_count() > 0
    if _has_frozen:  # The caller's frozen objects must stay frozen.
        gc.collect(1)
    else:
        # Unfreezing puts all frozen objects into the oldest generation, without the cost of a collection.
        gc.freeze()
        gc.unfreeze()

"""The seeds of an experiment: their default number, and their validation."""

from collections import Counter
from collections.abc import Iterable
from itertools import islice
from typing import Final

from k8slab import limits
from k8slab.errors import InputError
from k8slab.validation import check_integer, check_seed
lazy from k8slab.analysis.trials.statistics import seeds_needed

_USUAL_SEEDS: Final = 10


def default_seed_count(variants: int) -> int:
    """Return the default number of seeds of a random experiment, with which each difference can be significant."""
    return max(_USUAL_SEEDS, seeds_needed(variants - 1))


def seed_list(seeds: Iterable[int] | int, first: int = 0) -> tuple[int, ...]:
    """Return the seeds as a tuple. A number stands for that many consecutive seeds, starting at `first`.

    Raises InputError if they are missing, invalid, repeated or too many.
    """
    if not isinstance(seeds, Iterable):
        seeds = range(first, first + check_integer(seeds, "seeds", 1))
    if isinstance(seeds, range):
        # This is the length of the range, by a division that rounds up. len() overflows on a very long range.
        limits.SEEDS.check(-((seeds.start - seeds.stop) // seeds.step), "seeds")
    listed = list(islice(seeds, limits.SEEDS.maximum + 1))
    limits.SEEDS.check(len(listed), "seeds")
    checked = tuple(map(check_seed, listed))
    if not checked:
        raise InputError("no seeds: give at least one, such as range(10)")
    seed, count = Counter(checked).most_common(1)[0]
    if count > 1:
        raise InputError(f"seed {seed} is listed twice; a repeated run is not a replicate, so list each seed once")
    return checked

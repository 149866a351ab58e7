"""The seeds of a long test, of which CI has time for only some."""

import pytest


def seeds(in_ci, total):
    """Return the seeds below `total` for `parametrize`. Those from `in_ci` on are marked `release`."""
    return [pytest.param(seed, marks=[pytest.mark.release] if seed >= in_ci else []) for seed in range(total)]

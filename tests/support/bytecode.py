"""Let the workers of pytest-xdist share the compilation of the test modules.

In a fresh clone, each worker would rewrite and compile all test modules in the same order, which takes half a minute.
"""

from contextlib import suppress
from importlib import import_module

import pytest

from tests.support.paths import ROOT


def import_share_of_modules(worker, worker_count):
    """Import every nth test module, which caches its bytecode for the other workers."""
    for file in sorted(ROOT.glob("tests/**/test_*.py"))[worker::worker_count]:
        # The collection imports a failed module again, and then reports the error or the skip.
        with suppress(Exception, pytest.skip.Exception):
            import_module(".".join(file.relative_to(ROOT).with_suffix("").parts))

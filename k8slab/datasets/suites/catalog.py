"""`load_suite`, which finds a built-in suite or reads one from a file."""

import os
import re
from typing import Final

from k8slab.datasets.suites.suite import REPORT, Suite
from k8slab.errors import InputError, UnknownName
lazy from k8slab.datasets.suites import autoscaling_v1, gpu_v1, packing_v1, queues_v1, queues_v2, services_v1
lazy from k8slab.datasets.suites.files import read_suite

SuiteLike = Suite | str | os.PathLike[str]

# A name without a version keeps its meaning, so that programs keep their results.
_VERSIONS: Final = {name: f"{name}-v1" for name in ("gpu", "packing", "services", "queues", "autoscaling")}
_FILE: Final = re.compile(r"(?P<file>.*?\.toml)(:(?P<selection>.*))?", re.IGNORECASE | re.DOTALL)


def load_suite(suite: SuiteLike) -> Suite:
    """Return a suite for `compare`, `replay` or `backtest`. docs/guides/suites.md describes the suites and the file.

    Parameters
    ----------
    suite : str, path or Suite
        "gpu", "packing", "services", "queues", "queues-v2" or "autoscaling", or a .toml file. A name without a version
        means the first, as in "gpu-v1". This gives the part for reporting.
        Append ":tune" for the part for tuning, ":all" for both, or ":NAME" for one input.

    Returns
    -------
    Suite
        The selected inputs.

    Raises
    ------
    InputError
        If the suite, part or input is unknown, or a file is invalid.

    Examples
    --------
    >>> load_suite("gpu:tune")
    <Suite gpu-v1:tune: 25 inputs for compare(), by gpu_allocated_percent>
    """
    return find_suite(suite)


def find_suite(suite: SuiteLike, *, warms_up: bool = True) -> Suite:
    """Do what `load_suite` does. `warms_up` is as for `read_suite`."""
    if isinstance(suite, Suite):
        return suite
    if not isinstance(suite, str | os.PathLike):
        raise InputError(f"suite has type {type(suite).__name__}; expected a name such as 'gpu', or a .toml file")
    text = os.fspath(suite)
    if found := _FILE.fullmatch(text):
        return read_suite(found["file"], found["selection"] or REPORT, warms_up=warms_up)
    name, _, selection = text.partition(":")
    modules = (gpu_v1, packing_v1, queues_v1, queues_v2, services_v1, autoscaling_v1)
    built_in = {module.SUITE.name: module.SUITE for module in modules}
    if _VERSIONS.get(name, name) not in built_in:
        raise UnknownName("suite", name, [*_VERSIONS, *built_in], "The file of a suite ends in .toml.")
    whole: Suite = built_in[_VERSIONS.get(name, name)]
    return whole.select(selection or REPORT)

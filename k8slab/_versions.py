"""The installed versions, and the field in which a result records them when it is made."""

import platform
from collections.abc import Mapping
from dataclasses import field
from functools import cache
from typing import Any, Final
lazy from importlib import metadata

import k8slab

UNKNOWN: Final = "unknown"
_PACKAGES: Final = ("numpy", "numba", "pandas", "scipy")


def versions() -> dict[str, str]:
    """Return the versions of Python and of the packages that can affect a result."""
    # k8slab may run from a source tree without package metadata, so use __version__.
    packages = {name: _installed_version(name) for name in _PACKAGES}
    return {"k8slab": k8slab.__version__, "python": platform.python_version(), **packages}


@cache
def _installed_version(package: str) -> str:
    try:
        return metadata.version(package)
    except metadata.PackageNotFoundError:
        return UNKNOWN


def versions_field() -> Any:
    """Return the dataclass field `_versions`. As a field, it survives `dataclasses.replace`."""
    return field(default=_RecordedVersions(), kw_only=True, repr=False, compare=False)


def versions_of(result: object) -> dict[str, str]:
    """Return the versions that made a result. They are unknown in a pickle from before release 0.11.0."""
    return dict(vars(result).get("_versions") or dict.fromkeys(versions(), UNKNOWN))


class _RecordedVersions:
    """The attribute `_versions`. It is also the field's default, which stands for the installed versions."""

    def __get__(self, result: object, owner: type) -> Any:
        return self if result is None else versions_of(result)

    def __set__(self, result: object, value: Mapping[str, str] | _RecordedVersions) -> None:
        vars(result)["_versions"] = versions() if value is self else value

    def __repr__(self) -> str:
        return "<installed>"

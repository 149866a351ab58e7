"""Resource names, their exact integer units, and their column names in frames."""

import difflib
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints, Mask

CPU: Final = "cpu"
MEMORY: Final = "memory"
PODS: Final = "pods"
GPU: Final = "gpu"
EPHEMERAL_STORAGE: Final = "ephemeral-storage"

# kube-scheduler uses int64 and lets sums and products with 100 overflow. The ported plugins do the same.
LARGEST_AMOUNT: Final = 2**63 - 1
# Other scores multiply by 100 and must not overflow.
LARGEST_EXACT_AMOUNT: Final = LARGEST_AMOUNT // 100

# The least similarity of a misspelling. Two devices of one vendor, which share a long prefix, stay below it.
_SIMILAR_SPELLING: Final = 0.9
_MILLI: Final = {CPU, GPU}
_BYTES: Final = {MEMORY, EPHEMERAL_STORAGE}


def unit_of(resource: str) -> str:
    """Return the unit of a resource: "milli", "bytes" or "count"."""
    if resource in _MILLI:
        return "milli"
    if resource in _BYTES or resource.startswith("hugepages-"):
        return "bytes"
    return "count"


def is_extended(resource: str) -> bool:
    """Return whether a resource is an extended resource, with a prefix outside kubernetes.io.

    >>> [is_extended(name) for name in ("nvidia.com/gpu", "kubernetes.io/x", "cpu")]
    [True, False, False]
    """
    return "/" in resource and "kubernetes.io/" not in resource and not resource.startswith("requests.")


def is_gpu(resource: str) -> bool:
    """Return whether a resource counts GPUs of any vendor."""
    return resource == GPU or resource.endswith("/gpu")


def is_scalar(resource: str) -> bool:
    """Return whether a resource is scored only if requested: any but cpu, memory, ephemeral-storage, pods."""
    return resource not in (CPU, MEMORY, EPHEMERAL_STORAGE, PODS)


def likely_resource(name: str, present: Iterable[str]) -> str | None:
    """Return the other resource in `present` that `name` probably means: GPUs for GPUs, or a similar spelling.

    >>> likely_resource("nvidia.com/gpu", ["cpu", "gpu"]), likely_resource("example.com/fpgas", ["example.com/fpga"])
    ('gpu', 'example.com/fpga')
    >>> likely_resource("gpu", ["cpu", "memory"])
    """
    others = [other for other in present if other != name and is_scalar(other)]
    # First, look for the same device under another vendor's prefix, ignoring case and a plural "s".
    device = name.rpartition("/")[2].casefold().removesuffix("s")
    for other in others:
        if other.rpartition("/")[2].casefold().removesuffix("s") == device:
            return other
    # Names that differ in a number are different resources, such as two MIG profiles or two sizes of huge pages.
    same_numbers = [other for other in others if re.findall(r"\d+", other) == re.findall(r"\d+", name)]
    return next(iter(difflib.get_close_matches(name, same_numbers, n=1, cutoff=_SIMILAR_SPELLING)), None)


def identifier_of(resource: str) -> str:
    """Return a resource's column as an identifier, such as cpu_milli or nvidia_com_gpu."""
    return re.sub(r"\W", "_", column_of(resource))


def is_known(resource: str) -> bool:
    """Return whether Kubernetes accepts this resource name."""
    return not is_scalar(resource) or "/" in resource or resource.startswith(("hugepages-", "attachable-volumes-"))


def column_of(resource: str) -> str:
    """Return the frame column name of a resource, with the unit as a suffix.

    >>> [column_of(name) for name in ("cpu", "memory", "pods", "ephemeral-storage", "nvidia.com/gpu")]
    ['cpu_milli', 'memory_bytes', 'pods', 'ephemeral_storage_bytes', 'nvidia.com/gpu']
    """
    unit = unit_of(resource)
    if unit == "count":
        return resource
    return f"{resource.replace('ephemeral-storage', 'ephemeral_storage')}_{unit}"


def resource_of(column: str) -> str | None:
    """Return the resource of a frame column, or None if it is not a resource column.

    The column of an extended resource is the resource name itself, which contains a "/".

    >>> resource_of("memory_bytes"), resource_of("nvidia.com/gpu"), resource_of("zone")
    ('memory', 'nvidia.com/gpu', None)
    """
    if column == PODS or "/" in column or column.startswith("attachable-volumes-"):
        return column
    for suffix in ("_milli", "_bytes"):
        if column.endswith(suffix):
            resource = column.removesuffix(suffix).replace("ephemeral_storage", "ephemeral-storage")
            if column_of(resource) == column:
                return resource
    return None


@dataclass(frozen=True)
class ResourceSchema:
    """The ordered list of resources that indexes the resource axis of arrays.

    Amounts are exact int64 values in milli-CPU, milli-GPU, bytes or counts. "pods" is an ordinary resource: a node's
    amount is its pod limit, and each pod requests one.

    Parameters
    ----------
    names : tuple of str, default ("cpu", "memory", "pods")
        Distinct resource names, starting with cpu, memory and pods.

    Examples
    --------
    >>> ResourceSchema.of(["gpu"]).columns
    ('cpu_milli', 'memory_bytes', 'pods', 'gpu_milli')
    """

    names: tuple[str, ...] = (CPU, MEMORY, PODS)

    def __post_init__(self) -> None:
        assert self.names[:3] == (CPU, MEMORY, PODS), f"cpu, memory, pods must come first: {self.names}"
        assert len(set(self.names)) == len(self.names), f"duplicate resource: {self.names}"

    @classmethod
    def of(cls, resources: Iterable[str]) -> ResourceSchema:
        """Build a schema from additional resources.

        Parameters
        ----------
        resources : iterable of str
            Resource names. Duplicates are ignored.

        Returns
        -------
        ResourceSchema
            cpu, memory and pods, followed by the other resources in the given order.
        """
        return cls(tuple(dict.fromkeys((CPU, MEMORY, PODS, *resources))))

    def __len__(self) -> int:
        return len(self.names)

    def index(self, resource: str) -> int:
        """Return the position of a resource.

        Parameters
        ----------
        resource : str
            The resource name.

        Returns
        -------
        int
            The index into `names`.

        Raises
        ------
        ValueError
            If the schema does not have the resource.
        """
        return self.names.index(resource)

    @property
    def columns(self) -> tuple[str, ...]:
        """The frame column name of each resource."""
        return tuple(column_of(name) for name in self.names)

    def union(self, other: ResourceSchema) -> ResourceSchema:
        """Combine two schemas.

        Parameters
        ----------
        other : ResourceSchema
            The resources to add.

        Returns
        -------
        ResourceSchema
            The resources of this schema, followed by the new ones of `other`.
        """
        return ResourceSchema.of((*self.names, *other.names))

    def rows_in(self, wider: ResourceSchema) -> npt.NDArray[np.int64]:
        """Return int64[R]: the index of each resource in a schema that has all of them."""
        return np.array([wider.index(name) for name in self.names], dtype=np.int64)

    def vector(self, amounts: Mapping[str, int]) -> npt.NDArray[np.int64]:
        """Convert amounts by name to an array in schema order.

        Parameters
        ----------
        amounts : mapping of str to int
            The amounts, in each resource's unit.

        Returns
        -------
        int64[R]
            The amounts; 0 for omitted resources.
        """
        out = np.zeros(len(self.names), dtype=np.int64)
        for name, amount in amounts.items():
            out[self.index(name)] = amount
        return out


def requested_percent(schema: ResourceSchema, requested: Ints, allocatable: Ints, is_counted: Mask) -> dict[str, float]:
    """Return the requests on some nodes in percent of allocatable, for each resource of these nodes except pods."""
    weights = is_counted.astype(float)
    sums = zip(schema.names, (requested @ weights).tolist(), (allocatable @ weights).tolist(), strict=True)
    return {name: 100 * part / total for name, part, total in sums if total and name != PODS}

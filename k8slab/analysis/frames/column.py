"""The format of a data dictionary entry, and the naming of resource columns.

A column name with a placeholder describes any number of columns:

    <amount>     a resource column: cpu_milli, memory_bytes, pods, nvidia.com/gpu
    <resource>   a resource name inside a longer name: cpu in cpu_utilization_percent
    [_unit]      the unit of the resource, if it has one: cpu_requested_milli, pods_requested
    <label>      a label key
    <plugin>     a plugin name
    <group>      node, zone, namespace or label:<label>

A dtype is "int64", "float64", "bool", "any" or "string". A "string" column is a pandas string column, an object
column of text or a categorical of text, and may have missing values.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.cluster.resources import column_of, unit_of


@dataclass(frozen=True)
class Column:
    """One column of a public frame, or a family of columns if the name has a placeholder.

    Parameters
    ----------
    name : str
        The column name. It may contain a placeholder such as ``<resource>``.
    dtype : str
        "int64", "float64", "bool", "string" or "any".
    unit : str
        The unit of the values; empty if they have none.
    meaning : str
        A description of the column.
    optional : bool, default False
        Whether the column is omitted if no row has a value.
    """

    name: str
    dtype: str
    unit: str
    meaning: str
    optional: bool = False

    def matches(self, name: str) -> bool:
        """Return whether this entry describes a column.

        Parameters
        ----------
        name : str
            The name of a column in a frame.

        Returns
        -------
        bool
            True if the name equals this entry's name or matches its placeholders.
        """
        return re.fullmatch(_pattern(self.name), name) is not None

    @property
    def required(self) -> bool:
        """Whether every frame has this column. Optional columns and column families may be absent."""
        return not self.optional and _pattern(self.name) == re.escape(self.name)


# The pattern of each placeholder. Extended resource names contain "/" and no resource name contains ":", so label
# and plugin columns never match as resources.
_PLACEHOLDERS: Final = {
    "<amount>": r"(?:[^:/]+_(?:milli|bytes)|pods|[^:/]+/[^:]+)",
    "<resource>": r"[^:]+?",
    "[_unit]": r"(?:_milli|_bytes)?",
    "<label>": r".+",
    "<plugin>": r".+",
    "<group>": r"(?:node|zone|namespace|label:.+)",
}

# Shared by several frames.
UNITS: Final = "milli, bytes or count, as the name says"
POLICY: Final = Column("policy", "string", "", "policy name")
SEED: Final = Column("seed", "int64", "", "seed of the arrival order and of random tie-breaking")


def _pattern(name: str) -> str:
    pattern = re.escape(name)
    for placeholder, regex in _PLACEHOLDERS.items():
        pattern = pattern.replace(re.escape(placeholder), regex)
    return pattern


def resource_column(resource: str, what: str) -> str:
    """Return the name of a column that holds an amount of a resource, with the unit last.

    >>> [resource_column(name, "requested") for name in ("cpu", "ephemeral-storage", "pods")]
    ['cpu_requested_milli', 'ephemeral_storage_requested_bytes', 'pods_requested']
    """
    unit = unit_of(resource)
    return f"{stem_of(resource)}_{what}" + ("" if unit == "count" else f"_{unit}")


def percent_column(resource: str, what: str) -> str:
    """Return the name of a column that holds a percentage of a resource.

    >>> percent_column("ephemeral-storage", "utilization")
    'ephemeral_storage_utilization_percent'
    """
    return f"{stem_of(resource)}_{what}_percent"


def stem_of(resource: str) -> str:
    """Return a resource name as it appears inside column names.

    >>> [stem_of(name) for name in ("cpu", "ephemeral-storage", "hugepages-2Mi", "nvidia.com/gpu")]
    ['cpu', 'ephemeral_storage', 'hugepages-2Mi', 'nvidia.com/gpu']
    """
    return column_of(resource).removesuffix(f"_{unit_of(resource)}")


def texts(values: Iterable[str | None]) -> npt.NDArray[np.object_]:
    """Return an object array of strings, with None for missing values."""
    return np.array(list(values), dtype=object)

"""The label that a plugin's input reads, and whether any node has it."""

from collections.abc import Collection, Mapping
from typing import NamedTuple

import numpy as np

from k8slab._suggestions import nearest, suggestion
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import HOSTNAME


class LabelUse(NamedTuple):
    """A label key, and the values with which an input compares it. `values` is None for the label's plain text."""

    key: str
    values: tuple[object, ...] | None = None

    def problem(self, plugin: str, labels: Mapping[str, Codes[str]], others: Mapping[str, Collection[str]]) -> str:
        """Describe the key or the values that neither the nodes' `labels` nor `others` have, or return ""."""
        known = {*values_in_use(labels.get(self.key)), *others.get(self.key, ())}
        start = f"In plugin {plugin!r}, no node has the label {self.key!r}"
        if not known and self.key == HOSTNAME:
            return f"{start}. Add it with cluster.with_host_names()."
        if not known:
            keys = sorted({*labels, *others} - {self.key})
            # A long prefix would hide the likeness of "zone" and "topology.kubernetes.io/zone".
            by_name = {key.rpartition("/")[2]: key for key in keys}
            likely = by_name.get(nearest(self.key.rpartition("/")[2], by_name, cutoff=0.7))
            return start + suggestion(self.key, keys, likely=nearest(self.key, keys, cutoff=0.9) or likely)
        # None stands for the nodes without the label, and an array is compared node by node.
        absent = [value for value in self.values or () if np.isscalar(value) and value not in known]
        if not absent:
            return ""
        return f"{start} with the value {' or '.join(map(repr, absent))}{suggestion(absent[0], known)}"


def values_in_use(column: Codes[str] | None) -> set[str]:
    """Return the values that some node has. The column of a subset of nodes still lists those of the other nodes."""
    return set() if column is None else {column.values[code] for code in np.unique(column.codes).tolist() if code >= 0}

"""Columnar representations of pods and nodes, shared by kernels, policies and frames."""

from abc import abstractmethod
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Any, Final, overload

import numpy as np
import numpy.typing as npt

from k8slab._compat import with_current_names
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.api_objects import NOTHING, ApiObjects
from k8slab.domain.cluster.devices import DeviceAllocations, Devices
from k8slab.domain.cluster.pod_spec import PLAIN, Images, PodSpec
from k8slab.domain.cluster.resources import ResourceSchema
lazy from k8slab.domain.claims.ledger import LedgerSource
lazy from k8slab.domain.cluster.pod_facts import PodFacts

type _LedgerSource = LedgerSource
type _PodFacts = PodFacts

Codes32 = npt.NDArray[np.int32]

# The values of PodColumns.terminating: not terminating, terminating after deletion, or terminating after preemption.
TERMINATING_STATES: Final = ("no", "deleted", "preempted")
DELETED: Final = TERMINATING_STATES.index("deleted")
PREEMPTED: Final = TERMINATING_STATES.index("preempted")
# A time that is never reached.
NEVER: Final = 2**63 - 1
NOT_STARTED: Final = NEVER


def to_read[S: np.generic](array: npt.NDArray[S]) -> npt.NDArray[S]:
    """Return a contiguous read-only view for a kernel input.

    Numba compiles a kernel separately for writable and read-only arrays, so uniform inputs avoid recompilation.
    """
    view = np.ascontiguousarray(array).view()
    view.flags.writeable = False
    return view


def with_room[S: np.generic](column: npt.NDArray[S], rows: int, fill: int = 0) -> npt.NDArray[S]:
    """Return the column if it has at least `rows` rows, or else a copy at least twice as long, padded with `fill`.

    >>> with_room(np.array([7, 8]), 3, -1).tolist()
    [7, 8, -1, -1]
    """
    if rows <= len(column):
        return column
    extra = max(rows, 2 * len(column)) - len(column)
    return np.concatenate([column, np.full((extra, *column.shape[1:]), fill, dtype=column.dtype)])


def join_arrays(
    parts: Sequence[tuple[Mapping[str, npt.NDArray[Any]], int]],
) -> dict[str, npt.NDArray[Any]]:
    """Concatenate custom arrays by name, with NaN where a part lacks an array.

    parts : pairs of the arrays and the number of rows
    """
    return {
        name: np.concatenate([arrays.get(name, np.full(count, np.nan)) for arrays, count in parts])
        for name in sorted({name for arrays, _ in parts for name in arrays})
    }


def join_times(parts: Sequence[tuple[Ints | None, int]], default: int) -> Ints | None:
    """Concatenate optional time columns, or return None if all are absent.

    parts : pairs of the times and the number of rows
    """
    if all(times is None for times, _ in parts):
        return None
    return np.concatenate([np.full(count, default) if times is None else times for times, count in parts])


@dataclass(frozen=True, eq=False)
class Codes[V: Hashable]:
    """A dictionary-encoded column: the value of a row is `values[codes[row]]`.

    Attributes
    ----------
    codes : int32[N]
        The index into `values` for each row; -1 if the row has no value.
    values : tuple
        The distinct values, in order of first appearance.
    """

    codes: Codes32
    values: tuple[V, ...]

    @classmethod
    def of(cls, items: Iterable[V | None]) -> Codes[V]:
        """Encode a sequence of values. None becomes code -1."""
        index: dict[V, int] = {}
        codes = [-1 if item is None else index.setdefault(item, len(index)) for item in items]
        return cls(np.array(codes, dtype=np.int32), tuple(index))

    @classmethod
    def none(cls, count: int) -> Codes[V]:
        """Return a column of `count` missing values."""
        return cls(np.full(count, -1, dtype=np.int32), ())

    @classmethod
    def constant(cls, value: V, count: int) -> Codes[V]:
        """Return a column with the same value in all `count` rows."""
        return cls(np.zeros(count, dtype=np.int32), (value,))

    def __len__(self) -> int:
        return len(self.codes)

    def __getitem__(self, row: int) -> V | None:
        code = int(self.codes[row])
        return None if code < 0 else self.values[code]

    def take(self, rows: npt.NDArray[Any]) -> Codes[V]:
        """Select rows in the given order."""
        return Codes(self.codes[rows], self.values)

    def compact(self) -> Codes[V]:
        """Drop the unused values if there are far more values than rows, as for a few pods of a large state."""
        # With at most 64 more values than rows, the column is small enough as it is.
        if len(self.values) <= 64 + len(self.codes):
            return self
        # Appending -1 makes the missing value the first entry of `used`, even if no row lacks a value.
        used, position_in_used = np.unique(np.append(self.codes, -1), return_inverse=True)
        # Drop the appended row. Subtracting 1 turns the missing value's position 0 back into the code -1.
        new_codes = position_in_used[:-1] - 1
        used_values = [self.values[code] for code in used[1:].tolist()]
        return Codes(new_codes.astype(np.int32), tuple(used_values))

    def joined(self, other: Codes[V]) -> Codes[V]:
        """Append the rows of another column, merging the two sets of values."""
        index = {value: code for code, value in enumerate(self.values)}
        assert len(index) == len(self.values), f"equal values have different codes: {self.values}"
        remap = [index.setdefault(value, len(index)) for value in other.values]
        # The appended -1 maps the code of a missing value to itself.
        codes = np.array([*remap, -1], dtype=np.int32)[other.codes]
        return Codes(np.concatenate([self.codes, codes]), tuple(index))

    def to_array(self) -> npt.NDArray[np.object_]:
        """Decode the column to object[N], with None for missing values."""
        return np.array([*self.values, None], dtype=object)[self.codes]

    def equals(self, value: V) -> npt.NDArray[np.bool_]:
        """Return bool[N]: which rows have this value."""
        if value not in self.values:
            return np.zeros(len(self.codes), dtype=np.bool_)
        return np.asarray(self.codes == self.values.index(value))


class LazyLabels(Mapping[str, Codes[str]]):
    """Label columns that are built on access."""

    @abstractmethod
    def codes_at(self, row: int) -> dict[str, int]:
        """Return one row's code in each column, without building the columns."""


def label_codes(labels: Mapping[str, Codes[str]], row: int) -> dict[str, int]:
    """Return one row's code in each label column."""
    if isinstance(labels, LazyLabels):
        return labels.codes_at(row)
    return {key: column.codes.item(row) for key, column in labels.items()}


class Names(Sequence[str]):
    """Unique names by row: an explicit list, or "prefix-0", "prefix-1", ... generated on access.

    Generated names take no time or memory until they are read. An instance has one of three forms: `_listed` holds
    the names, or `_picked` selects rows of other names, or both are None and the names are generated.
    """

    def __init__(self, names: Iterable[str] | None = None, *, prefix: str = "", count: int = 0) -> None:
        self._listed: list[str] | None = None if names is None else list(names)
        self._prefix = prefix
        self._count = count if self._listed is None else len(self._listed)
        # For the result of `take`: the names that were selected from, and the selected rows.
        self._picked: tuple[Names, npt.NDArray[Any]] | None = None
        # The row of each name. The first call of `row` builds it, unless the names are generated.
        self._rows: dict[str, int] | None = None

    @classmethod
    def beginning(cls, listed: list[str]) -> Names:
        """Return a view of the current items of a list. The list is not copied, and must only be appended to."""
        names = cls(count=len(listed))
        names._listed = listed
        return names

    def __len__(self) -> int:
        return self._count

    @overload
    def __getitem__(self, row: int) -> str: ...
    @overload
    def __getitem__(self, row: slice) -> list[str]: ...
    def __getitem__(self, row: int | slice) -> str | list[str]:
        if isinstance(row, slice):
            return [self[i] for i in range(*row.indices(self._count))]
        if not -self._count <= row < self._count:
            raise IndexError(row)
        if self._listed is not None:
            return self._listed[row % self._count]
        if self._picked is not None:
            base, base_rows = self._picked
            return base[int(base_rows[row])]
        return f"{self._prefix}{row % self._count}"

    def __iter__(self) -> Iterator[str]:
        if self._listed is not None:
            return islice(self._listed, self._count)
        if self._picked is not None:
            base, base_rows = self._picked
            # Listing all names is several times as fast per name as looking them up.
            names = list(base) if 2 * len(base_rows) > len(base) else base
            return map(names.__getitem__, base_rows.tolist())
        return (f"{self._prefix}{row}" for row in range(self._count))

    def row(self, name: str) -> int:
        """Return the row of a name, or -1 if it is absent."""
        if self._listed is None and self._picked is None:
            digits = name[len(self._prefix) :]
            if name.startswith(self._prefix) and digits.isdecimal():
                row = int(digits)
                # The comparison of texts rejects other spellings of the number, such as leading zeros.
                return row if row < self._count and str(row) == digits else -1
            return -1
        if self._rows is None:
            self._rows = {listed: row for row, listed in enumerate(self)}
        return self._rows.get(name, -1)

    def repeated(self) -> str | None:
        """Return a name that occurs more than once, or None."""
        if len(self) < 2:
            return None
        # Generated names never repeat, and neither do distinct rows of names that are unique.
        if self._listed is None:
            if self._picked is None:
                return None
            base, rows = self._picked
            if len(np.unique(rows)) == len(rows) and base.repeated() is None:
                return None
        if len(set(self)) == len(self):
            return None
        return next((name for name, count in Counter(self).items() if count > 1), None)

    def __repr__(self) -> str:
        return f"Names({', '.join(self[:3])}{', ...' if len(self) > 3 else ''}; {len(self):,} in total)"

    def take(self, rows: npt.NDArray[Any]) -> Names:
        """Select rows in the given order."""
        picked = Names(count=len(rows))
        picked._picked = (self, np.asarray(rows))
        return picked

    def to_array(self) -> npt.NDArray[np.object_]:
        """Return the names as object[N]."""
        out = np.empty(self._count, dtype=object)
        out[:] = list(self)
        return out


@dataclass(frozen=True)
class Taint:
    """A node taint, which repels pods that do not tolerate it."""

    key: str
    value: str = ""
    effect: str = "NoSchedule"

    @property
    def hard(self) -> bool:
        """Whether the taint excludes pods (NoSchedule, NoExecute) instead of only lowering the node's score."""
        return self.effect in ("NoSchedule", "NoExecute")

    def __str__(self) -> str:
        return f"{{{self.key}: {self.value}}}"


@dataclass(frozen=True)
class Toleration:
    """A pod's toleration. An empty key or effect matches any, and the operator Exists ignores the value.

    seconds : how long a NoExecute taint is tolerated after it is added; None means forever
    template_seconds : the seconds in a DaemonSet's template, which its controller removes. Only `rerun` reads them
    """

    key: str = ""
    operator: str = "Equal"
    value: str = ""
    effect: str = ""
    seconds: int | None = None
    template_seconds: int | None = field(default=None, repr=False, kw_only=True)

    def tolerates(self, taint: Taint) -> bool:
        """Return whether the effect, key and value match a taint, by Kubernetes' rules."""
        return (
            self.effect in ("", taint.effect)
            and self.key in ("", taint.key)
            and (self.operator == "Exists" or (self.operator in ("", "Equal") and self.value == taint.value))
        )


Taints = tuple[Taint, ...]
Tolerations = tuple[Toleration, ...]


@dataclass(frozen=True, eq=False)
class PodColumns:
    """The attributes of a list of pods, pending or running, that a policy can read.

    requests    : int64[P, R]  the amounts that must fit; the spec's adjustments cover other accounting
    rows        : int64[P]     each pod's index in the run, which seeds its random draws
    namespaces  : Codes[str]
    tolerations : Codes[Tolerations]
    priority    : int32[P]
    labels      : key -> Codes[str]
    specs       : Codes[PodSpec]  the other scheduling constraints; code -1 for none
    terminating : int8[P]      index into `TERMINATING_STATES`: whether the pod is terminating, and why
    started_ns  : int64[P]     the start time since the Unix epoch; NOT_STARTED if the pod has not started
    arrays      : name -> [P]  custom per-pod arrays
    duration_ns : int64[P]     the expected run time, NEVER for an indefinite one; None if unknown
    time_left_s : in a run that tracks progress, takes `rows` and the pods' total work in seconds, and returns for how
                  long each will hold its node from now or from its start; NaN for a pod that belongs to no job
    attempt_key : takes a pod's name, and returns the run's seed and the number of the pod's scheduling attempt
    facts       : gives the pods' limits and waiting times at the time `now_ns`; None if only the specs are known
    """

    schema: ResourceSchema
    names: Names
    requests: Ints
    rows: Ints
    namespaces: Codes[str]
    tolerations: Codes[Tolerations]
    priority: Codes32
    labels: Mapping[str, Codes[str]]
    specs: Codes[PodSpec]
    terminating: npt.NDArray[np.int8]
    started_ns: Ints
    arrays: Mapping[str, npt.NDArray[Any]] = field(default_factory=dict)
    duration_ns: Ints | None = None
    time_left_s: Callable[[Ints, Floats], Floats] | None = None
    attempt_key: Callable[[str], tuple[int, int]] | None = None
    facts: _PodFacts | None = None
    now_ns: int = 0

    def __setstate__(self, fields: dict[str, Any]) -> None:
        vars(self).update({"arrays": {}, **with_current_names(type(self), fields)})  # older pickles have no arrays

    def __len__(self) -> int:
        return int(self.requests.shape[0])

    @classmethod
    def none(cls, schema: ResourceSchema) -> PodColumns:
        """Return empty columns."""
        rows = np.zeros(0, dtype=np.int64)
        return cls(
            schema=schema,
            names=Names([]),
            requests=np.zeros((0, len(schema)), dtype=np.int64),
            rows=rows,
            namespaces=Codes.none(0),
            tolerations=Codes.none(0),
            priority=np.zeros(0, dtype=np.int32),
            labels={},
            specs=Codes.none(0),
            terminating=np.zeros(0, dtype=np.int8),
            started_ns=rows,
        )

    def take(self, rows: Ints) -> PodColumns:
        """Select pods in the given order. A row may be repeated."""
        return replace(
            self,
            names=self.names.take(rows),
            requests=self.requests[rows],
            rows=self.rows[rows],
            namespaces=self.namespaces.take(rows),
            tolerations=self.tolerations.take(rows),
            priority=self.priority[rows],
            labels={key: column.take(rows) for key, column in self.labels.items()},
            specs=self.specs.take(rows),
            terminating=self.terminating[rows],
            started_ns=self.started_ns[rows],
            arrays={name: array[rows] for name, array in self.arrays.items()},
            duration_ns=None if self.duration_ns is None else self.duration_ns[rows],
        )

    def spec(self, pod: int) -> PodSpec:
        """Return the scheduling constraints of one pod."""
        return self.specs[pod] or PLAIN

    def labels_of(self, pod: int) -> dict[str, str]:
        """Return the labels of one pod."""
        values = {key: column[pod] for key, column in self.labels.items()}
        return {key: value for key, value in values.items() if value is not None}


@dataclass(frozen=True, eq=False)
class PlacedPods:
    """Bound or nominated pods, with the node of each.

    node_rows : int64[P]
    devices   : the pods' allocations on their nodes' devices; None if unknown
    """

    pods: PodColumns
    node_rows: Ints
    devices: DeviceAllocations | None = None

    @classmethod
    def none(cls, schema: ResourceSchema) -> PlacedPods:
        """Return an empty set of pods."""
        return cls(PodColumns.none(schema), np.zeros(0, dtype=np.int64))


@dataclass(frozen=True, eq=False)
class NodeColumns:
    """The attributes of the cluster that a policy can read. The arrays are views of the state: do not write to them.

    allocatable : int64[R, N]  the resources available to pods
    requested   : int64[R, N]  the requests of bound pods, plus usage not attributed to a pod
    alive       : bool[N]      False for removed nodes
    state       : int8[N]      index into domain.models.NODE_STATES
    taints      : Codes[Taints]
    labels      : key -> Codes[str]
    arrays      : name -> [N]  custom per-node arrays
    images      : Codes[Images], code -1 for a node without images
    bound       : returns the bound pods on demand; None if they are not available
    bound_specs : every spec that a bound pod may have; () if all have the default spec
    nominated   : the pending pods that have a nominated node, or None
    objects     : namespaces, services, controllers and disruption budgets
    devices     : the capacity, usage and slots of the nodes' devices; None if unknown
    time_s      : the time since the start of a simulation; 0 outside one
    usage_offset : returns measured usage minus `requested`, int64[R, N]; None if usage is not measured
    claims      : returns the volumes and devices that pods hold; None to derive them from `objects` and `bound`
    now_ns      : the time on the clock of the pods' `started_ns`; 0 without a clock
    seen        : returns the pods seen so far, as an estimate of the workload; None if they are not tracked
    """

    schema: ResourceSchema
    names: Names
    allocatable: Ints
    requested: Ints
    alive: npt.NDArray[np.bool_]
    state: npt.NDArray[np.int8]
    taints: Codes[Taints]
    labels: Mapping[str, Codes[str]]
    arrays: Mapping[str, npt.NDArray[Any]]
    images: Codes[Images]
    bound: Callable[[], PlacedPods] | None = None
    bound_specs: tuple[PodSpec, ...] = ()
    nominated: PlacedPods | None = None
    objects: ApiObjects = NOTHING
    devices: Devices | None = None
    time_s: float = 0.0
    usage_offset: Callable[[], Ints] | None = None
    claims: _LedgerSource | None = None
    now_ns: int = 0
    seen: Callable[[], PodColumns | None] | None = None

    def __len__(self) -> int:
        return int(self.allocatable.shape[1])

    def pods_seen(self) -> PodColumns | None:
        """Return the estimate of the workload, if there is one. It is the same object until it is renewed."""
        return None if self.seen is None else self.seen()

    def only(self, node_row: int) -> NodeColumns:
        """Return the columns of one node as views, which reflect later writes to the full arrays."""
        return self._select(slice(node_row, node_row + 1), np.array([node_row]))

    def take(self, node_rows: Ints) -> NodeColumns:
        """Select nodes in the given order, without their bound and nominated pods."""
        return replace(self._select(node_rows, node_rows), bound=None, bound_specs=(), nominated=None)

    def _select(self, index: slice | Ints, node_rows: Ints) -> NodeColumns:
        """Select nodes. `index` and `node_rows` name the same nodes, but only a slice gives views of the arrays."""
        offset = self.usage_offset
        return replace(
            self,
            usage_offset=None if offset is None else lambda: offset()[:, index],
            names=self.names.take(node_rows),
            allocatable=self.allocatable[:, index],
            requested=self.requested[:, index],
            alive=self.alive[index],
            state=self.state[index],
            taints=Codes(self.taints.codes[index], self.taints.values),
            labels={key: Codes(column.codes[index], column.values) for key, column in self.labels.items()},
            arrays={name: array[index] for name, array in self.arrays.items()},
            images=Codes(self.images.codes[index], self.images.values),
            devices=None if self.devices is None else Devices(*(column[index] for column in self.devices)),
        )

    @property
    def schedulable(self) -> npt.NDArray[np.bool_]:
        """bool[N]: ready, not cordoned, not removed."""
        return np.asarray(self.alive & (self.state == 0))

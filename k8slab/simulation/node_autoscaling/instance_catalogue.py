"""Catalogs of instance types, loaded from a CSV or TOML file or from the built-in example."""

import re
from collections.abc import Iterable, Iterator, Mapping
from datetime import timedelta
from functools import cache
from importlib import resources
from os import PathLike
from pathlib import Path
from typing import Any, Final, TypeIs

lazy import pandas as pd

from k8slab._html import plain_table
from k8slab._suggestions import SuggestsKeys
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.tables.files import open_table, parse_table, save_table
from k8slab.datasets.tables.headings import INSTANCE_TYPES, SPOT_PRICE
from k8slab.datasets.tables.prices.catalogue import read_catalogue_rows
from k8slab.datasets.tables.prices.price_lists import BURSTABLE, ZONES, Row, is_price_list
from k8slab.datasets.tables.prices.spot_column import parse_spot_cell, spot_cell
from k8slab.datasets.tables.table import Table
from k8slab.domain.cluster.api_parsing import expect_list
from k8slab.domain.cluster.overcommit import RATIO_NAMES
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.cluster.resources import PODS, column_of
from k8slab.domain.dates import with_attributes
from k8slab.domain.notices import READ_AS, Notice, emit_warnings, keep_notices
from k8slab.errors import InputError, UnknownName
from k8slab.files.data_frames import is_frame
from k8slab.files.documents import parse_toml
from k8slab.files.text import TextSource, read_text, source_name
from k8slab.simulation.distributions import LogNormal
from k8slab.simulation.node_autoscaling.instance_types import InstanceType, format_resources, type_ratios
from k8slab.simulation.node_autoscaling.node_labels import REGION
from k8slab.simulation.node_autoscaling.providers import (
    is_whole_machine,
    may_be_own_type,
    provider_of,
    type_name,
    with_default_reservation,
    with_named_hardware,
)
from k8slab.units import counted, listed

_FIELDS: Final = (
    "instance_type", "family", "price_per_hour", "boot", "boot_sigma", "launch_failure", "limit", "labels", "taints",
)  # fmt: skip
_TOML_FIELDS: Final = ("name", "family", "resources", "price_per_hour", "boot", "launch_failure", "limit", "labels",
                       "taints", ZONES, BURSTABLE, SPOT_PRICE, *RATIO_NAMES.values())  # fmt: skip


class InstanceCatalogue(SuggestsKeys[InstanceType]):
    """An ordered, read-only mapping from names to instance types.

    Parameters
    ----------
    types : iterable of InstanceType
        The instance types, which must have distinct names.
    source : str, default "types"
        Where the types came from, for error messages.

    Attributes
    ----------
    source : str
        Where the types came from.

    Raises
    ------
    InputError
        If `types` is empty or contains a duplicate name.

    Examples
    --------
    >>> catalogue = InstanceCatalogue.example()
    >>> catalogue["general-4"].price_per_hour
    0.192
    """

    def __init__(self, types: Iterable[InstanceType], source: str = "types") -> None:
        self._types: dict[str, InstanceType] = {}
        self.source = source
        for entry in expect_list(types, source, "InstanceTypes", InstanceType):
            if entry.name in self._types:
                raise InputError(f"{source}: two instance types are named {entry.name!r}; expected unique names")
            self._types[entry.name] = entry
        if not self._types:
            raise InputError(f"{source}: no instance types; expected at least one")

    @classmethod
    def example(cls) -> InstanceCatalogue:
        """Return the built-in example catalog.

        Returns
        -------
        InstanceCatalogue
            Sixteen fictional general, compute, memory and GPU types with 2 to 96 cores. Prices are in dollars and are
            not those of any provider. GPU types have the taint ``nvidia.com/gpu``, boot slowly and sometimes fail to
            launch.
        """
        return cls(_from_rows(_example_rows()), "the example catalogue")

    @classmethod
    def load(cls, path: TextSource | pd.DataFrame, region: str | None = None) -> InstanceCatalogue:
        """Read a catalog from a CSV or TOML file.

        A CSV file has one row per type, with the columns `instance_type` and `price_per_hour` and one column per
        resource, such as `cpu` (3920m), `memory` (14Gi), `pods` or `nvidia.com/gpu`. These columns are optional:

        - `family` and `limit`, as in `InstanceType`
        - `boot`: the boot time, such as 60s
        - `boot_sigma`: the sigma of a lognormal boot time whose median is `boot`
        - `launch_failure`: the fraction of launches that fail
        - `labels`: key=value pairs, separated by commas
        - `taints`
        - `zones`, separated by commas, and `burstable`, as in `InstanceType`
        - `spot_price_per_hour`, also under headings such as SpotPrice or Linux Spot Average cost. It may differ between
          the rows of a type's zones. An empty cell or 0 means that the price is unknown
        - `region` and `arch`
        - `network_interfaces` with `ips_per_interface` or `max_ips`, which give `pods` as on EKS

        A row with the name of a machine of AWS, Google Cloud or Azure and whole cores gives the size of that machine.
        Its type has what EKS, GKE or AKS leaves to pods, such as 1930m and 29 pods for m5.large. All other sizes are
        allocatable, as are those of a table with the column `pods`, of a saved catalog and of a TOML file.

        CSV files follow the same rules as tables of nodes and pods (docs/reference/tables.md). A TOML file has one
        ``[[instance_type]]`` table per type, whose keys are the arguments of `InstanceType`.

        Parameters
        ----------
        path : str, path-like, open file or DataFrame
            A .csv or .toml file, or a table.
        region : str, optional
            The region whose rows are read, if the file has several. A question about a dump takes that of its nodes.

        Returns
        -------
        InstanceCatalogue
            The types, in file order.

        Raises
        ------
        InputError
            If a price is missing or negative, a quantity is invalid or a key is unknown. The message names the file,
            the row and the key, and suggests the closest known key.

        Warns
        -----
        InputWarning
            If rows or columns of a CSV file are skipped.
        """
        return cls(*_read(path, region, has_nodes=False))

    def save(self, path: str | PathLike[str]) -> None:
        """Write the catalog to a CSV file that can be edited and read with `load`.

        Parameters
        ----------
        path : str or path-like
            A .csv file.

        Raises
        ------
        InputError
            If `path` is not a .csv file, or a boot time is neither a duration nor a `LogNormal`. Only TOML can express
            other distributions.
        OutputError
            If the file cannot be written.
        """
        if not isinstance(path, str | PathLike):
            raise InputError(f"cannot write the catalogue {path!r}: expected a file path")
        file = Path(path)
        if file.suffix.lower() != ".csv":
            raise InputError(f"cannot write the catalogue {str(file)!r}: expected a .csv file")
        resources = list(dict.fromkeys(name for entry in self.values() for name in entry.resources))
        rows = [_to_cells(entry) for entry in self.values()]
        optional = [name for name in (ZONES, BURSTABLE, SPOT_PRICE) if any(row[name] for row in rows)]
        columns = [_FIELDS[0], *resources, *_FIELDS[1:], *optional]
        save_table(pd.DataFrame(rows, columns=columns, dtype=object), file, "catalogue")

    def __getitem__(self, name: str) -> InstanceType:
        if name not in self._types:
            raise UnknownName("instance type", name, self._types, f"In {self.source}.")
        return self._types[name]

    def __contains__(self, name: object) -> bool:
        return name in self._types

    def __iter__(self) -> Iterator[str]:
        return iter(self._types)

    def __len__(self) -> int:
        return len(self._types)

    def family(self, name: str) -> list[InstanceType]:
        """Return the instance types of a family.

        Parameters
        ----------
        name : str
            The name of the family.

        Returns
        -------
        list of InstanceType
            The types, in catalog order.

        Raises
        ------
        UnknownName
            If no type belongs to the family.
        """
        members = [entry for entry in self._types.values() if entry.family == name]
        if not members:
            raise UnknownName("family", name, {entry.family for entry in self._types.values()}, f"In {self.source}.")
        return members

    def to_frame(self) -> pd.DataFrame:
        """Return the catalog as a table.

        Returns
        -------
        pandas.DataFrame
            One row per instance type. See the `instance_types` frame for the columns.
        """
        names = dict.fromkeys(name for entry in self.values() for name in entry.amounts())
        frame: dict[str, Any] = {
            "instance_type": list(self),
            "family": [entry.family for entry in self.values()],
            "price_per_hour": [float(entry.price_per_hour) for entry in self.values()],
            "launch_failure": [float(entry.launch_failure) for entry in self.values()],
        }
        for name in names:
            frame[column_of(name)] = [entry.amounts().get(name, 0) for entry in self.values()]
        for name, column in RATIO_NAMES.items():
            if any(name in type_ratios(entry) for entry in self.values()):
                frame[column] = [float(type_ratios(entry).get(name, 1)) for entry in self.values()]
        return pd.DataFrame(frame)

    def __repr__(self) -> str:
        preview = ", ".join(list(self)[:4])
        return f"InstanceCatalogue({counted(len(self), 'type')}: {preview}{', ...' if len(self) > 4 else ''})"

    def _repr_html_(self) -> str:
        rows = [(entry.name, format_resources(entry), f"{entry.price_per_hour:.3f}") for entry in self.values()]
        return plain_table(rows, head=["instance type", "allocatable", "price per hour"], left=[0, 1])


def as_catalogue(
    value: InstanceCatalogue | str | PathLike[str] | None, where: str, dump: Dump | None = None
) -> InstanceCatalogue:
    """Return a catalog as is, load it from a path for the region of `dump`, or return the example for None."""
    if value is None:
        return InstanceCatalogue.example()
    if _is_source(value):
        value = InstanceCatalogue(*_read(value, None if dump is None else _region_of(dump), has_nodes=dump is not None))
    if not isinstance(value, InstanceCatalogue):
        raise InputError(f"{where}: catalogue={value!r}; expected an InstanceCatalogue or a file path")
    if dump is not None and (entry := next(filter(type_ratios, value.values()), None)):
        raise InputError(f"{where}: {entry} has an overcommit, which the nodes of a dump cannot have. Remove it")
    return value if dump is None else InstanceCatalogue(map(_as_listed, value.values()), value.source)


def _is_source(value: object) -> TypeIs[TextSource | pd.DataFrame]:
    return isinstance(value, str | PathLike) or hasattr(value, "read") or is_frame(value)


def _read(path: TextSource | pd.DataFrame, region: str | None, *, has_nodes: bool) -> tuple[list[InstanceType], str]:
    """Return the types of a file and its name. `has_nodes` says whether a dump will show what nodes reserve."""
    if not _is_source(path):
        raise InputError(f"cannot read the catalogue {path!r}: expected a file path, an open file or a frame")
    name = "a frame" if is_frame(path) else str(Path(path)) if isinstance(path, str | PathLike) else source_name(path)
    if not is_frame(path) and name.lower().endswith(".toml"):
        return list(_from_toml(read_text(path, "the catalogue"), name)), name
    table = open_table(path, INSTANCE_TYPES, "the catalogue")
    types = [with_named_hardware(item) for item in _from_rows(read_catalogue_rows(table, region))]
    # A table with pod limits describes nodes, and so does one that `save` has written.
    is_allocatable = PODS in table.headings or table.stamp is not None or table.layout.is_saved(table.written)
    if not (is_allocatable or has_nodes):
        types = _as_nodes(types, table)
    emit_warnings(table.notices)
    for entry in types:  # A node group has a type, and no catalog.
        keep_notices(entry, table.notices)
    return types, name


def _as_nodes(types: list[InstanceType], table: Table) -> list[InstanceType]:
    """Take the default reservation of their provider from the whole machines among a table's types."""
    machines = [item for item in types if is_whole_machine(item)]
    machine_names = set() if all(map(may_be_own_type, machines)) else {item.name for item in machines}
    nodes = []
    too_small = []
    for item in types:
        if item.name not in machine_names:
            nodes.append(item)
        elif (node := with_default_reservation(item)) is not None:
            nodes.append(with_attributes(node, _whole_machine=item))  # See `_as_listed`.
        else:
            too_small.append(item.name)
    if machine_names:
        message = (
            f"{table.origin}: took what EKS, GKE or AKS reserves for the system from the sizes of "
            f"{counted(len(machine_names), 'instance type')}. With a column pods, the sizes count as allocatable."
        )
        table.notices.append(Notice(READ_AS, message))
    if too_small:
        message = f"{table.origin}: skipped {listed(too_small)}, of which the system would reserve everything."
        table.notices.append(Notice("small-machines", message, len(too_small)))
    unknown = [item.name for item in types if provider_of(type_name(item)) is None]
    if unknown and is_price_list(table):
        message = (
            f"{table.origin}: the sizes of {listed(unknown)} are read as allocatable, because no reservation is known "
            "for such names. If real nodes reserve a part for the system, give the allocatable sizes and a column pods."
        )
        table.notices.append(Notice("machine-sizes", message, len(unknown)))
    return nodes


def _as_listed(item: InstanceType) -> InstanceType:
    """Undo `_as_nodes` for use with a dump, whose nodes show what this cluster reserves. An edited type stays."""
    return getattr(item, "_whole_machine", item)


def region_of_zone(zone: str) -> str:
    """Return the name of a zone without its last letter, or "" if it has another form, such as the ID use1-az1."""
    match = re.fullmatch(r"(.+\d)-?[a-z]", zone)
    return match[1] if match else ""


def _region_of(dump: Dump) -> str | None:
    """Return the region of the nodes, if they have one. Without its label, it follows from the zone."""
    labels = [node.labels for node in dump.of("Node")]
    regions = {item[REGION] for item in labels if REGION in item}
    regions = regions or {region_of_zone(item.get(ZONE, "")) for item in labels} - {""}
    return regions.pop() if len(regions) == 1 else None


@cache
def _example_rows() -> list[Row]:
    text = resources.files(__package__).joinpath("instance_types.csv").read_text(encoding="utf-8")
    return read_catalogue_rows(parse_table(text, INSTANCE_TYPES, "the example catalogue"))


def _from_rows(rows: Iterable[tuple[str, Mapping[str, str]]]) -> list[InstanceType]:
    return [_build_type(where, **_from_cells(cells, where)) for where, cells in rows]


def _from_cells(cells: Mapping[str, str], where: str) -> dict[str, Any]:
    """Convert a row's cells to `InstanceType` arguments. Empty cells use the defaults."""
    name = cells["instance_type"]
    if not name:
        raise InputError(f"{where}: instance_type is empty; expected a name")
    if not cells["price_per_hour"]:
        raise InputError(f"{where}: instance type {name!r} has no price_per_hour; expected a number, 0 or more")
    arguments: dict[str, Any] = {"name": name, "resources": {}}
    for key, text in cells.items():
        if key not in (*_FIELDS, ZONES, BURSTABLE, SPOT_PRICE) and text:
            arguments["resources"][key] = text
    for key, read in (("price_per_hour", float), ("launch_failure", float), ("limit", int)):
        if cells.get(key):
            arguments[key] = _parse(read, cells[key], f"{where}: instance type {name!r}, {key}")
    for key in ("family", "taints"):
        if cells.get(key):
            arguments[key] = cells[key]
    arguments[ZONES] = tuple(dict.fromkeys(cells[ZONES].split()))
    arguments[BURSTABLE] = bool(cells[BURSTABLE])
    arguments[SPOT_PRICE] = parse_spot_cell(cells.get(SPOT_PRICE, ""))
    if cells.get("labels"):
        arguments["labels"] = _parse_labels(cells["labels"], f"{where}: instance type {name!r}, labels")
    if cells.get("boot"):
        sigma = _parse(float, cells.get("boot_sigma") or "0", f"{where}: instance type {name!r}, boot_sigma")
        arguments["boot"] = cells["boot"]
        if sigma:
            arguments["boot"] = _parse(lambda median: LogNormal(median, sigma), cells["boot"], where)
    return arguments


def _parse_labels(text: str, where: str) -> dict[str, str]:
    """Parse key=value pairs that are separated by commas."""
    labels = {}
    for pair in text.split(","):
        key, equals, value = pair.partition("=")
        if not equals or not key.strip():
            raise InputError(f"{where}: {key!r}; expected key=value pairs")
        labels[key.strip()] = value.strip()
    return labels


def _to_cells(entry: InstanceType) -> dict[str, Any]:
    """Convert an instance type to the cells of a CSV row."""
    boot, sigma = (entry.boot.median, entry.boot.sigma) if isinstance(entry.boot, LogNormal) else (entry.boot, "")
    if isinstance(boot, timedelta):
        boot = boot.total_seconds()
    if not isinstance(boot, str | int | float):
        raise InputError(f"{entry}: cannot write boot={boot!r} to CSV; expected a duration or a LogNormal")
    if type_ratios(entry):
        raise InputError(f"{entry}: cannot write its overcommit to CSV; only TOML can express it")
    taints = entry.taints if isinstance(entry.taints, str) else ",".join(entry.taints)
    return {
        **entry.resources,
        "instance_type": entry.name,
        "family": entry.family,
        "price_per_hour": entry.price_per_hour,
        "boot": boot if isinstance(boot, str) else f"{boot}s",
        "boot_sigma": sigma,
        "launch_failure": entry.launch_failure,
        "limit": "" if entry.limit is None else entry.limit,
        "labels": ",".join(f"{key}={value}" for key, value in entry.labels.items()),
        "taints": taints,
        ZONES: ",".join(entry.zones),
        BURSTABLE: "true" if entry.burstable else "",
        SPOT_PRICE: spot_cell(entry.spot_price_per_hour),
    }


def _from_toml(text: str, source: str) -> Iterator[InstanceType]:
    table = parse_toml(text, source)
    for key in table:
        if key != "instance_type":
            raise InputError(f"{source}: {UnknownName('key', key, ['instance_type'])}")
    entries = table.get("instance_type", [])
    if not isinstance(entries, list) or not all(isinstance(row, dict) for row in entries):
        raise InputError(f"{source}: instance_type is not a list of tables; expected [[instance_type]]")
    for number, row in enumerate(entries, start=1):
        where = f"{source}, [[instance_type]] {row.get('name', number)!r}"
        for key in row:
            if key not in _TOML_FIELDS:
                raise InputError(f"{where}: {UnknownName('key', key, _TOML_FIELDS)}")
        for key in ("name", "resources", "price_per_hour"):
            if key not in row:
                raise InputError(f"{where}: {key} is missing; expected name, resources and price_per_hour")
        yield _build_type(where, **row)


def _build_type(where: str, **arguments: Any) -> InstanceType:
    instance_type: InstanceType = _parse(lambda value: InstanceType(**value), arguments, where)
    return instance_type


def _parse(make: Any, value: Any, where: str) -> Any:
    try:
        return make(value)
    except InputError as error:
        raise InputError(f"{where}: {error}") from error
    except (TypeError, ValueError) as error:
        raise InputError(f"{where}: cannot parse {value!r}: {error}") from error

"""Read what providers' price lists add to a catalog: regions, zones, architectures and network interfaces."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from k8slab.datasets.tables.cells import NO_VALUE, cell_text, split_price
from k8slab.datasets.tables.headings import PRICE, squash
from k8slab.datasets.tables.table import Table
from k8slab.domain.notices import Notice
from k8slab.domain.resources import CPU, MEMORY, PODS
from k8slab.errors import InputError
from k8slab.units import counted

REGION: Final = "region"
ZONES: Final = "zones"
BURSTABLE: Final = "burstable"
_ARCH: Final = "arch"
_INTERFACES: Final = "network_interfaces"
_ADDRESSES_EACH: Final = "ips_per_interface"
_ADDRESSES: Final = "max_ips"
COLUMNS: Final = (REGION, ZONES, BURSTABLE, _ARCH, _INTERFACES, _ADDRESSES_EACH, _ADDRESSES)

_BURST: Final = re.compile(r"\s+for\s+an?\s[\w\s.]*burst\s*")
_NOT_OFFERED: Final = re.compile(r"\s*(?:unavailable|not available|n/a)\b.*", re.IGNORECASE)
_ZERO: Final = re.compile(r"[0.,]+")
# A list may name only the first of the architectures "i386, x86_64". It has "64-bit" for both of these.
_ARCHITECTURES: Final = {"arm64": "arm|aarch64", "amd64": "amd64|x86|x64|i386", "": r"bit$"}
_MAX_NAMED: Final = 3


class Row(NamedTuple):
    """The cells of one instance type, and their location for messages."""

    where: str
    cells: dict[str, str]


def is_price_list(table: Table) -> bool:
    """Return whether a table comes from a provider or a comparison site."""
    return bool(re.search("ondemand|payasyougo", squash(table.headings[PRICE])) or {REGION, ZONES} & {*table.headings})


def keep_region(table: Table, region: str | None) -> None:
    """Keep the rows of one region. Raises InputError if a type has several regions, and `region` is none of them."""
    if REGION not in table.frame:
        return
    regions = table.frame[REGION].map(lambda cell: (cell_text(cell) or "").strip())
    listed = sorted(set(regions) - {""})
    if region in listed:
        table.frame = table.frame[regions.isin([region, ""])]
    elif (regions.groupby(table.frame[table.layout.key]).nunique() > 1).any():
        lacks = "" if region is None else f", but not {region}"
        raise InputError(
            f"{table.origin}: it has prices for {counted(len(listed), 'region')} ({_some(listed)}){lacks}. Keep only "
            "the rows of one region, or choose one with InstanceCatalogue.load(path, region=...)."
        )
    elif region is not None and listed:
        message = f"{table.origin}: the prices are those of {_some(listed)}, and not of {region}"
        table.notices.append(Notice("other-region", message))


def drop_unavailable(table: Table) -> None:
    """Drop the types that a provider does not offer. Its list may leave their cells empty, or give a price of 0."""
    has_gaps = is_price_list(table)
    needed = table.frame[[column for column in (table.layout.key, PRICE, CPU, MEMORY) if column in table.frame]]
    absent = []
    for cells in needed.to_numpy(dtype=object):
        name, price, *size = ((cell_text(cell) or "").strip() for cell in cells)
        is_gap = any(text.lower() in NO_VALUE for text in (name, price, *size)) or _ZERO.fullmatch(
            split_price(price)[0]
        )
        absent.append(any(map(_NOT_OFFERED.fullmatch, (price, *size))) or bool(has_gaps and is_gap))
    if absent and all(absent):
        raise InputError(f"{table.origin}: no instance type is available. Download the list for another region.")
    _report(table, "skipped-rows", absent, "skipped {0} without a price or size")
    table.frame = table.frame.loc[[not gone for gone in absent]].copy()


def read_bursts(table: Table) -> list[bool]:
    """Reduce "2 vCPUs for a 1h 12m burst" to the count, and return which rows had that form."""
    if CPU not in table.frame:
        return [False] * len(table.frame)
    cells = table.frame[CPU].tolist()
    bursts = [bool(_BURST.search(str(cell))) for cell in cells]
    _report(table, "burstable", bursts, "assumed that {0} with CPU credits can always use all vCPUs")
    table.frame[CPU] = [_BURST.sub("", cell) if isinstance(cell, str) else cell for cell in cells]
    return bursts


def unpaired_columns(table: Table) -> list[str]:
    """Return the headings about network interfaces that give no pod limit, because another one is missing."""
    found = [column for column in (_INTERFACES, _ADDRESSES_EACH, _ADDRESSES) if column in table.headings]
    return [] if _INTERFACES in found and len(found) > 1 else [table.headings[column] for column in found]


def with_standard_cells(row: Row) -> Row:
    """Return a row with the architecture as a label, the interfaces as a pod limit, and no region."""
    cells = {key: text for key, text in row.cells.items() if key not in COLUMNS or key in (ZONES, BURSTABLE)}
    given = {key: text for key in COLUMNS if (text := row.cells.get(key, "")).lower() not in (*NO_VALUE, "unknown")}
    cells[ZONES] = given.get(ZONES, "")
    written = given.get(_ARCH, "").lower()
    if architecture := next((name for name, words in _ARCHITECTURES.items() if re.search(words, written)), written):
        # A later pair replaces an earlier one, so the labels column prevails.
        cells["labels"] = ",".join(filter(None, [f"kubernetes.io/arch={architecture}", cells.get("labels")]))
    counts = {
        key: _count(given[key], row.where, key) for key in (_INTERFACES, _ADDRESSES_EACH, _ADDRESSES) if key in given
    }
    if interfaces := counts.get(_INTERFACES):
        each = counts.get(_ADDRESSES_EACH) or counts.get(_ADDRESSES, 0) // interfaces
        if each and not cells.get(PODS):
            # The first address of each interface is the node's. aws-node and kube-proxy need none.
            cells[PODS] = str(interfaces * (each - 1) + 2)
    return Row(row.where, cells)


def merge_zones(rows: Iterable[Row], key: str) -> list[Row]:
    """Return one row for each type of a list that has one for each zone. Raises InputError if they differ otherwise."""
    merged: dict[str, Row] = {}
    for row in rows:
        first = merged.setdefault(row.cells[key], row)
        if first is row:
            continue
        if differing := [name for name, text in row.cells.items() if name != ZONES and text != first.cells.get(name)]:
            raise InputError(
                f"{row.where}: {row.cells[key]!r} is listed again, with another {differing[0]}. Keep one row for each "
                "type, such as that for Linux on demand with shared tenancy, in the cluster's region."
            )
        first.cells[ZONES] += f" {row.cells[ZONES]}"
    return list(merged.values())


def _count(text: str, where: str, column: str) -> int:
    digits = re.sub(r"\.0$|[,. ]", "", text)
    if not digits.isdecimal():
        raise InputError(f"{where}: {column} is {text!r}; expected a whole number")
    return int(digits)


def _report(table: Table, code: str, rows: list[bool], message: str) -> None:
    if any(rows):
        names = list(dict.fromkeys(cell_text(cell) or "no name" for cell in table.frame[table.layout.key][rows]))
        text = message.format(counted(len(names), "instance type"))
        table.notices.append(Notice(code, f"{table.origin}: {text}: {_some(names)}", len(names)))


def _some(names: list[str]) -> str:
    return ", ".join(names[:_MAX_NAMED]) + (", ..." if names[_MAX_NAMED:] else "")

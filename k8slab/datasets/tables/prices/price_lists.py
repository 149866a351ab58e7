"""Read what providers' price lists add to a catalog: regions, zones, architectures and network interfaces."""

import re
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from k8slab.datasets.tables.cells import NO_VALUE, cell_text, split_price
from k8slab.datasets.tables.headings import PRICE, SPOT_PRICE, squash
from k8slab.datasets.tables.prices.optional_cells import skip_unreadable
from k8slab.datasets.tables.prices.spot_column import merged_spot_prices
from k8slab.datasets.tables.table import Table
from k8slab.domain.cluster.resources import CPU, MEMORY, PODS
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.units import counted, shortened

REGION: Final = "region"
ZONES: Final = "zones"
BURSTABLE: Final = "burstable"
_ARCH: Final = "arch"
_INTERFACES: Final = "network_interfaces"
_ADDRESSES_EACH: Final = "ips_per_interface"
_ADDRESSES: Final = "max_ips"
COLUMNS: Final = (REGION, ZONES, BURSTABLE, _ARCH, _INTERFACES, _ADDRESSES_EACH, _ADDRESSES)

# The end of a cell such as "2 vCPUs for a 1h 12m burst".
_BURST: Final = re.compile(r"\s+for\s+an?\s[\w\s.]*burst\s*")
_NOT_OFFERED: Final = re.compile(r"\s*(?:unavailable|not available|n/a)\b.*", re.IGNORECASE)
_ZERO: Final = re.compile(r"[0.,]+")
# A list may name only the first of the architectures "i386, x86_64".
_ARCHITECTURES: Final = {"arm64": r"\barm(?![a-uw-z]|v[5-7]|32)|aarch64", "amd64": r"amd64|x86|\bx64|i386"}
_OTHER_ARCHITECTURES: Final = ("ppc64", "ppc64le", "s390x", "riscv64", "loong64", "mips64", "mips64le")
# A list may have "64-bit" for both amd64 and arm64, so it says nothing.
_WORD_SIZE: Final = re.compile(r"(?:32\W+)?(?:32|64)[- ]?bit")
_ZONE: Final = re.compile(r"\w[\w.:-]*")
_ALL_ZONES: Final = ("all", "all zones", "any", "*")
_TRUTH: Final = {"true": True, "yes": True, "1": True, "false": False, "no": False, "0": False}
# Such as 12, 12.0 or 1,500.
_COUNT: Final = re.compile(r"([1-9][0-9]{0,5})(?:[.,]00?)?|([1-9][0-9]{0,2})[,. ]([0-9]{3})")
_MAX_NAMED: Final = 3


class Row(NamedTuple):
    """The cells of one instance type, and their location for messages."""

    where: str
    cells: dict[str, str]


def is_price_list(table: Table) -> bool:
    """Return whether a table comes from a provider or a comparison site."""
    return _has_on_demand_prices(table) or bool({REGION, ZONES} & {*table.headings})


def _has_on_demand_prices(table: Table) -> bool:
    return bool(re.search("ondemand|payasyougo", squash(table.headings[PRICE])))


def may_have_gaps(table: Table) -> bool:
    """Return whether an empty size or a price of 0 means that a type is not offered.

    This is so in a provider's list. A user's own catalog may have a zone or a region too, but its price of 0 is meant.
    """
    if _has_on_demand_prices(table):
        return True
    # Otherwise a table with zones or regions is a provider's list if it has both columns and its own price heading,
    # or if it is irregular: it repeats a type, or leaves a needed cell empty.
    has_provider_headings = {REGION, ZONES} <= {*table.headings} and table.headings[PRICE] != PRICE
    needed = table.frame[[column for column in (table.layout.key, PRICE, CPU, MEMORY) if column in table.frame]]
    is_irregular = table.frame[table.layout.key].duplicated().any() or needed.isna().any(axis=None)
    return is_price_list(table) and bool(has_provider_headings or is_irregular)


def keep_region(table: Table, region: str | None) -> None:
    """Keep the rows of one region. Raises InputError if a type has several regions, and `region` is none of them."""
    if REGION not in table.frame:
        return
    skip_unreadable(table, REGION, str, "the name of a region")
    regions = table.frame[REGION].map(_given_text).astype(str)
    listed = sorted(set(regions) - {""})
    repeats_types = (regions.groupby(table.frame[table.layout.key]).nunique() > 1).any()
    if region in listed:
        is_kept = regions.isin([region, ""])
        # A list with the same types for several regions is meant to be filtered, so that needs no notice.
        if not repeats_types:
            _report(table, "skipped-rows", (~is_kept).tolist(), "skipped {0} of other regions")
        table.frame = table.frame[is_kept]
    elif repeats_types:
        lacks = "" if region is None else f", but not {region}"
        raise InputError(
            f"{table.origin}: it has prices for {counted(len(listed), 'region')} ({shortened(listed, _MAX_NAMED)})"
            f"{lacks}. Keep only the rows of one region, or choose one with InstanceCatalogue.load(path, region=...)."
        )
    elif region is not None and listed:
        message = f"{table.origin}: the prices are those of {shortened(listed, _MAX_NAMED)}, and not of {region}"
        table.notices.append(Notice("other-region", message))


def drop_unavailable(table: Table, *, has_gaps: bool) -> None:
    """Drop the types that a provider does not offer. Its list may leave their cells empty, or give a price of 0."""
    needed = table.frame[[column for column in (table.layout.key, PRICE, CPU, MEMORY) if column in table.frame]]
    absent = []
    for cells in needed.to_numpy(dtype=object):
        name, price, *size = ((cell_text(cell) or "").strip() for cell in cells)
        has_empty_cell = any(text.lower() in NO_VALUE for text in (name, price, *size))
        is_gap = has_empty_cell or _ZERO.fullmatch(split_price(price)[0])
        is_not_offered = any(map(_NOT_OFFERED.fullmatch, (price, *size)))
        absent.append(is_not_offered or bool(has_gaps and is_gap))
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
    """Return the columns about network interfaces that give no pod limit, because another one is missing."""
    found: list[str] = [column for column in (_INTERFACES, _ADDRESSES_EACH, _ADDRESSES) if column in table.headings]
    return [] if _INTERFACES in found and len(found) > 1 else found


def skip_unreadable_cells(table: Table) -> None:
    """Skip the cells that `with_standard_cells` could not read."""

    def check(column: str, parse: Callable[[str], object], expected: str) -> None:
        skip_unreadable(table, column, lambda cell: parse(_given_text(cell)), expected)

    check(_ARCH, _architecture, "one architecture, such as amd64 or arm64")
    check(ZONES, _zones, "names of zones, separated by commas")
    check(BURSTABLE, _is_true, "true or false")
    for column in (_INTERFACES, _ADDRESSES_EACH, _ADDRESSES):
        check(column, _count, "a whole number, 1 or more")


def with_standard_cells(row: Row) -> Row:
    """Return a row with the architecture as a label, the interfaces as a pod limit, and no region.

    Its zones are separated by spaces, and `burstable` is "true" or empty.
    """
    cells = {key: text for key, text in row.cells.items() if key not in COLUMNS}
    given = {key: _given_text(row.cells.get(key)) for key in COLUMNS}
    cells[ZONES] = " ".join(_zones(given[ZONES]))
    cells[BURSTABLE] = "true" if _is_true(given[BURSTABLE]) else ""
    if architecture := _architecture(given[_ARCH]):
        # A later pair replaces an earlier one, so the labels column prevails.
        cells["labels"] = ",".join(filter(None, [f"kubernetes.io/arch={architecture}", cells.get("labels")]))
    if interfaces := _count(given[_INTERFACES]):
        each = _count(given[_ADDRESSES_EACH]) or _count(given[_ADDRESSES]) // interfaces
        if each and not cells.get(PODS):
            # The pod limit of the Amazon VPC CNI. Each pod needs an IP address, and the first address of each
            # interface is the node's. The 2 further pods, aws-node and kube-proxy, use the node's address.
            cells[PODS] = str(interfaces * (each - 1) + 2)
    return Row(row.where, cells)


def merge_zones(rows: Iterable[Row], key: str) -> list[Row]:
    """Return one row for each type of a list that has one for each zone.

    Raises InputError if the rows of a type differ in more than the zone and the spot price.
    """
    by_type: dict[str, list[Row]] = {}
    for row in rows:
        same = by_type.setdefault(row.cells[key], [])
        same.append(row)
        first = same[0]
        compared = [name for name in row.cells if name not in (ZONES, SPOT_PRICE)]
        differing = [name for name in compared if row.cells[name] != first.cells.get(name)]
        if differing:
            raise InputError(
                f"{row.where}: {row.cells[key]!r} is listed again, with another {differing[0]}. Keep one row for each "
                "type, such as that for Linux on demand with shared tenancy, in the cluster's region."
            )
    merged = []
    for same in by_type.values():
        zones = [row.cells[ZONES] for row in same]
        spot = merged_spot_prices(zones, [row.cells.get(SPOT_PRICE, "") for row in same])
        merged.append(Row(same[0].where, {**same[0].cells, ZONES: " ".join(zones), SPOT_PRICE: spot}))
    return merged


def _given_text(cell: object) -> str:
    """Return the text of a cell, or "" if it says that there is no value."""
    text = (cell_text(cell) or "").strip()
    return "" if text.lower() in (*NO_VALUE, "unknown") else text


def _architecture(text: str) -> str:
    """Return the value of the label kubernetes.io/arch, or "" for none. Raises ValueError if the text is unclear."""
    written = text.lower()
    named = [name for name, words in _ARCHITECTURES.items() if re.search(words, written)]
    if len(named) == 1:
        return named[0]
    if written in _OTHER_ARCHITECTURES:
        return written
    if written and not _WORD_SIZE.fullmatch(written):
        raise ValueError(text)
    return ""


def _zones(text: str) -> list[str]:
    """Return the listed zones, or none for all zones. Raises ValueError if one is not a name."""
    if text.lower() in _ALL_ZONES:
        return []
    zones: list[str] = re.findall(r"[^\s,;]+", text)
    if not all(map(_ZONE.fullmatch, zones)):
        raise ValueError(text)
    return zones


def _is_true(text: str) -> bool:
    if text and text.lower() not in _TRUTH:
        raise ValueError(text)
    return _TRUTH.get(text.lower(), False)


def _count(text: str) -> int:
    """Return a positive whole number, or 0 for an empty text. Raises ValueError for any other text."""
    if not text:
        return 0
    match = _COUNT.fullmatch(text)
    if match is None:
        raise ValueError(text)
    return int("".join(match.groups("")))


def _report(table: Table, code: str, rows: list[bool], message: str) -> None:
    """Add a notice about the instance types in the marked rows. `message` has "{0}" for their number."""
    if any(rows):
        names = list(dict.fromkeys(cell_text(cell) or "no name" for cell in table.frame[table.layout.key][rows]))
        text = message.format(counted(len(names), "instance type"))
        table.notices.append(Notice(code, f"{table.origin}: {text}: {shortened(names, _MAX_NAMED)}", len(names)))

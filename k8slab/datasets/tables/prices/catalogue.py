"""Read a table of instance types into rows of plain strings."""

import difflib
from contextlib import suppress
from decimal import Decimal

from k8slab.datasets.tables.amounts import is_implausible, read_quantities
from k8slab.datasets.tables.cells import cell_text, split_price
from k8slab.datasets.tables.headings import PRICE, SPOT_PRICE, quantity_resource, resource_named_by, squash
from k8slab.datasets.tables.prices import price_lists
from k8slab.datasets.tables.prices.price_lists import Row
from k8slab.datasets.tables.prices.spot_column import read_spot_prices
from k8slab.datasets.tables.table import Table
from k8slab.domain.cluster.plausible_amounts import MAX_PLAUSIBLE_NODE_CORES, from_manifest, with_unit
from k8slab.domain.cluster.resources import CPU, MEMORY, unit_of
from k8slab.domain.notices import Notice
from k8slab.errors import InputError, UnknownName
from k8slab.units import joined, parse_quantity


def read_catalogue_rows(table: Table, region: str | None = None) -> list[Row]:
    """Return the location and the cells of each row. Resources are quantities, and other numbers are plain."""
    _check_columns(table)
    has_gaps = price_lists.may_have_gaps(table)
    price_lists.keep_region(table, region)
    price_lists.drop_unavailable(table, has_gaps=has_gaps)
    price_lists.skip_unreadable_cells(table)
    bursts = price_lists.read_bursts(table)

    columns = _column_texts(table)
    columns[PRICE] = _hourly_prices(table, columns[PRICE])

    rows = []
    for row in range(len(table.frame)):
        where = f"{table.origin}, {table.locate(row)}"
        cells = {name: texts[row] for name, texts in columns.items()}
        for name in ("launch_failure", "boot_sigma", "limit"):
            if name in cells:
                cells[name] = _plain_number(table, cells[name], name, where)
        if bursts[row]:
            cells[price_lists.BURSTABLE] = "true"
        rows.append(price_lists.with_standard_cells(Row(where, cells)))
    return price_lists.merge_zones(rows, table.layout.key) if price_lists.is_price_list(table) else rows


def _column_texts(table: Table) -> dict[str, list[str]]:
    """Return one text per row for each column that a catalog uses, and report the other columns."""
    columns: dict[str, list[str]] = {}
    for column in table.headings:
        resource = None if ":" in column else quantity_resource(column) or resource_named_by(column)
        if resource:
            # A column such as "memory" may have a unit in its heading. A column such as "cpu_milli" has a fixed unit.
            fixed_suffix = "m" if unit_of(resource) == "milli" else ""
            suffix = table.suffixes.get(column) if column == resource else fixed_suffix
            table.frame[column] = table.frame[column].map(cell_text)
            columns[resource] = _quantity_texts(table, column, resource, suffix)
        elif column == SPOT_PRICE:
            columns[column] = read_spot_prices(table)
        elif column in table.layout.fields:
            columns[column] = table.texts(column)
    remedy = "Labels belong in the labels column, as key=value." + table.advice.for_overcommit(table.unknown)
    table.report_unused(columns.keys() - price_lists.unpaired_columns(table), remedy)
    return columns


def _quantity_texts(table: Table, column: str, resource: str, suffix: str | None) -> list[str]:
    """Return the quantities of a column. An implausible one that passes gets a unit that `InstanceType` accepts."""
    # Like a manifest, a saved catalog has Kubernetes' quantities, whatever their size.
    is_saved = suffix is None and (table.stamp is not None or table.layout.is_saved(table.written))
    quantities = read_quantities(table, column, resource, suffix, is_saved=is_saved)
    texts = []
    for row, quantity in enumerate(quantities.to_array().tolist()):
        value = float(parse_quantity(quantity or 0))
        if not is_implausible(table, resource, value):
            texts.append(str(quantity or ""))
        elif is_saved:
            where = table.cells(column).locate(row)
            texts.append(str(from_manifest(resource, quantity, where, MAX_PLAUSIBLE_NODE_CORES)))
        else:
            texts.append(str(with_unit(resource, value * 1000 if unit_of(resource) == "milli" else value)))
    return texts


def _check_columns(table: Table) -> None:
    present = {resource_named_by(column) or column for column in table.headings}
    absent = {MEMORY, *table.layout.fields} - {*present, *table.layout.optional}
    for heading in table.unknown:
        if difflib.get_close_matches(heading.lower(), absent, cutoff=0.8):  # a misspelling, not an extra column
            raise InputError(f"{table.origin}: {UnknownName('column', heading, absent)}")
    table.require(table.layout.key, PRICE)
    if missing := [resource for resource in (CPU, MEMORY) if resource not in present]:
        raise InputError(f"{table.origin}: no column of {joined(missing)}. {table.advice.for_missing(missing)}")


def _hourly_prices(table: Table, prices: list[str]) -> list[str]:
    """Convert prices to plain numbers per hour. All prices must have one currency."""
    numbers = []
    table_currency = ""  # The first currency that a cell names.
    # An "h" in the heading stands for "hour", unless it is part of the currency CHF.
    has_period = "h" in squash(table.headings[PRICE]).replace("chf", "")
    # `hours` is the length of the period that a cell states, or None if it states no period.
    for row, (number, currency, hours) in enumerate(map(split_price, prices)):
        where = f"{table.origin}, {table.locate(row)}"
        table_currency = table_currency or currency
        if currency not in ("", table_currency):
            raise InputError(
                f"{where}: the price is in {currency}, but earlier prices are in {table_currency}. Use one currency."
            )
        number = _plain_number(table, number, PRICE, where)
        has_period = has_period or hours is not None
        if hours not in (None, 1):
            with suppress(ArithmeticError):  # the caller reports a price that is not a number
                number = f"{Decimal(number) / (hours or 1):.12g}"
        numbers.append(number)
    if not has_period:
        message = f"{table.origin}: column {table.headings[PRICE]!r} names no period and was read as {PRICE}"
        table.notices.append(Notice("doubtful-unit", message))
    return numbers


def _plain_number(table: Table, text: str, column: str, where: str) -> str:
    """Return a number without the table's separators, and a percentage of failed launches as a fraction."""
    try:
        if column == "launch_failure" and text.endswith("%"):
            return str(Decimal(table.numbers.number(text[:-1])) / 100)
        number = table.numbers.number(text, whole=column == "limit")
    except ArithmeticError:
        return text
    except InputError as error:
        raise InputError(f"{where}, column {table.headings[column]}: {error}") from None
    # pandas writes 3.0 for a whole number in a column that has empty cells.
    return number.removesuffix(".0") if column == "limit" else number

"""Read a history of prices by instance type and zone, such as the output of `aws ec2 describe-spot-price-history`."""

from os import PathLike
from typing import Any, Final, NamedTuple

import numpy as np
lazy import pandas as pd

from k8slab.datasets.tables.column_mapping import UNMAPPED, ColumnMapping
from k8slab.datasets.tables.files import parse_table, read_table
from k8slab.datasets.tables.headings import PRICE, TIME_FIELD, Layout
from k8slab.datasets.tables.step_series import holding_rows
from k8slab.datasets.tables.table import Table
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.files.documents import parse_documents
from k8slab.files.text import TextSource, decode, named_stream, read_bytes, source_name, starts_as_json, text_start
from k8slab.units import counted

type _Frame = pd.DataFrame

_WHAT: Final = "the price history"
_LAYOUT: Final = Layout(
    "instance type",
    "instance_type",
    {
        "instance_type": ("instancetype", "type", "instance", "machinetype", "vmsize", "sku"),
        "time": TIME_FIELD,
        "zone": "availabilityzone|az",
        "zone_id": "availabilityzoneid|azid",
        PRICE: "price|spotprice|hourlyprice",
        "product": "productdescription|os",
        "series": "",
    },
    saved_columns=("instance_type", "time", PRICE, "zone"),
)
# The key of the list of prices in the AWS CLI's JSON and YAML. In upper case, it begins each line of the text output.
_AWS_KEY: Final = "SpotPriceHistory"
# The text output has no header. Its fields are in alphabetical order, and older versions lack the zone's ID.
_AWS_FIELDS: Final = ("AvailabilityZone", "AvailabilityZoneId", "InstanceType", "ProductDescription", "SpotPrice")
_LINUX: Final = r"(?i)linux(?:/unix)?(?: \(amazon vpc\))?"


class PriceHistory(NamedTuple):
    """The rows of a price history, and what was skipped.

    rows      : the columns instance_type, zone ("" for all zones), time_s and price_per_hour, sorted by the first three
    are_dates : whether time_s counts from 1970
    notices   : what was skipped or is doubtful
    """

    rows: _Frame
    are_dates: bool
    notices: list[Notice]


def read_price_history(source: TextSource | pd.DataFrame, mapping: ColumnMapping = UNMAPPED) -> PriceHistory:
    """Read a table, or the AWS CLI's JSON, YAML or text. Raises InputError for a missing column or an invalid cell."""
    is_frame = isinstance(source, pd.DataFrame)
    table = Table(source, _LAYOUT, _WHAT, mapping=mapping) if is_frame else _file_table(source, mapping)
    if mapping.where is not None:
        table.select(mapping.where)
    table.require("time", "instance_type", PRICE)
    _keep_linux(table)
    types, prices = table.cells("instance_type"), table.cells(PRICE)
    zone = "zone" if "zone" in table.headings else "zone_id"
    rows = pd.DataFrame({"instance_type": table.texts("instance_type"), "zone": table.texts(zone)})
    series = rows.groupby(["instance_type", "zone"]).ngroup().to_numpy()
    times = table.sample_times(series)
    amounts = prices.numbers(lambda text: float(text.removeprefix("$")), "a price")
    prices.reject(~(amounts >= 0), "a price of 0 or more")
    types.reject(np.array(table.texts("instance_type")) == "", "the name of an instance type")
    table.used.update(table.headings[column] for column in (zone, "product") if column in table.headings)
    holding = holding_rows(table, series, times.seconds[0], prices, amounts)
    table.report_unused(["zone_id"], "Prices are read by time, instance type and zone.")
    rows = rows.assign(time_s=times.seconds[0], **{PRICE: amounts}).iloc[holding].reset_index(drop=True)
    return PriceHistory(rows, times.are_dates, table.notices)


def _file_table(source: TextSource, mapping: ColumnMapping) -> Table:
    """Read a file as the AWS CLI's text output, as an ordinary table, or as JSON or YAML, whichever its start shows."""
    name = source_name(source)
    content = read_bytes(source, _WHAT)
    start = text_start(content)[:400]
    if f"{_AWS_KEY.upper()}\t" in start:
        return _aws_text_table(decode(content, name), name, mapping)
    if _AWS_KEY not in start and not starts_as_json(content):
        # An open file cannot be read twice.
        file = source if isinstance(source, str | PathLike) else named_stream(content, name)
        return read_table(file, _LAYOUT, _WHAT, mapping)
    records: list[Any] = []
    for document in parse_documents(decode(content, name), name):
        listed = document.get(_AWS_KEY, [document]) if isinstance(document, dict) else document
        if not isinstance(listed, list) or not all(isinstance(record, dict) for record in listed):
            raise InputError(f"{name}: expected the list {_AWS_KEY} of aws ec2 describe-spot-price-history")
        records += listed
    return Table(pd.DataFrame(records), _LAYOUT, name, mapping=mapping)


def _aws_text_table(text: str, name: str, mapping: ColumnMapping) -> Table:
    """Read the AWS CLI's text output, by dropping the first field of each line and adding a header."""
    lines = [line.partition("\t")[2] for line in text.splitlines() if not line.startswith("NEXTTOKEN")]
    # The timestamp is one more field, so a line with all of `_AWS_FIELDS` has as many tabs as there are such fields.
    has_zone_ids = max(line.count("\t") for line in lines) == len(_AWS_FIELDS)
    fields = [field for field in _AWS_FIELDS if has_zone_ids or field != "AvailabilityZoneId"]
    table = parse_table("\n".join(["\t".join([*fields, "Timestamp"]), *lines]), _LAYOUT, name, mapping)
    table.renumber(-1)  # The header is not in the file.
    return table


def _keep_linux(table: Table) -> None:
    """Keep the prices for Linux if the table has prices for several products."""
    products = pd.Series(table.texts("product"))
    if products.nunique() < 2:
        return
    is_linux = products.str.fullmatch(_LINUX).to_numpy()
    others = ", ".join(products[~is_linux].unique())
    if not is_linux.any():
        raise InputError(f"{table.origin} has prices for {others}; expected one product, or Linux/UNIX among them")
    if skipped := int((~is_linux).sum()):
        message = f"{table.origin}: skipped {counted(skipped, 'price')} for {others}; those for Linux are used"
        table.notices.append(Notice("skipped-rows", message, skipped))
    table.frame = table.frame[is_linux]

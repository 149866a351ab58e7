"""Recognize and parse a JSON list of flat records, which is a table with one row for each record."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Final

from k8slab.errors import InputError
from k8slab.files.documents import parse_json
from k8slab.files.text import decode
from k8slab.limits import PODS

if TYPE_CHECKING:
    import pandas as pd

SNIFFED_BYTES: Final = 2**16
_LIST_START: Final = re.compile(r"\s*\[\s*(?=\{)")


def holds_records(content: bytes) -> bool:
    """Return whether a file starts with a list whose first item is an object without lists and objects in it."""
    try:
        start = decode(content[:SNIFFED_BYTES], "", errors="replace")
        opening = _LIST_START.match(start)
        first = json.JSONDecoder().raw_decode(start, opening.end())[0] if opening else {}
    except (ValueError, RecursionError):
        return False
    is_flat = not any(isinstance(value, list | dict) for value in first.values())
    return bool(first) and is_flat and "apiVersion" not in first


def records_frame(content: bytes, name: str) -> pd.DataFrame:
    """Return the records as rows. A missing key, null and "" are empty cells."""
    import pandas as pd

    records = parse_json(decode(content, name), name)
    PODS.check(len(records), name)
    for row, record in enumerate(records):
        if not isinstance(record, dict) or any(isinstance(value, list | dict) for value in record.values()):
            raise InputError(f"{name}, row {row}: expected an object with single values, as in row 0")
    return pd.DataFrame([{key: None if value == "" else value for key, value in record.items()} for record in records])

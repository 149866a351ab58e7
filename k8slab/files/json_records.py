"""Recognize and parse flat records in a JSON list or in JSON Lines, which are a table with one row for each record."""

import json
import re
from typing import Final

lazy import pandas as pd

from k8slab.errors import InputError
from k8slab.files.documents import parse_documents, parse_json
from k8slab.files.text import decode, text_start
from k8slab.limits import PODS

_START: Final = re.compile(r"\s*(\[\s*)?(?=\{)")
# Kubernetes objects and the errors of Prometheus can be flat too.
_OTHER_KEYS: Final = frozenset({"apiVersion", "errorType"})


def holds_records(content: bytes) -> bool:
    """Return whether a file has a list or a sequence of objects, the first without lists and objects in it."""
    start = text_start(content)
    opening = _START.match(start)
    if opening is None:
        return False
    try:
        first, end = json.JSONDecoder().raw_decode(start, opening.end())
    except ValueError, RecursionError:
        return False
    is_flat = not any(isinstance(value, list | dict) for value in first.values())
    has_rows = bool(opening[1]) or start[end:].lstrip().startswith("{")
    return bool(first) and is_flat and has_rows and _OTHER_KEYS.isdisjoint(first)


def records_frame(content: bytes, name: str) -> pd.DataFrame:
    """Return the records as rows. A missing key, null and "" are empty cells."""
    text = decode(content, name)
    records = parse_json(text, name) if text.lstrip().startswith("[") else parse_documents(text, name)
    PODS.check(len(records), name)
    for row, record in enumerate(records):
        if not isinstance(record, dict) or any(isinstance(value, list | dict) for value in record.values()):
            raise InputError(f"{name}, row {row}: expected an object with single values, as in row 0")
    return pd.DataFrame([{key: None if value == "" else value for key, value in record.items()} for record in records])

"""Read the argument `calls`, which can also be a reply of Jaeger or Prometheus, as a saved file or as parsed JSON."""

from collections.abc import Mapping
from os import PathLike
from typing import Any, Final

from k8slab.datasets.tables.calls import CALLS_ORIGIN, read_calls
from k8slab.datasets.tables.measures import CheckedTable
from k8slab.errors import InputError
from k8slab.files.documents import parse_json
from k8slab.files.json_records import holds_records
from k8slab.files.text import decode, named_stream, read_bytes, source_name, starts_as_json
from k8slab.infrastructure.prometheus.responses import instant_rows

_EXPECTED: Final = "expected a table of calls, or the reply of Jaeger's /api/dependencies or Prometheus' /api/v1/query"


def read_calls_or_reply(source: Any) -> CheckedTable:
    """Return the result of `read_calls`, for a table or for the rows of a reply."""
    if isinstance(source, str | PathLike) or hasattr(source, "read"):
        name = source_name(source)
        content = read_bytes(source, CALLS_ORIGIN)
        if holds_records(content) or not starts_as_json(content):
            return read_calls(named_stream(content, name))
        return read_calls(_rows_of_reply(parse_json(decode(content, name), name), name), name)
    if isinstance(source, Mapping) and "data" in source:
        return read_calls(_rows_of_reply(source, CALLS_ORIGIN))
    return read_calls(source)


def _rows_of_reply(reply: Any, origin: str) -> list[dict[str, Any]]:
    # promtool prints the list of series alone.
    if isinstance(reply, list) or "status" in reply:
        return instant_rows(reply, origin)
    if reply.get("errors"):
        raise InputError(f"{origin}: Jaeger reports an error: {reply['errors']!s:.200}")
    links = reply.get("data")
    if "data" in reply and not links:
        raise InputError(f"{origin}: Jaeger found no calls. Ask for a longer period with lookback, in milliseconds")
    if not isinstance(links, list) or not all(isinstance(link, dict) and "child" in link for link in links):
        raise InputError(f"{origin}: this JSON has no calls between services; {_EXPECTED}")
    return links

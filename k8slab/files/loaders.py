"""Name the right loader for a file that was passed to another one."""

import os
import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from enum import Enum
from typing import Final

from k8slab.errors import InputError
from k8slab.files.chunks import peek
from k8slab.files.json_records import holds_records
from k8slab.files.text import SNIFFED_BYTES, read_chunks, text_start

_TABLE_SUFFIXES: Final = (".csv", ".tsv", ".tab", ".psv", ".parquet", ".xlsx", ".xlsm")
_MANIFEST_SUFFIXES: Final = (".json", ".jsonl", ".yaml", ".yml")
_API_VERSION: Final = re.compile(r"""\bapiVersion["']?\s*:""")


class Content(Enum):
    """What a path holds. Each value is the advice for it."""

    TABLE = "a table, use k8slab.Cluster.load({0}) for nodes or k8slab.Workload.load({0}) for pods"
    MANIFESTS = (
        "Kubernetes objects, use k8slab.Cluster.from_kubernetes({0}) for nodes or "
        "k8slab.Workload.from_kubernetes({0}) for pods"
    )
    TRACE = "a trace of jobs, use k8slab.datasets.load_trace({0})"
    RESULT = "a saved result, use k8slab.load({0})"


def is_manifest_file(source: object) -> bool:
    """Return whether an input is the path of a JSON or YAML file that is no table, or of a folder of such files."""
    if not isinstance(source, str | os.PathLike):
        return False
    if os.path.isdir(source):
        return _content(source) is not Content.RESULT
    return _name(source).endswith(_MANIFEST_SUFFIXES) and not is_records_file(source)


def is_records_file(source: object) -> bool:
    """Return whether an input is the path of a file with flat JSON records."""
    return isinstance(source, str | os.PathLike) and os.path.isfile(source) and holds_records(_first_chunk(source))


def loader_advice(source: object, *expected: Content) -> str:
    """Return a further sentence for an error if the input is a path with other content than `expected`, else ""."""
    if not isinstance(source, str | os.PathLike):
        return ""
    content = _content(source)
    if content is None or content in expected:
        return ""
    return f". To read {content.value.format(repr(os.fspath(source)))}"


@contextmanager
def advising_loader(source: object, *expected: Content) -> Iterator[None]:
    """Add `loader_advice` to an InputError of the block."""
    try:
        yield
    except InputError as error:
        if advice := loader_advice(source, *expected):
            error.args = (str(error).removesuffix(".") + advice,)
        raise


def _name(path: str | os.PathLike[str]) -> str:
    return os.fspath(path).lower().removesuffix(".gz")


def _content(path: str | os.PathLike[str]) -> Content | None:
    if os.path.isfile(os.path.join(path, "result.json")):
        return Content.RESULT
    if not os.path.isfile(path):
        return None
    if _name(path).endswith(_TABLE_SUFFIXES):
        return Content.TABLE
    if _name(path).endswith(".swf"):
        return Content.TRACE
    # Traces and topologies are JSON too, and dumps are saved under any name, so the text decides.
    return Content.MANIFESTS if _API_VERSION.search(text_start(_first_chunk(path))) else None


def _first_chunk(path: str | os.PathLike[str]) -> bytes:
    try:
        with closing(read_chunks(path, "input")) as chunks:
            return peek(chunks, SNIFFED_BYTES)[0]
    except InputError:
        return b""

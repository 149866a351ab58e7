"""Find the KubeSchedulerConfiguration in a file: on its own, among other manifests, or inside a ConfigMap."""

from collections.abc import Iterator, Mapping
from os import PathLike
from typing import Any, Final

from k8slab.domain.cluster.api_parsing import expect_mapping, reject_field
from k8slab.errors import InputError
from k8slab.files.documents import parse_documents
from k8slab.files.text import read_text, source_name

type Source = str | PathLike[str] | Mapping[str, Any]

KIND: Final = "KubeSchedulerConfiguration"


def read_configuration(source: Source) -> Mapping[str, Any]:
    """Return the configuration in a path, text or parsed object. Raises InputError unless there is exactly one."""
    origin, documents = _documents(source)
    found = [
        entry
        for number, document in enumerate(documents, start=1)
        for entry in _configurations(document, origin, f"document {number}")
    ]
    if len(found) > 1:
        locations = "; ".join(location for location, _ in found[:5])
        raise InputError(
            f"{origin}: found {len(found)} objects of kind {KIND} ({locations}). Put each in its own file."
        )
    if found:
        return expect_mapping(found[0][1], origin)
    if len(documents) == 1 and not _kind(documents[0]):
        return expect_mapping(documents[0], origin)
    kinds = ", ".join(sorted({_kind(document) or "a document without a kind" for document in documents}))
    raise InputError(f"{origin}: found {kinds or 'no document'}; expected {KIND}, or a ConfigMap that contains one")


def _documents(source: Source) -> tuple[str, list[Any]]:
    origin = "the configuration"
    if isinstance(source, Mapping):
        return origin, [source]
    if not isinstance(source, str | PathLike):
        reject_field(origin, source, "a path, a string or an object")
    if isinstance(source, str) and ("\n" in source or source.lstrip().startswith("{")):
        return origin, parse_documents(source, origin)
    origin = source_name(source)
    return origin, parse_documents(read_text(source, "a configuration"), origin)


def _configurations(document: Any, origin: str, location: str, default_kind: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the location and content of each configuration in a document."""
    if isinstance(document, list):
        for number, item in enumerate(document):
            yield from _configurations(item, origin, f"{location}, item {number}", default_kind)
    if not isinstance(document, Mapping):
        return
    kind = _kind(document) or default_kind
    if kind == KIND:
        yield location, document
    elif kind.endswith("List"):
        yield from _configurations(document.get("items"), origin, location, kind.removesuffix("List"))
    elif kind == "ConfigMap" and isinstance(document.get("data"), Mapping):
        for key, text in document["data"].items():
            # Other entries, such as scripts, need not be YAML.
            if isinstance(text, str) and KIND in text and "kind" in text:
                entry = f"{location}, ConfigMap key {key!r}"
                embedded = parse_documents(text, f"{origin}, {entry}")
                yield from ((entry, one) for one in embedded if _kind(one) == KIND)


def _kind(document: Any) -> str:
    kind = document.get("kind") if isinstance(document, Mapping) else None
    return kind if isinstance(kind, str) else ""

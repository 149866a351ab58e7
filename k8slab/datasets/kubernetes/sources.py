"""Find the Kubernetes objects in files, folders, tar archives, streams and parsed documents.

`read_source` is the entry point. It parses each file into documents, and unpacks the lists among them into `Item`s.
A folder or archive may be a support bundle or an OpenShift Insights archive. These also hold files that are no
manifests, and objects that lack their kind. The kind is then taken from the path of the file.
"""

import os
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path, PurePath
from typing import IO, Any, Final, NamedTuple, Never

from k8slab.datasets.kubernetes.fields import is_object
from k8slab.datasets.kubernetes.pruning import ObjectShrinker
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.cluster.api_parsing import reject_field
from k8slab.errors import InputError
from k8slab.files.archives import is_tar, tar_files
from k8slab.files.chunks import join, peek
from k8slab.files.documents import parse_documents
from k8slab.files.json_stream import stream_documents
from k8slab.files.kubectl_text import outer_kinds, reject_kubectl_text
from k8slab.files.text import STDIN, decode, decode_chunks, named_stream, read_chunks, source_name, starts_as_json

type Source = str | os.PathLike[str] | Mapping[str, Any] | Sequence[Any] | IO[str] | IO[bytes]

UNNAMED: Final = "a dump"
# JSON of at least this size is parsed object by object, without the fields that scheduling does not need.
STREAM_BYTES: Final = 8 * 2**20
# The annotations of the list that `k8slab snapshot` writes.
SNAPSHOT_FORMAT: Final = "k8slab.io/snapshot-format"
SNAPSHOT_VERSION: Final = "1"
SNAPSHOT_TIME: Final = "k8slab.io/time"
SERVER_VERSION: Final = "k8slab.io/server-version"
_SNAPSHOT_MARKS: Final = (SNAPSHOT_FORMAT, SNAPSHOT_TIME, SERVER_VERSION)
FORBIDDEN_KINDS: Final = "k8slab.io/forbidden-kinds"
_SUFFIXES: Final = (".json", ".jsonl", ".yaml", ".yml")
_KUSTOMIZATIONS: Final = ("kustomization.yaml", "kustomization.yml", "Kustomization")
_LOG_START: Final = "==== START logs for "
_LOG_END: Final = "==== END logs for "
_GO_TEMPLATE: Final = re.compile(r"\{\{-?\s*(?:\.Values|\.Release|\.Chart|include )")
_RENDER: Final = "Render it first: helm template CHART > rendered.yaml"
_NODES_OR_PODS: Final = re.compile(r"(?<![a-z])(?:nodes|pods)(?![a-z])")
# Further names that support bundles give to files and folders, and the kind of the objects in each.
_FILE_KINDS: Final = {"pvs": "PersistentVolume", "pvcs": "PersistentVolumeClaim", "cronjobs": "CronJob"}
# The paths in an OpenShift Insights archive, and the kind of the objects at each path.
_INSIGHTS_KINDS: Final = {
    r"(?:^|/)config/node/[^/]+$": "Node",
    r"(?:^|/)config/pod/[^/]+/[^/]+$": "Pod",
    r"(?:^|/)conditional/namespaces/[^/]+/pods/([^/]+)/\1\.json$": "Pod",
    r"(?:^|/)config/pdbs/(?:[^/]+/)?[^/]+$": "PodDisruptionBudget",
}


class Item(NamedTuple):
    """A parsed object. The items of a typed list take kind and API version from the list."""

    kind: str
    api_version: str
    content: Mapping[str, Any]


class _File(NamedTuple):
    """A file of a folder or an archive.

    origin : the name of the file in messages
    path   : the path of the file on disk or in the archive
    source : the file on disk, or the content of a file in an archive
    """

    origin: str
    path: PurePath
    source: Path | bytes

    def open(self) -> Path | IO[bytes]:
        """Return what `read_chunks` reads."""
        return self.source if isinstance(self.source, Path) else named_stream(self.source, self.path.name)

    @property
    def is_empty(self) -> bool:
        return not (self.source.stat().st_size if isinstance(self.source, Path) else self.source)


def split_sources(source: Source) -> list[Source]:
    """Return the separate inputs of an argument. A list of parsed objects is one input."""
    if not isinstance(source, list | tuple):
        return [source]
    if any(isinstance(part, str | os.PathLike) or hasattr(part, "read") for part in source):
        return list(source)
    return [list(source)]


def name_of(source: Source) -> str:
    """Return the short name of an input for messages."""
    if isinstance(source, str | os.PathLike):
        return source_name(source) or str(source)
    return Path(str(getattr(source, "name", UNNAMED))).name


def has_manifest_suffix(path: str | os.PathLike[str]) -> bool:
    """Return whether a file is named as JSON or YAML, compressed or not."""
    return str(path).lower().removesuffix(".gz").endswith(_SUFFIXES)


def is_large_json(start: bytes) -> bool:
    """Return whether an input is streamed, given its first `STREAM_BYTES` bytes."""
    return len(start) >= STREAM_BYTES and starts_as_json(start)


def read_source(source: Any, report: Report, kinds: Collection[str]) -> Iterator[tuple[str, Iterable[Item]]]:
    """Yield the name and the objects of each file of one input.

    In a folder or archive, a damaged file is skipped with a notice unless it may hold one of `kinds`, which the caller
    reads.
    """
    is_path = isinstance(source, str | os.PathLike)
    if is_path and str(source) != STDIN and os.path.isdir(source):
        yield from _read_files(_folder_files(Path(source), report), report, kinds)
        return
    origin = name_of(source)
    documents = [source]
    if is_path or hasattr(source, "read"):
        with closing(read_chunks(source, "a dump")) as file:
            start, chunks = peek(file, STREAM_BYTES)
            if is_tar(start):
                yield from _read_files(_archive_files(chunks, origin), report, kinds)
                return
            documents = _parse_chunks(chunks, origin, source_name(source))
    documents = _flatten(documents)
    if documents and not any(map(_is_manifest, documents)):
        raise InputError(
            f"{origin}: no Kubernetes object with a kind; expected manifests, or `kubectl get nodes,pods -A -o json`"
        )
    yield origin, _items(documents, origin, report)


def _folder_files(folder: Path, report: Report) -> Iterator[_File]:
    """Yield the files below a folder in sorted order, without hidden files and without following links to folders."""
    for parent, folders, names in os.walk(folder, onerror=_unreadable):
        if "Chart.yaml" in names and "templates" in folders:
            raise InputError(f"{parent} is a Helm chart. {_RENDER}")
        if "manifest.json" in names and "report.html" in names:
            names.remove("manifest.json")  # The result of an earlier run, which this run may replace.
            report.add("other-document", f"{Path(parent).name}/manifest.json")
        folders[:] = sorted(name for name in folders if not name.startswith("."))
        links = [name for name in folders if Path(parent, name).is_symlink()]
        report.add("other-file", "links to folders", len(links))
        for name in sorted(name for name in names if not name.startswith(".")):
            path = Path(parent, name)
            yield _File((folder.name / path.relative_to(folder)).as_posix(), path, path)


def _archive_files(chunks: Iterator[bytes], origin: str) -> Iterator[_File]:
    """Yield the files of a tar archive in the order of `_folder_files`."""

    def is_wanted(path: PurePath) -> bool:
        return has_manifest_suffix(path) or bool(_insights_kind(path)) or path.name in _KUSTOMIZATIONS

    files = tar_files(chunks, origin, is_wanted)
    folders = {folder for path in files for folder in path.parents}
    if any(path.name == "Chart.yaml" and path.parent / "templates" in folders for path in files):
        raise InputError(f"{origin} holds a Helm chart. {_RENDER}")
    for path in sorted(files, key=lambda path: (path.parent.parts, path.name)):
        if any(part.startswith(".") and part != ".." for part in path.parts):
            continue
        content = files[path]
        if content is None and has_manifest_suffix(path):
            raise InputError(f"{origin}: {path} is a link or a sparse file. Extract the archive, and give the folder.")
        yield _File(f"{origin}/{path}", path, content or b"")


def _read_files(files: Iterable[_File], report: Report, kinds: Collection[str]) -> Iterator[tuple[str, Iterable[Item]]]:
    """Yield the name and the objects of each file that holds objects, and report the other files."""
    files = list(files)
    is_insights = any(_insights_kind(file.path) == "Node" and _holds_objects(file) for file in files)
    for file in files:
        if file.path.name in _KUSTOMIZATIONS:
            _check_kustomization(file)
            report.add("kustomization", file.origin)
        elif _holds_objects(file):
            items = _read_file(file, report, kinds, is_insights=is_insights)
            if _insights_kind(file.path) == "Node":
                report.add("insights-archive", count=len(items))
            yield file.origin, items
        else:
            report.add("other-file", file.path.name)


def _holds_objects(file: _File) -> bool:
    if has_manifest_suffix(file.path):
        return True
    if not _insights_kind(file.path):
        return False
    # Early Insights archives name each file after its object, without a suffix.
    with closing(read_chunks(file.open())) as chunks:
        return next(chunks, b"").startswith(b"{")


def _insights_kind(path: PurePath) -> str:
    """Return the kind that the place of a file in an OpenShift Insights archive implies, or ""."""
    if path.suffix in (".yaml", ".yml"):
        return ""
    return next((kind for pattern, kind in _INSIGHTS_KINDS.items() if re.search(pattern, path.as_posix())), "")


def _read_file(file: _File, report: Report, kinds: Collection[str], *, is_insights: bool) -> list[Item]:
    """Return the objects in one file of a folder or archive, which may be a support bundle with files of any sort.

    In an Insights archive, an object whose kind is neither stated nor implied by the path is reported and skipped.
    """
    kind = _kind_named_by(file.path, kinds)
    origin = file.origin
    # A damaged file of nodes or pods is an error. Another damaged file is skipped, unless it may hold needed objects.
    must_be_whole = kind in ("Node", "Pod")
    try:
        documents = _flatten(_parse(file))
        if must_be_whole and (file.is_empty or _is_api_error(documents)):
            raise InputError(f"{origin} is empty or holds an API error; expected {kind}s. Collect the file again.")
        if kind:
            # Insights archives and older support bundles hold objects without their kind.
            documents = [{**document, "kind": kind} if _lacks_kind(document) else document for document in documents]
        if is_insights and kind == "PodDisruptionBudget":
            documents = list(map(_as_current_budget, documents))
        if is_insights and not kind:
            report.add("other-document", origin, sum(not _kind_of(document) for document in documents))
            documents = list(filter(_kind_of, documents))
        return list(_items(documents, origin, report))
    except InputError as error:
        if must_be_whole or isinstance(error.__cause__, PermissionError) or _may_hold(file, kinds):
            raise
        report.add("damaged-file", origin)
        return []


def _is_api_error(documents: list[Any]) -> bool:
    """Return whether a file holds only a Status object, with which an API server answers a failed request."""
    return len(documents) == 1 and _kind_of(documents[0]) == "Status"


def _as_current_budget(document: Any) -> Any:
    """Convert a budget of policy/v1beta1 to policy/v1, in which only an empty selector has another meaning."""
    spec = document.get("spec") if is_object(document) and document.get("apiVersion") == "policy/v1beta1" else None
    if isinstance(spec, Mapping) and spec.get("selector"):
        return {**document, "apiVersion": "policy/v1"}
    return document


def _kind_of(document: Any) -> Any:
    return document.get("kind") if is_object(document) else None


def _lacks_kind(document: Any) -> bool:
    """Return whether a document is an object from the API server without a kind."""
    metadata = document.get("metadata") if is_object(document) and "kind" not in document else None
    return isinstance(metadata, Mapping) and "uid" in metadata


def _kind_named_by(path: PurePath, kinds: Collection[str]) -> str:
    """Return the kind that a file or its folder is named after, as in nodes.json and pods/default.json, or ""."""
    plurals = {kind.lower() + ("es" if kind.endswith("s") else "s"): kind for kind in kinds} | _FILE_KINDS
    names = (name.replace("-", "") for name in (path.name.partition(".")[0], path.parent.name))
    return _insights_kind(path) or next((plurals[name] for name in names if name in plurals), "")


def _may_hold(file: _File, kinds: Collection[str]) -> bool:
    """Return whether a damaged file may hold objects of the kinds, or pod templates, as far as its text shows."""
    path = file.path
    chunks: list[bytes] = []
    with suppress(InputError):
        chunks.extend(read_chunks(file.open()))  # keeps the chunks before a failure
    # Without NUL bytes and byte order marks, ASCII words can be found even in a file whose encoding is refused.
    text = b"".join(chunks).translate(None, b"\0\xef\xbb\xbf\xfe\xff").decode("latin-1")
    stated_kinds = outer_kinds(text)
    has_pods = "containers" in text
    # In these three kinds, the word "containers" does not indicate a pod template.
    kinds_with_templates = stated_kinds - {"CustomResourceDefinition", "ConfigMap", "Event"}
    if has_pods and kinds_with_templates:
        return True
    if stated_kinds:
        return not stated_kinds.isdisjoint(kinds)
    # The text shows no kind, so the file's name or typical fields decide. An unreadable file may hold anything.
    is_named = _kind_named_by(path, kinds) or _NODES_OR_PODS.search(f"{path.parent.name}/{path.name}")
    return bool(is_named or has_pods or "allocatable" in text or not chunks)


def _unreadable(error: OSError) -> Never:
    raise InputError(f"cannot read the folder {error.filename!r}: {error.strerror}") from error


def _check_kustomization(file: _File) -> None:
    """Reject a folder with patches, which would be mistaken for complete objects."""
    for document in _parse(file):
        if is_object(document) and (document.get("patches") or document.get("patchesStrategicMerge")):
            command = f"kubectl kustomize {file.path.parent} > rendered.yaml"
            raise InputError(f"{file.origin} has patches. Render it first: {command}")


def _parse(file: _File) -> list[Any]:
    with closing(read_chunks(file.open(), "a dump")) as chunks:
        return _parse_chunks(chunks, file.origin, file.path.name)


def _parse_chunks(chunks: Iterator[bytes], origin: str, file_name: str) -> list[Any]:
    start, chunks = peek(chunks, STREAM_BYTES)
    if is_large_json(start):
        shrink = ObjectShrinker(whole_templates=True)
        return stream_documents(decode_chunks(chunks, origin), origin, shrink, (_LOG_START, _LOG_END))
    text = _without_logs(decode(join(chunks), file_name))
    reject_kubectl_text(text, origin)
    try:
        return parse_documents(text, origin)
    except InputError as error:
        if _GO_TEMPLATE.search(text):
            raise InputError(f"{error}. This looks like a Helm template. {_RENDER}") from None
        raise


def _without_logs(text: str) -> str:
    """Blank out the container logs that `kubectl cluster-info dump` prints between its lists."""
    first, *sections = text.split("\n" + _LOG_START)
    kept = [first]
    for section in sections:
        match = re.search(f"{_LOG_END}.*", section)
        end = match.end() if match else len(section)
        # The line breaks of the log are kept, so that later lines keep their numbers.
        kept.append("\n" * section.count("\n", 0, end) + section[end:])
    return "\n---".join(kept)


def _flatten(documents: list[Any]) -> list[Any]:
    return [document for entry in documents for document in (_flatten(entry) if isinstance(entry, list) else [entry])]


def _is_manifest(document: Any) -> bool:
    return is_object(document) and ("kind" in document or ("metadata" in document and "spec" in document))


def _items(documents: list[Any], origin: str, report: Report) -> Iterator[Item]:
    for number, document in enumerate(documents, 1):
        if _is_manifest(document):
            yield from _snapshot_header(document, origin, report)
            yield from _unpack(document, origin, f"document {number}")
        elif document:
            report.add("other-document", origin)


def _snapshot_header(document: Mapping[str, Any], origin: str, report: Report) -> Iterator[Item]:
    """Check the format of a list that `k8slab snapshot` wrote, and report the kinds that the command could not read.

    Yields the metadata of such a list as an item of the kind SNAPSHOT_FORMAT.
    """
    metadata = document.get("metadata") if document.get("kind") == "List" else None
    annotations = metadata.get("annotations") if isinstance(metadata, Mapping) else None
    if not isinstance(annotations, Mapping) or annotations.keys().isdisjoint(_SNAPSHOT_MARKS):
        return
    if str(annotations.get(SNAPSHOT_FORMAT, SNAPSHOT_VERSION)) != SNAPSHOT_VERSION:
        raise InputError(f"{origin}: the snapshot has a newer format than {SNAPSHOT_VERSION}. Upgrade k8slab.")
    for kind in filter(None, str(annotations.get(FORBIDDEN_KINDS) or "").split(",")):
        report.add("forbidden-kind", kind)
    yield Item(SNAPSHOT_FORMAT, "", {"metadata": {"name": origin, "annotations": annotations}})


def _unpack(content: Any, origin: str, where: str, kind: str = "", version: str = "") -> Iterator[Item]:
    """Yield an object, or the items of a list. `kind` and `version` apply if the object has no kind."""
    if not is_object(content):
        raise InputError(f"{origin}: {where} is {type(content).__name__}; expected an object")
    if content.get("kind"):
        kind = content["kind"]
        version = content.get("apiVersion") or ""
    if not kind or not isinstance(kind, str):
        reject_field(f"{origin}: {where}: kind", content.get("kind"), "a kind such as Deployment")
    if not isinstance(version, str):
        reject_field(f"{origin}: {where}: apiVersion", version, "a version such as apps/v1")
    # Some kinds end in "List" but are single objects without `items`: custom kinds such as AllowList, whose API group
    # has a dot, and discovery data such as APIResourceList.
    is_list = kind.endswith("List")
    if is_list and ("." in version or kind.startswith("API")):
        is_list = "items" in content
    if not is_list:
        yield Item(kind, version, content)
        return
    items = content.get("items")
    paging = content.get("metadata")
    if "items" not in content or not isinstance(items, list | None):
        raise InputError(f"{origin}: {kind}.items is {type(items).__name__}; expected a list")
    if is_object(paging) and paging.get("continue"):
        count = paging.get("remainingItemCount")
        more = count if isinstance(count, int) else "an unknown number of"
        raise InputError(f"{origin}: {kind} is one page, {more} objects are on the next; expected the whole list")
    for number, item in enumerate(items or ()):
        yield from _unpack(item, origin, f"{kind}.items[{number}]", kind.removesuffix("List"), version)

"""Read the hosts of a topology file of the OpenDC simulator as a table of nodes."""

import os
import re
from contextlib import closing
from typing import Any, Final

from k8slab import limits
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.files.documents import parse_json
from k8slab.files.text import read_chunks, read_text, source_name, text_start
from k8slab.validation import is_number

_SNIFFED_BYTES: Final = 4096
# A size such as "128 GiB". The groups are the number, the prefix, and the "i" of a binary prefix.
_SIZE: Final = re.compile(r"\s*([0-9]+(?:\.[0-9]*)?(?:[eE][0-9]{1,2})?)\s*(?:([KMGTkmgt])(i?)\s*)?(?:B|[Bb]ytes?)\s*")
_HEADINGS: Final = ("node", "cpu (cores)", "memory (bytes)", "gpu", "label:gpu-model", "label:opendc-cluster")
_MIB: Final = 2**20  # OpenDC's unit of a size that has none
# Many of OpenDC's examples give bytes without a unit. Read as MiB, a number this large would be 8 PiB or more.
_MIN_BARE_BYTES: Final = 2**33


def looks_like_topology(start: str) -> bool:
    """Return whether the start of a JSON file is that of a topology."""
    return bool(re.search(r'"clusters"\s*:', start)) and '"hosts"' in start and '"kind"' not in start


def is_topology(source: object) -> bool:
    """Return whether an input is the path of a topology file."""
    if not isinstance(source, str | os.PathLike) or not os.path.isfile(source):
        return False
    if not str(source).lower().removesuffix(".gz").endswith(".json"):
        return False
    with closing(read_chunks(source, "a cluster")) as chunks:
        return looks_like_topology(text_start(next(chunks, b""))[:_SNIFFED_BYTES])


def read_topology(source: Any) -> tuple[dict[str, list[Any]], list[Notice]]:
    """Return the columns of the hosts, and notices. Raises InputError for an invalid file."""
    file = source_name(source)
    notices = [Notice("not-modeled", f"{file}: the clock speeds and the power models of the hosts are not modeled")]
    rows: list[dict[str, Any]] = []
    for index, cluster in enumerate(_objects(parse_json(read_text(source, "a cluster"), file), "clusters", file)):
        where = f"{file}: clusters[{index}]"
        for number, host in enumerate(_objects(cluster, "hosts", where)):
            host_where = f"{where}.hosts[{number}]"
            count = _count(cluster, "count", where) * _count(host, "count", host_where)
            limits.NODES.check(len(rows) + count, file)
            row = _resources(host, host_where, notices) | {"label:opendc-cluster": str(cluster.get("name", "Cluster"))}
            rows += [{"node": f"{host.get('name', 'Host')}-{len(rows) + copy}"} | row for copy in range(count)]
    if not rows:
        raise InputError(f"{file}: the topology has no hosts")
    headings = [heading for heading in _HEADINGS if any(row.get(heading) for row in rows)]
    columns = {heading: [row.get(heading) for row in rows] for heading in headings}
    return columns, notices


def _objects(parent: object, key: str, where: str) -> list[dict[str, Any]]:
    items = parent.get(key) if isinstance(parent, dict) else None
    if not isinstance(items, list) or not all(isinstance(item, dict) for item in items):
        raise InputError(f'{where} has no valid "{key}"; expected a list of objects, as in an OpenDC topology')
    if any("importFrom" in item for item in items):
        raise InputError(f'{where}: "importFrom" in "{key}" is not read. Replace it with the content of that file.')
    return items


def _count(parent: dict[str, Any], key: str, where: str, default: int | None = 1) -> int:
    value = parent.get(key, default)
    if not isinstance(value, int) or isinstance(value, bool) or value < 0:
        raise InputError(f'{where}: "{key}" is {value!r}; expected a whole number that is not negative')
    return value


def _resources(host: dict[str, Any], where: str, notices: list[Notice]) -> dict[str, Any]:
    cpu = host.get("cpu")
    memory = host.get("memory")
    gpu = host.get("gpu") or {"count": 0}
    if not (isinstance(cpu, dict) and isinstance(memory, dict) and isinstance(gpu, dict)):
        raise InputError(f'{where}: expected the objects "cpu" and "memory", and optionally "gpu"')
    row = {
        "cpu (cores)": _count(cpu, "count", f"{where}.cpu") * _count(cpu, "coreCount", f"{where}.cpu", None),
        "memory (bytes)": _size_bytes(memory.get("memorySize", memory.get("size")), f"{where}.memory", notices),
        "gpu": _count(gpu, "count", f"{where}.gpu"),
    }
    return row | ({"label:gpu-model": str(gpu["modelName"])} if "modelName" in gpu else {})


def _size_bytes(size: Any, where: str, notices: list[Notice]) -> int:
    if is_number(size) and 0 <= size < _MIN_BARE_BYTES:
        return round(float(size) * _MIB)
    if is_number(size) and _MIN_BARE_BYTES <= size < 2**63:
        notices.append(Notice("assumed-unit", f"{where}: read {size} as bytes, because it is too large to be MiB"))
        return round(float(size))
    match = _SIZE.fullmatch(size) if isinstance(size, str) else None
    if match is None:
        raise InputError(f'{where}: the size is {size!r}; expected a number of MiB, or a text such as "128 GiB"')
    # The position of the prefix is its power. An "i" after the prefix makes it binary.
    power = " kmgt".index((match[2] or " ").lower())
    return round(float(match[1]) * int((1024 if match[3] else 1000) ** power))

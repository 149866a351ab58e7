"""The cluster and the workload of a saved result, in the formats of `Cluster.save` and `Workload.save`."""

import json
import tempfile
from collections.abc import Iterable, Mapping
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, Final

from k8slab.datasets import Cluster, Workload
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.notices import Notice, collected_warnings
from k8slab.errors import InputError
from k8slab.files.inputs import forget_input

_CLUSTER: Final = "cluster.csv"
_WORKLOAD: Final = "workload.csv"
# What the two formats omit.
DETAILS: Final = "inputs.json"


def encode_inputs(cluster: Cluster, workload: Workload) -> dict[str, bytes]:
    """Return the content of the files by name."""
    if not len(workload):
        raise InputError("nothing to save: the workload has no pods")
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        cluster.save(folder / _CLUSTER)
        workload.save(folder / _WORKLOAD)
        files = {file.name: file.read_bytes() for file in folder.iterdir()}
    current = workload.current_nodes
    details = {
        "cluster": _provenance(cluster),
        "workload": _provenance(workload),
        "current_nodes": None if current is None else current.to_array().tolist(),
    }
    return {**files, DETAILS: json.dumps(details).encode()}


def decode_inputs(files: Mapping[str, bytes]) -> tuple[Cluster, Workload]:
    """Reverse `encode_inputs`. Other files are ignored."""
    # The warnings are dropped, because the result lists the notices of the original inputs.
    with tempfile.TemporaryDirectory() as temporary, collected_warnings():
        folder = Path(temporary)
        for name, content in files.items():
            (folder / Path(name).name).write_bytes(content)
        cluster = Cluster.load(folder / _CLUSTER)
        workload = Workload.load(folder / _WORKLOAD)
        for file in folder.iterdir():
            forget_input(file)
    details = json.loads(files[DETAILS])
    if details["current_nodes"] is not None:
        workload = replace(workload, current_nodes=Codes.of(details["current_nodes"]))
    return replace(cluster, **_restored(details["cluster"])), replace(workload, **_restored(details["workload"]))


def decode_notices(records: Iterable[Mapping[str, Any]]) -> tuple[Notice, ...]:
    """Rebuild notices from their fields."""
    return tuple(Notice(**record) for record in records)


def _provenance(dataset: Cluster | Workload) -> dict[str, Any]:
    notices = [asdict(notice) for notice in dataset.notices]
    return {"source": dataset.source, "notices": notices, "changes": dataset.changes}


def _restored(provenance: Mapping[str, Any]) -> dict[str, Any]:
    notices = decode_notices(provenance["notices"])
    return {"source": provenance["source"], "notices": notices, "changes": tuple(provenance["changes"])}

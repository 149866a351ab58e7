"""Read shared GPUs from the resources and annotations of the open-gpu-share and gpushare schedulers.

With open-gpu-share, on which the FGD study's simulator is built, a node has the resource alibabacloud.com/gpu-count and
a model label. A pod's annotations give the milli-GPU per device, the device count, the accepted models and, once it is
bound, the assigned devices. gpushare counts GPU memory as the resource aliyun.com/gpu-mem, and annotates a bound pod
with its device index.
"""

from __future__ import annotations

from typing import Final

from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.requests import Amounts
from k8slab.domain.devices import INDEX_LABEL, MOST_DEVICES, SPEC_LABEL, WHOLE
from k8slab.domain.resources import GPU
from k8slab.errors import InputError

_PREFIX: Final = "alibabacloud.com/"
_COUNT: Final = f"{_PREFIX}gpu-count"
_MILLI: Final = f"{_PREFIX}gpu-milli"
_MODEL: Final = f"{_PREFIX}gpu-card-model"
_INDEX: Final = f"{_PREFIX}gpu-index"
_MEMORY_INDEX: Final = "ALIYUN_COM_GPU_MEM_IDX"


def node_gpus(node: ApiObject, amounts: Amounts) -> Amounts:
    """Return a node's allocatable amounts, with open-gpu-share GPUs converted to the resource "gpu" in milli-GPU."""
    if _COUNT not in amounts:
        return amounts
    count = amounts[_COUNT]
    if count > MOST_DEVICES:
        node.status.inside("allocatable").fail(_COUNT, count, f"at most {MOST_DEVICES} GPUs")
    # A node's gpu-milli is the capacity of one GPU, which is always 1000.
    rest = {resource: value for resource, value in amounts.items() if resource not in (_COUNT, _MILLI)}
    return {**rest, GPU: count * WHOLE}


def pod_gpus(pod: ApiObject) -> Amounts:
    """Return a pod's total milli-GPU request from its annotations, or {}. Raises InputError if they are invalid."""
    said = _annotations(pod)
    if said is None or not (said.get(_MILLI) or said.get(_COUNT)):
        return {}
    count = _whole(said, _COUNT, MOST_DEVICES, default=1)
    if count and not said.get(_MILLI):
        said.fail(_MILLI, said.get(_MILLI), f"milli-GPU per device, 1 to {WHOLE}")
    milli = _whole(said, _MILLI, WHOLE, default=0)
    if count > 1 and milli < WHOLE:
        said.fail(_MILLI, said.get(_MILLI), f"{WHOLE}, because a request for {count} GPUs takes whole devices")
    return {GPU: milli * count} if milli * count else {}


def gpu_labels(pod: ApiObject) -> dict[str, str]:
    """Return a pod's accepted GPU models and assigned devices as labels."""
    said = _annotations(pod)
    if said is None:
        return {}
    found = {}
    if said.get(_MODEL):
        found[SPEC_LABEL] = said.text(_MODEL)
    key = _INDEX if said.get(_INDEX) else _MEMORY_INDEX
    if said.get(key):
        numbers = said.text(key).replace(",", "-").split("-")
        if not all(number.isdecimal() and int(number) < MOST_DEVICES for number in numbers):
            said.fail(key, said.get(key), 'GPU indices separated by -, such as "0-1"')
        if len(set(numbers)) < len(numbers):
            said.fail(key, said.get(key), "distinct GPU indices")
        found[INDEX_LABEL] = "-".join(numbers)
    return found


def check_gpu_index(pod: ApiObject, node: str, devices: int) -> None:
    """Raise InputError if a pod is assigned a GPU that its node does not have."""
    index = gpu_labels(pod).get(INDEX_LABEL)
    if index is not None and max(map(int, index.split("-"))) >= devices:
        has = f"has {devices}, from 0 to {devices - 1}" if devices else "has none"
        raise InputError(f"{pod}: its annotations assign GPU {index}, but Node {node} {has}")


def _annotations(pod: ApiObject) -> Fields | None:
    found = pod.metadata.get("annotations")
    return None if not found else pod.metadata.child("annotations")


def _whole(said: Fields, key: str, most: int, default: int) -> int:
    text = said.get(key)
    if text is None or text == "":
        return default
    if not isinstance(text, str | int) or isinstance(text, bool) or not str(text).isdecimal() or int(text) > most:
        said.fail(key, text, f"an integer from 0 to {most:,}")
    return int(text)

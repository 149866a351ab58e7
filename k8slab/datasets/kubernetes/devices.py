"""Read shared GPUs from the resources and annotations of the open-gpu-share and gpushare schedulers.

With open-gpu-share, on which the FGD study's simulator is built, a node has the resource alibabacloud.com/gpu-count and
a model label. A pod's annotations give the milli-GPU per device, the device count, the accepted models and, once it is
bound, the assigned devices. gpushare counts GPU memory as the resource aliyun.com/gpu-mem, and annotates a bound pod
with its device index.
"""

from typing import Final

from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.requests import Amounts
from k8slab.domain.cluster.devices import INDEX_LABEL, MAX_DEVICES, MILLI_PER_GPU, SPEC_LABEL
from k8slab.domain.cluster.resources import GPU
from k8slab.errors import InputError

_PREFIX: Final = "alibabacloud.com/"
COUNT_RESOURCE: Final = f"{_PREFIX}gpu-count"
_MILLI: Final = f"{_PREFIX}gpu-milli"
_MEMORY: Final = f"{_PREFIX}gpu-mem"
_MODEL: Final = f"{_PREFIX}gpu-card-model"
_INDEX: Final = f"{_PREFIX}gpu-index"
_MEMORY_INDEX: Final = "ALIYUN_COM_GPU_MEM_IDX"
# The annotations that say how much of its node's GPUs a pod takes.
SHARE_ANNOTATIONS: Final = (COUNT_RESOURCE, _MILLI)


def node_gpus(node: ApiObject, amounts: Amounts) -> Amounts:
    """Return a node's allocatable amounts, with open-gpu-share GPUs converted to the resource "gpu" in milli-GPU."""
    if COUNT_RESOURCE not in amounts:
        return amounts
    count = amounts[COUNT_RESOURCE]
    if count > MAX_DEVICES:
        node.status.inside("allocatable").fail(COUNT_RESOURCE, count, f"at most {MAX_DEVICES} GPUs")
    # A node's gpu-milli is the capacity of one GPU, which is always 1000.
    rest = {resource: value for resource, value in amounts.items() if resource not in (COUNT_RESOURCE, _MILLI)}
    return {**rest, GPU: count * MILLI_PER_GPU}


def pod_gpus(pod: ApiObject) -> Amounts:
    """Return a pod's total milli-GPU request from its annotations, or {}. Raises InputError if they are invalid."""
    annotations = _annotations(pod)
    if annotations is None or not (annotations.get(_MILLI) or annotations.get(COUNT_RESOURCE)):
        return {}
    count = _integer_annotation(annotations, COUNT_RESOURCE, MAX_DEVICES, default=1)
    if count and not annotations.get(_MILLI):
        hint = f". A share of GPU memory in {_MEMORY} is not modeled" if annotations.get(_MEMORY) else ""
        annotations.fail(_MILLI, annotations.get(_MILLI), f"milli-GPU per device, 1 to {MILLI_PER_GPU}{hint}")
    milli = _integer_annotation(annotations, _MILLI, MILLI_PER_GPU, default=0)
    if count > 1 and milli < MILLI_PER_GPU:
        annotations.fail(
            _MILLI, annotations.get(_MILLI), f"{MILLI_PER_GPU}, because a request for {count} GPUs takes whole devices"
        )
    return {GPU: milli * count} if milli * count else {}


def gpu_labels(pod: ApiObject) -> dict[str, str]:
    """Return a pod's accepted GPU models and assigned devices as labels."""
    annotations = _annotations(pod)
    if annotations is None:
        return {}
    labels = {}
    if annotations.get(_MODEL):
        labels[SPEC_LABEL] = annotations.text(_MODEL)
    key = _INDEX if annotations.get(_INDEX) else _MEMORY_INDEX
    if annotations.get(key):
        numbers = annotations.text(key).replace(",", "-").split("-")
        if not all(number.isdecimal() and int(number) < MAX_DEVICES for number in numbers):
            annotations.fail(key, annotations.get(key), 'GPU indices separated by -, such as "0-1"')
        if len(set(numbers)) < len(numbers):
            annotations.fail(key, annotations.get(key), "distinct GPU indices")
        labels[INDEX_LABEL] = "-".join(numbers)
    return labels


def check_gpu_index(pod: ApiObject, node: str, devices: int) -> None:
    """Raise InputError if a pod is assigned a GPU that its node does not have."""
    index = gpu_labels(pod).get(INDEX_LABEL)
    if index is not None and max(map(int, index.split("-"))) >= devices:
        available = f"has {devices}, from 0 to {devices - 1}" if devices else "has none"
        raise InputError(f"{pod}: its annotations assign GPU {index}, but Node {node} {available}")


def _annotations(pod: ApiObject) -> Fields | None:
    found = pod.metadata.get("annotations")
    return None if not found else pod.metadata.child("annotations")


def _integer_annotation(annotations: Fields, key: str, maximum: int, default: int) -> int:
    text = annotations.get(key)
    if text is None or text == "":
        return default
    if not isinstance(text, str | int) or isinstance(text, bool) or not str(text).isdecimal() or int(text) > maximum:
        annotations.fail(key, text, f"an integer from 0 to {maximum:,}")
    return int(text)

"""GPUs in dumps: device plugin resources, and the annotations of GPU-sharing schedulers."""

from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab import Cluster, Workload
from k8slab.errors import InputError
from tests.support.kubernetes.dumps import container, dump, node, pod

ANNOTATION_PREFIX = "alibabacloud.com/"


def gpu_node(name, model="T4", **allocatable):
    amounts = {"cpu": "64", "memory": "256Gi", "pods": "110", **allocatable}
    return node(
        name,
        metadata={"name": name, "labels": {f"{ANNOTATION_PREFIX}gpu-card-model": model}},
        status={"allocatable": amounts},
    )


def shared_node(name="n", count="2", model="T4"):
    return gpu_node(name, model, **{f"{ANNOTATION_PREFIX}gpu-count": count, f"{ANNOTATION_PREFIX}gpu-milli": "1000"})


def annotated(name, on=None, **annotations):
    made = pod(name, on, phase="Running" if on else "Pending")
    made["metadata"]["annotations"] = {
        ANNOTATION_PREFIX + key.replace("_", "-"): value for key, value in annotations.items()
    }
    return made


@pytest.mark.long
def test_gpu_share_annotations_become_gpu_requests():
    source = dump(
        shared_node("a"),
        shared_node("b", "4", "P100"),
        annotated("there", "b", gpu_milli="460", gpu_count="1", gpu_index="2"),
        annotated("whole", "a", gpu_milli="1000", gpu_count="2", gpu_index="0-1"),
        annotated("share", gpu_milli="600", gpu_count="1", gpu_card_model="P100|V100M16"),
        annotated("two", gpu_milli=1000, gpu_count=2),
        annotated("none", gpu_count="0"),
    )
    cluster, workload = Cluster.from_kubernetes(source), Workload.from_kubernetes(source)
    assert cluster.schema.names == ("cpu", "memory", "pods", "gpu")
    assert cluster.allocatable[3].tolist() == [2000, 4000]
    assert cluster.requested()[3].tolist() == [2000, 460]
    assert workload.to_frame()["gpu_milli"].tolist() == [600, 2000, 0]
    assert workload.labels["gpu-spec"].to_array().tolist() == ["P100|V100M16", None, None]
    state = cluster.new_state()
    state.check()
    assert state.node_devices.used.tolist() == [[1000, 1000, 0, 0], [0, 0, 460, 0]]
    placement = k8slab.schedule(cluster, workload, "fgd-best-fit")
    # The model comes from open-gpu-share's label. GPU 2 of node b has 540 left, so the share uses another GPU.
    assert placement.to_frame()["gpu_index"].tolist()[:2] == ["0", "1-3"]
    assert np.array(cluster.names)[placement.node_rows].tolist()[:2] == ["b", "b"]


def test_device_plugin_resources_and_mig_slices_are_counted():
    asked = [container(cpu="1", memory="1Gi")]
    asked[0]["resources"]["requests"] |= {"nvidia.com/mig-1g.5gb": "2"}
    has = {"nvidia.com/gpu": "4", "nvidia.com/mig-1g.5gb": "7"}
    source = dump(gpu_node("a", **has), pod("p", "a", containers=asked))
    cluster = Cluster.from_kubernetes(source)
    assert cluster.schema.names[3:] == ("nvidia.com/gpu", "nvidia.com/mig-1g.5gb")
    assert cluster.requested()[3:].tolist() == [[0], [2]]
    assert cluster.new_state().node_devices.capacity.tolist() == [[1000] * 4]


def test_gpu_memory_is_charged_to_the_assigned_device():
    asked = [container(cpu="1", memory="1Gi")]
    asked[0]["resources"]["requests"] |= {"aliyun.com/gpu-mem": "6"}
    there = pod("p", "a", containers=asked)
    there["metadata"]["annotations"] = {"ALIYUN_COM_GPU_MEM_IDX": "1", "ALIYUN_COM_GPU_MEM_ASSIGNED": "true"}
    source = dump(gpu_node("a", **{"aliyun.com/gpu-mem": "32", "aliyun.com/gpu-count": "2"}), there)
    state = Cluster.from_kubernetes(source).new_state()
    assert state.node_devices.capacity.tolist() == [[16, 16]]
    assert state.pod_devices.amounts.tolist() == [[0, 6]]


@pytest.mark.long
def test_bound_devices_survive_save_and_load(tmp_path):
    source = dump(shared_node("a"), annotated("p", "a", gpu_milli="460", gpu_count="1", gpu_index="1"))
    cluster = Cluster.from_kubernetes(source)
    cluster.save(tmp_path / "nodes.csv")
    again = Cluster.load(tmp_path / "nodes.csv")
    assert again.content_hash() == cluster.content_hash()
    assert again.new_state().node_devices.used.tolist() == [[0, 460]]


@pytest.mark.parametrize(
    ("annotations", "message"),
    [
        (
            {"gpu_milli": "1100", "gpu_count": "1"},
            r"Pod default/p: metadata\.annotations\.alibabacloud\.com/gpu-milli is '1100'; expected an integer from",
        ),
        ({"gpu_milli": "half"}, r"gpu-milli is 'half'; expected an integer from 0 to 1,000"),
        (
            {"gpu_milli": "500", "gpu_count": "2"},
            r"gpu-milli is '500'; expected 1000, because .* 2 GPUs takes whole devices",
        ),
        ({"gpu_milli": "500", "gpu_count": "-1"}, r"gpu-count is '-1'; expected an integer from 0 to 63"),
        ({"gpu_count": "1"}, r"gpu-milli is None; expected milli-GPU per device, 1 to 1000"),
        ({"gpu_count": "1", "gpu_mem": "1024Mi"}, r"GPU memory in alibabacloud\.com/gpu-mem is not modeled"),
        ({"gpu_milli": "500", "gpu_index": "first"}, r"gpu-index is \'first\'; expected GPU indices separated by -"),
        (
            {"gpu_milli": "1000", "gpu_count": "2", "gpu_index": "1-1"},
            r"gpu-index is '1-1'; expected distinct GPU indices",
        ),
        ({"gpu_milli": "500", "gpu_card_model": 4}, r"gpu-card-model is 4; expected a string"),
        (
            {"gpu_milli": "500", "gpu_index": "2"},
            r"Pod default/p: its annotations assign GPU 2, but Node n has 2, from 0 to 1",
        ),
    ],
)
def test_invalid_gpu_annotation_error_names_object_and_field(annotations, message):
    with pytest.raises(InputError, match=message):
        Cluster.from_kubernetes(dump(shared_node(), annotated("p", "n", **annotations)))


def test_node_with_too_many_gpus_is_rejected():
    with pytest.raises(
        InputError, match=r"Node n: status\.allocatable\.alibabacloud\.com/gpu-count is 64; expected at most 63"
    ):
        Cluster.from_kubernetes(dump(shared_node(count="64")))


def test_out_of_range_gpu_index_label_is_rejected():
    cluster = Cluster.from_kubernetes(
        dump(shared_node("a"), annotated("p", "a", gpu_milli="460", gpu_count="1", gpu_index="1"))
    )
    frame = cluster.bound.to_frame().assign(**{"label:gpu-index": "7"})
    odd = replace(cluster, bound=Workload.from_frame(frame))
    with pytest.raises(InputError, match=r"pod 'default/p': label 'gpu-index' is '7'; expected device .* 'a' is 2"):
        odd.new_state()

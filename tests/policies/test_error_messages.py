"""Errors about policies suggest only what works, and read correctly."""

import re
from dataclasses import replace

import pytest

import k8slab
from k8slab.errors import InputError, UnknownName
from k8slab.policies.gpu_shapes import counted_shapes
from k8slab.policies.sampling import Sampling

TAINTED = {"node": ["a", "b"], "cpu": [4, 4], "memory": ["8Gi"] * 2, "taints": ["", "team=x:PreferNoSchedule"]}


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize(
    ("nodes", "sampling", "options", "expected"),
    [
        (TAINTED, None, {}, ["groups", "scan", "stepwise"]),
        (TAINTED, None, {"departures": [-1, -1, -1]}, ["scan", "stepwise"]),
        (None, Sampling(50), {}, ["scan", "stepwise"]),
    ],
)
def test_rejected_path_suggests_only_paths_that_work(nodes, sampling, options, expected):
    cluster = k8slab.Cluster.synthetic(300) if nodes is None else k8slab.Cluster.from_frame(nodes)
    inputs = cluster, k8slab.Workload.synthetic(3), replace(k8slab.policy("kube-default"), sampling=sampling)
    with pytest.raises(InputError, match="cannot use path 'tree'") as error:
        k8slab.schedule(*inputs, path="tree", **options)
    assert re.findall(r"path='(\w+)'", str(error.value)) == expected
    for path in expected:
        assert k8slab.schedule(*inputs, path=path, **options).path == path


def test_unknown_plugin_lists_each_known_plugin_once():
    policy = k8slab.policy("kube-default")
    with pytest.raises(UnknownName, match="did you mean 'ImageLocality'") as error:
        policy.without("ImageLocalty")
    assert str(error.value).partition("Known: ")[2].rstrip(".").split(", ") == sorted(set(policy.plugin_names))


@pytest.mark.parametrize(("count", "text"), [(1, "1 GPU and 1 pod;"), (2, "2 GPUs and 2 pods;")])
def test_invalid_typical_row_uses_singular_and_plural(count, text):
    with pytest.raises(InputError, match=text):
        counted_shapes([(1000, 1500, count, "", count)])

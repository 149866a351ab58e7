"""The topology request in the columns of a pod."""

from types import SimpleNamespace

import pytest

from k8slab.domain.cluster.job_columns import PREFERRED_TOPOLOGY, SLICE_SIZE, SLICE_TOPOLOGY, TOPOLOGY_KEY
from k8slab.domain.topology.columns import request_of
from k8slab.domain.topology.request import Slice, TopologyRequest
from k8slab.errors import InputError


def request(label=None, size=None):
    labels = {label: ["rack"]} if label else {}
    return request_of(
        SimpleNamespace(names=["p"], labels=labels, arrays={} if size is None else {SLICE_SIZE: [size]}), 0
    )


def test_each_column_alone_makes_a_request():
    assert request() is None
    assert request(TOPOLOGY_KEY) == TopologyRequest(required="rack")
    assert request(PREFERRED_TOPOLOGY) == TopologyRequest(preferred="rack")
    assert request(SLICE_TOPOLOGY, 1) == TopologyRequest(slices=(Slice("rack", 1),))


@pytest.mark.parametrize(
    ("label", "size"), [(None, 2), (SLICE_TOPOLOGY, None), (SLICE_TOPOLOGY, 0), (SLICE_TOPOLOGY, 1.5)]
)
def test_slices_need_a_level_and_a_whole_size(label, size):
    with pytest.raises(InputError, match="slices need"):
        request(label, size)

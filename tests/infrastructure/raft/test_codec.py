"""The JSON format of Raft entries and snapshots."""

import json
import pickle
import subprocess
import sys
from array import array
from collections import Counter, OrderedDict, deque, namedtuple
from datetime import UTC, datetime, timedelta
from fractions import Fraction

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.domain.models import Pod, PodPhase
from k8slab.errors import InputError
from k8slab.infrastructure.raft.codec import decode, encode, round_trip
from tests.support.orchestrator.orchestrators import pod
from tests.support.paths import ROOT

KEYS = st.none() | st.booleans() | st.integers() | st.text() | st.binary() | st.fractions() | st.timedeltas()
TIMES = st.datetimes(timezones=st.sampled_from([None, UTC])).map(lambda time: time.replace(fold=0))
VALUES = st.recursive(
    KEYS | st.floats() | TIMES | st.sampled_from(PodPhase),
    lambda inner: (
        st.lists(inner) | st.lists(inner).map(tuple) | st.lists(inner).map(deque) | st.dictionaries(KEYS, inner)
    ),
    max_leaves=10,
)


@pytest.mark.long
@given(VALUES)
def test_values_keep_their_contents_and_types(value):
    assert repr(round_trip(value)) == repr(value)


@pytest.mark.parametrize(
    "value",
    [
        {1, 2},
        range(1, 3),
        Counter("aab"),
        frozenset({"a"}),
        deque([1], maxlen=3),
        array("q", [1, 2]),
        Fraction(1, 3),
        timedelta(-1, 2, 3),
        np.int32(4),
        np.float64(0.5),
        np.True_,
        np.str_("a"),
        np.arange(6).reshape(2, 3).T,
        np.zeros((0, 3), np.int8),
        np.array(["ab", "c"]),
        np.array([None, (1, 2)], dtype=object),
        ["ref", 0],
        "\udc80",
        pod("web", labels={"a": "b"}, created_at=datetime(2020, 1, 1, tzinfo=UTC)),
    ],
    ids=lambda value: type(value).__name__,
)
def test_other_supported_types_are_copied(value):
    assert repr(round_trip(value)) == repr(value)


def test_shared_values_stay_shared():
    shared = [1]
    value = {"first": shared, "second": (shared,), "equal": [1]}
    value["itself"] = value
    copy = round_trip(value)
    assert copy["first"] is copy["second"][0]
    assert copy["first"] is not copy["equal"]
    assert copy["itself"] is copy


@pytest.mark.long
def test_hashes_are_computed_by_the_process_that_decodes():
    program = (
        "from k8slab.domain.cluster.pod_spec import PodSpec; from k8slab.infrastructure.raft.codec import encode;"
        "print(encode({PodSpec(node_name='n'): 1}))"
    )
    text = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, check=True).stdout
    assert decode(text)[PodSpec(node_name="n")] == 1


def test_fields_added_since_the_data_was_written_get_their_defaults():
    tree = json.loads(encode(pod("web")))
    del tree[2]["labels"], tree[2]["priority"]
    copy = decode(json.dumps(tree))
    assert (copy.labels, copy.priority) == ({}, 0)


class MyPod(Pod):
    pass


@pytest.mark.parametrize(
    "value", [object(), len, Pod, OrderedDict(), namedtuple("Pair", "a b")(1, 2), MyPod(**vars(pod("web"))), 1j]
)
def test_unsupported_values_are_rejected_by_type(value):
    with pytest.raises(InputError, match=f"cannot replicate a value of type {type(value).__name__} "):
        encode({"value": value})


@pytest.mark.parametrize(
    "name",
    [
        "collections:OrderedDict",
        "k8slab.orchestrator.facade:KubernetesOrchestrator",
        "k8slab.domain.models:datetime",
        "k8slab.domain.replicas:replicate",
        "k8slab.domain.models:Missing",
    ],
)
@pytest.mark.parametrize("tag", ["frozen", "record", "object", "enum"])
def test_only_classes_of_the_state_are_built(tag, name):
    with pytest.raises(InputError, match="not a class of the replicated state"):
        decode(json.dumps([tag, name, {}]))


@pytest.mark.parametrize(
    "text",
    [
        pickle.dumps([1]),
        "",
        "[]",
        "{}",
        '["unknown"]',
        '["ref",0]',
        '["dict",1]',
        "[" * 100_000,
        '["ndarray","|O",[1],"AAAAAAAAAAA="]',
        '["frozen","k8slab.state.journal:Journal",{}]',
        '["fraction","1e3",null]',
    ],
    ids=range(11),
)
def test_malformed_data_is_an_input_error(text):
    with pytest.raises(InputError, match="not in k8slab's Raft format"):
        decode(text)

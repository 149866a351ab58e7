"""A released suite never changes. If a digest differs, undo the change or add a new version; do not record it again."""

import hashlib
import json
from pathlib import Path

import numpy as np
import pytest

from k8slab.datasets import load_suite
from k8slab.datasets.suites.draws import Draws
from k8slab.errors import InputError

RELEASED = json.loads(Path(__file__).with_name("digests.json").read_text())


def described(name, seed):
    suite = load_suite(f"{name}:all")
    return {key: f"{item.part} {suite.digest(key, seed)[:16]}" for key, item in suite.inputs.items()}


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", [0, pytest.param(15, marks=pytest.mark.long)])
@pytest.mark.parametrize("name", RELEASED)
def test_inputs_have_their_released_digests_without_numpy_streams(name, seed, monkeypatch):
    monkeypatch.delattr(np.random, "default_rng")
    assert described(name, seed) == RELEASED[name][f"seed {seed}"]


@pytest.mark.parametrize("name", RELEASED)
def test_short_name_is_the_reporting_part_of_the_first_version(name):
    suite = load_suite(name.removesuffix("-v1"))
    assert [suite.reference, suite.metric, suite.higher_is_better, suite.seeds] == RELEASED[name]["settings"]
    tuning = load_suite(f"{name}:tune").inputs
    assert tuning.keys().isdisjoint(suite.inputs)
    assert {*tuning, *suite.inputs} == set(RELEASED[name]["seed 0"])


def test_draws_are_the_bits_of_shake_256():
    bits = int.from_bytes(hashlib.shake_256(b"key/1").digest(8), "little")
    assert Draws("key").uniform(1).tolist() == [(bits >> 11) / 2**53]


def test_weighted_draws_follow_their_weights():
    counts = np.bincount(Draws("key").weighted([1, 0, 3], 40_000))
    assert counts / 40_000 == pytest.approx([0.25, 0, 0.75], abs=0.01)


def test_generated_demand_reaches_the_load():
    cluster, workload = load_suite("gpu").load("200 % load", seed=3)
    demand = workload.totals()[workload.schema.index("gpu")]
    assert cluster.totals()[cluster.schema.index("gpu")] == 240_000
    assert 480_000 - 4_000 < demand <= 480_000


@pytest.mark.parametrize(
    ("reference", "message"),
    [
        ("gpus", "did you mean 'gpu'"),
        ("gpu-v2", "unknown suite"),
        ("gpu:tuning", "did you mean 'tune'"),
        (3, "type int"),
    ],
)
def test_unknown_suite_is_refused(reference, message):
    with pytest.raises(InputError, match=message):
        load_suite(reference)

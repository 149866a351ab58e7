"""The name and the hash of a user's algorithm, in every hook."""

import argparse
import array
import collections
import dataclasses
import enum
import functools
import operator
import pickle
import re
import threading
from typing import NamedTuple

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab._user_code.algorithm import Algorithm

CLUSTER = k8slab.Cluster.from_frame({"node": list("abc"), "cpu": 8, "memory": "32Gi"})
JOBS = k8slab.Workload.from_frame({"pod": list("pqrs"), "cpu": 1, "memory": "1Gi", "arrival_s": 0, "duration_s": 20})


class Pack:
    def __init__(self, gain=1):
        self.gain = gain

    def score(self, free_cpu_milli, score):
        score[:] = -self.gain * free_cpu_milli


class Spread:
    def score(self, free_cpu_milli, score):
        score[:] = free_cpu_milli


class Both:
    def tight(self, free_cpu_milli, score):
        score[:] = -free_cpu_milli

    def roomy(self, free_cpu_milli, score):
        score[:] = free_cpu_milli


class Named(Pack):
    name = "thrifty"


def weighted(free_cpu_milli, score, weight=1):
    score[:] = weight * free_cpu_milli


@pytest.mark.parametrize(
    ("code", "name"),
    [
        (weighted, "weighted"),
        (functools.partial(weighted, weight=2), "weighted"),
        (lambda job: 0, ""),
        (Pack(), "Pack"),
        (Pack, "Pack"),
        (Pack().score, "Pack"),
        (Named().score, "thrifty"),
        (Both().tight, "Both.tight"),
    ],
)
def test_name(code, name):
    assert Algorithm(code).name == name


def test_hash_follows_the_code_and_the_settings():
    different = [
        Pack().score,
        Pack(2).score,
        Spread().score,
        Both().tight,
        Both().roomy,
        weighted,
        functools.partial(weighted, weight=2),
        functools.partial(weighted, weight=3),
    ]
    assert len({Algorithm(code).sha256 for code in different}) == len(different)
    assert Algorithm(Pack(2).score).sha256 == Algorithm(Pack(2).score).sha256


@dataclasses.dataclass
class Annotated:
    gain: float = 3.0

    def score(self, free_cpu_milli, score):
        score[:] = self.gain * free_cpu_milli


def test_the_bookkeeping_of_python_is_no_edit():
    plugin = Annotated()
    before = Algorithm(plugin.score).sha256
    placement = k8slab.schedule(CLUSTER, JOBS, k8slab.score_plugin(plugin.score))
    pickle.dumps(plugin)  # This adds `__slotnames__` to the class.
    assert Annotated.__annotations__ == {"gain": float}
    assert Algorithm(plugin.score).sha256 == before
    assert "highest score" in placement.explain("q").text  # A warning would fail the test.


def test_methods_of_two_classes_are_two_policies():
    policies = [k8slab.score_plugin(kind().score) for kind in (Pack, Spread)]
    result = k8slab.compare(CLUSTER, JOBS, policies, seeds=1, workers=1, progress=False)
    assert result.frame.set_index("policy")["nodes_used"].to_dict() == {"first-fit+Pack": 1, "first-fit+Spread": 3}
    assert "score score" not in result.methods()


class Tuned:
    """Serves any hook. Its setting has no effect, so only the hash can tell two instances apart."""

    period = "1m"

    def __init__(self, setting):
        self.setting = setting

    def score(self, free_cpu_milli, score):
        score[:] = free_cpu_milli + 0 * self.setting

    def assign(self, nodes, pods, feasible):
        return [0 * self.setting] * len(pods)

    def order(self, job):
        return job.estimate_s + 0 * self.setting

    def allocate(self, jobs, capacity):
        return dict.fromkeys(jobs, 1 + 0 * self.setting)

    def reconcile(self, cluster, actions):
        assert self.setting


HOOKS = {
    "score": lambda item: {"policy": k8slab.score_plugin(item.score)},
    "batch policy": lambda item: {"policy": k8slab.batch_policy(item.assign)},
    "queue": lambda item: {"queue": k8slab.QueuePolicy(item.order)},
    "allocator": lambda item: {"queue": k8slab.QueuePolicy(allocate=item.allocate)},
    "controller": lambda item: {"controllers": [item]},
}


@pytest.mark.parametrize("hook", HOOKS)
def test_every_hook_names_the_class_and_hashes_its_settings(hook):
    def methods(item):
        return k8slab.Simulation(CLUSTER, JOBS, **HOOKS[hook](item)).run("2m", progress=False).methods()

    first, same, other = methods(Tuned(1)), methods(Tuned(1)), methods(Tuned(2))
    assert first == same
    assert "Tuned" in first
    assert re.findall("[0-9a-f]{8,}", first)[-1] != re.findall("[0-9a-f]{8,}", other)[-1]


def test_a_node_autoscaler_of_the_user_is_an_autoscaler():
    kind = sim.InstanceType(name="small", resources={"cpu": 2, "memory": "4Gi"}, price_per_hour=1)
    pool = sim.NodeGroup(name="pool", instance_type=kind, min_size=1, initial=1, max_size=4)

    class Grow:
        period = "1m"
        node_groups = (pool,)

        def reconcile(self, cluster, actions):
            if cluster.node_group("pool").size < 2:
                actions.add_node("pool")

    web = sim.Deployment("web", {"cpu": 1})
    runs = [
        k8slab.Simulation(sim.cluster_of([pool]), web, **{argument: [Grow()]}).run("20m", progress=False)
        for argument in ("autoscalers", "controllers")
    ]
    assert len(runs[0].frames.nodes) == 2
    assert runs[0].frames.nodes.equals(runs[1].frames.nodes)


class Target(NamedTuple):
    percent: int


class PrivateSlot:
    __slots__ = ("__gain",)

    def __init__(self, gain):
        self.__gain = gain


class Prices(dict):
    def __init__(self, price, discount):
        super().__init__(cpu=price)
        self.discount = discount


def with_class_method(gain):
    class Scaled:
        @classmethod
        def factor(cls):
            return gain

    return Scaled()


def reading(value):
    return lambda job: value


VALUES = {
    "command line": lambda number: argparse.Namespace(gain=number),
    "pattern": lambda number: re.compile(f"gpu-{number}"),
    "getter": operator.itemgetter,
    "named tuple": Target,
    "private slot": PrivateSlot,
    "item of a dict": lambda number: Prices(number, 0),
    "attribute of a dict": lambda number: Prices(0, number),
    "class method": with_class_method,
    "enum": lambda number: enum.Enum("Level", {"HIGH": number}).HIGH,
    "built-in method": lambda number: {"cpu": number}.get,
    "default of a dict": lambda number: collections.defaultdict(lambda: number),
    "array": lambda number: array.array("i", [number]),
    "polynomial": lambda number: np.polynomial.Polynomial([0, number]),
    "vectorized": lambda number: np.vectorize(reading(number)),
}


@pytest.mark.parametrize("kind", VALUES)
@pytest.mark.parametrize("is_read", [False, True])
def test_hash_covers_each_kind_of_value(kind, is_read):
    values = map(VALUES[kind], (1, 1, 2))
    first, same, other = (Algorithm(reading(value) if is_read else value).sha256 for value in values)
    assert first == same != other


@pytest.mark.parametrize(
    ("make", "use"),
    [
        (lambda: np.vectorize(abs, otypes=[float]), lambda function: function([1.0])),
        (np.random.default_rng, lambda generator: generator.random()),
        (lambda: iter([1, 2]), next),
        (threading.Lock, lambda lock: lock.acquire()),
    ],
)
def test_using_a_generator_or_a_resource_keeps_the_hash(make, use):
    value = make()
    before = Algorithm(reading(value)).sha256
    use(value)
    assert Algorithm(reading(value)).sha256 == before

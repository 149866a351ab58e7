"""Pickled code is compiled again under another version of Python, or refused. Its bytecode never runs there."""

import inspect
import pickle
import runpy
from pathlib import Path

import cloudpickle
import numpy as np
import pytest

import k8slab
from k8slab._user_code import stored_code
from k8slab._user_code.by_value import pickle_by_value
from k8slab._user_code.foreign_code import PYTHON, disarm, is_refused
from k8slab._user_code.source_hash import normalized_source
from k8slab.errors import PluginError
from k8slab.policies import input_readers

# What cloudpickle wrote under each version for two array scores, a generator and a lambda.
OTHER_PYTHONS = sorted(Path(__file__).with_name("other_pythons").glob("*.pickle"))
NODES = k8slab.Cluster.from_frame({"node": list("abc"), "cpu": [4, 8, 2], "memory": "8Gi", "label:rack": list("112")})
PODS = k8slab.Workload.from_frame({"count": [3], "cpu": 1, "memory": "1Gi"})
STUDY = """
from collections import namedtuple
lazy import math
lazy import not_installed

import k8slab

Weights = namedtuple("Weights", "cpu offset")
WEIGHTS = {Weights(2.0, 1.0): "in use"}
UNSET = sentinel("UNSET")

def scaled(values: Undefined, factor=UNSET) -> not_installed.Array:
    if factor is None:
        return not_installed.scale(values)
    return sum(values * weights.cpu for weights in WEIGHTS) * (1 if factor is UNSET else factor)

@k8slab.score_plugin(rack=k8slab.label("rack").number())
def emptiest(free_cpu_milli: Undefined, rack, score):
    '''Prefer free CPU.'''
    def logarithm(number: Undefined): return math.log(number)
    score[:] = scaled(free_cpu_milli) + logarithm(2) * rack
"""


def placed(policy):
    return "".join(k8slab.schedule(NODES, PODS, policy, progress=False).to_frame()["node"])


def source_of(plugin):
    code = plugin.plugin.function.__code__
    return normalized_source(code, id(code))


def pickled_elsewhere(value, monkeypatch):
    """Pickle a value as Python 3.99 would."""
    with monkeypatch.context() as patch:
        patch.setattr(stored_code, "MAGIC_NUMBER", b"\xff\xff\r\n")
        patch.setattr(stored_code, "PYTHON", "3.99")
        patch.setattr(stored_code.marshal, "dumps", lambda code: b"never loaded")
        return pickle.dumps(value)


@pytest.fixture
def study(tmp_path):
    file = tmp_path / "study.py"
    file.write_text(STUDY, encoding="utf-8")
    return file


def test_function_is_compiled_again_from_its_stored_source(study, monkeypatch):
    plugin = runpy.run_path(str(study))["emptiest"]
    source = source_of(plugin)
    data = pickled_elsewhere(plugin, monkeypatch)
    study.unlink()
    loaded = pickle.loads(data)
    assert placed(loaded) == "bbb"
    assert source_of(loaded) == source
    # The source survives a further pickle.
    assert placed(pickle.loads(pickled_elsewhere(pickle.loads(pickle.dumps(loaded)), monkeypatch))) == "bbb"


def test_edited_file_is_not_stored_as_the_source(study, monkeypatch):
    plugin = runpy.run_path(str(study))["emptiest"]
    study.write_text(STUDY.replace("score[:] = scaled", "score[:] = -scaled"), encoding="utf-8")
    assert placed(pickle.loads(pickle.dumps(plugin))) == "bbb"
    with pytest.raises(PluginError, match=f"'emptiest' cannot run in Python {PYTHON}, because Python 3.99"):
        placed(pickle.loads(pickled_elsewhere(plugin, monkeypatch)))


def test_result_opens_whole_if_its_code_has_no_source(monkeypatch):
    variables = {"__name__": "cell"}
    exec(compile(STUDY, "<cell>", "exec"), variables)
    placement = k8slab.schedule(NODES, PODS, variables["emptiest"], progress=False)
    loaded = pickle.loads(pickled_elsewhere(placement, monkeypatch))
    assert loaded.to_frame().equals(placement.to_frame())
    with pytest.raises(PluginError, match=r"Python 3\.99 pickled it without its source.*define the function again"):
        placed(loaded.policy)


def test_per_node_plugin_without_source_is_refused_before_numba_sees_it(monkeypatch):
    variables = {"__name__": "cell"}
    exec("def fullest(node, pod): return -node.free_cpu_milli", variables)
    loaded = pickle.loads(pickled_elsewhere(k8slab.node_score(variables["fullest"]), monkeypatch))
    with pytest.raises(PluginError, match="'fullest' cannot run in Python"):
        placed(loaded)


@pytest.mark.parametrize("file", OTHER_PYTHONS, ids=lambda file: file.stem)
@pytest.mark.parametrize("load", [stored_code.loads, pickle.loads], ids=["nested", "by the user"])
def test_bytecode_without_a_version_is_recognized(file, load):
    *scores, generator, order = load(file.read_bytes())
    message = rf"cannot run in Python {PYTHON}, because Python [\d. or]*{file.stem}"
    for score in scores:
        assert list(inspect.signature(score).parameters) == ["free", "score"]
        with pytest.raises(PluginError, match=message):
            placed(k8slab.score_plugin(score))
    for function in (generator, order):
        disarm(function)
        with pytest.raises(PluginError, match=message):
            list(function(1))


@pytest.mark.parametrize("load", [stored_code.loads, pickle.loads], ids=["nested", "by the user"])
def test_bytecode_of_this_python_runs(load):
    offset = 2

    def numbers(count):
        yield from (number + offset for number in range(count))

    functions = load(cloudpickle.dumps([numbers, lambda: None, lambda: offset]))
    for function in functions:
        disarm(function)
    assert not any(map(is_refused, functions))
    assert [list(functions[0](2)), functions[1](), functions[2]()] == [[2, 3], None, 2]


def test_declared_inputs_are_pickled_without_code():
    rack = k8slab.label("rack")
    inputs = [rack == "1", rack != "1", rack.isin(["2"]), rack.exists(), rack.number(), k8slab.taint("gpu")]
    data = pickle_by_value(inputs)
    assert b"restore_code" not in data
    nodes = NODES.new_state().node_columns()
    assert [item.read(nodes).tolist() for item in pickle.loads(data)] == [
        [True, True, False],
        [False, False, True],
        [False, False, True],
        [True, True, True],
        [1, 1, 2],
        [False, False, False],
    ]


def test_closure_of_an_earlier_release_becomes_a_reader():
    def earlier(self, value):
        return lambda nodes: (self, value)

    read = earlier(k8slab.label("rack"), "2")
    read.__module__, read.__qualname__ = "k8slab.policies.user", "NodeInput.__eq__.<locals>.<lambda>"
    np.testing.assert_array_equal(input_readers.upgraded(read)(NODES.new_state().node_columns()), [0, 0, 1])

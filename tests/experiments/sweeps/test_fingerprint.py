"""The hash of a function's values tells apart what Python does. What it cannot read counts as changed."""

import os
import subprocess
import sys

import numpy as np
import pytest

import k8slab
from k8slab.errors import InputWarning
from k8slab.experiments.sweeps.fingerprint import Fingerprinter

PRELUDE = """
import collections, dataclasses, enum, functools, sqlite3, threading, types, typing, zoneinfo
import numpy as np, pandas as pd
import k8slab

def with_method(base, result):
    members = {"__module__": "__main__", "total": eval(f"lambda self: {result}")}
    return type("Mine", (base,), members)

def with_attribute(value, number):
    value.scale = number
    return value

def with_attrs(table, number):
    table.attrs["scale"] = number
    return table

Row = collections.namedtuple("Row", "a")
"""
PAIRS = {
    "order of a dict": ("{'a': 1, 'b': 2}", "{'b': 2, 'a': 1}"),
    "order of a nested dict": ("[{'x': {'a': 1, 'b': 2}}]", "[{'x': {'b': 2, 'a': 1}}]"),
    "order of a frozendict": ("frozendict(a=1, b=2)", "frozendict(b=2, a=1)"),
    "order of a proxy": ("types.MappingProxyType({'a': 1, 'b': 2})", "types.MappingProxyType({'b': 2, 'a': 1})"),
    "order of attributes": ("types.SimpleNamespace(a=1, b=2)", "types.SimpleNamespace(b=2, a=1)"),
    "default": ("collections.defaultdict(lambda: 1)", "collections.defaultdict(lambda: 2)"),
    "length of a deque": ("collections.deque([1], 5)", "collections.deque([1], 6)"),
    "layers of a chain": ("collections.ChainMap({'a': 1}, {})", "collections.ChainMap({}, {'a': 1})"),
    **{
        f"method of a {base}": (f"with_method({base}, 1)({items})", f"with_method({base}, 2)({items})")
        for base, items in {"dict": "", "list": "", "set": "", "Row": "1", "float": "1", "str": "1"}.items()
    },
    "attribute of a list": tuple(f"with_attribute(with_method(list, 0)(), {number})" for number in (1, 2)),
    "attribute of a function": ("with_attribute(lambda: 0, 1)", "with_attribute(lambda: 0, 2)"),
    "default of a field": tuple(
        f"dataclasses.make_dataclass('A', [('x', list, dataclasses.field(default_factory={kind}))], module='__main__')"
        for kind in ("list", "set")
    ),
    "closure of a library": tuple(f"functools.lru_cache({size})" for size in (1, 2)),
    "types of numbers": ("[1, 2]", "[1.0, 2]"),
    "width of a number": ("np.int8(100)", "np.int64(100)"),
    "mask": ("np.ma.array([999999, 2], mask=[1, 0])", "np.ma.array([999999, 2], mask=[0, 0])"),
    "order of categories": tuple(
        f"pd.Series(pd.Categorical(['a'], {order}, True))" for order in (["a", "b"], ["b", "a"])
    ),
    "ordered categories": tuple(f"pd.DataFrame({{'x': pd.Categorical(['a'], ordered={on})}})" for on in (True, False)),
    "column type": ("pd.Series([1], dtype='Int64')", "pd.Series([1])"),
    "name of a series": ("pd.Series([1], name='a')", "pd.Series([1], name='b')"),
    "name of an index": ("pd.Series([1]).rename_axis('a')", "pd.Series([1]).rename_axis('b')"),
    "attrs": ("with_attrs(pd.DataFrame(), 1)", "with_attrs(pd.DataFrame(), 2)"),
}


def evaluated(expression):
    namespace = {"__name__": "__main__"}
    exec(PRELUDE, namespace)
    return eval(expression, namespace)


def digest(expression):
    hasher = Fingerprinter()
    found = hasher.digest(evaluated(expression))
    assert not hasher.unreadable
    return found


@pytest.mark.parametrize(("first", "second"), PAIRS.values(), ids=PAIRS)
def test_values_that_behave_differently_have_different_hashes(first, second):
    assert digest(first) == digest(first)
    assert digest(first) != digest(second)


@pytest.mark.long
def test_hashes_are_equal_in_other_processes():
    values = [first for first, _ in PAIRS.values()]
    values += [
        "{'a', 'b', 'c'}",
        "np.random.uniform",
        "with_method(set, 1)('abc')",
        "k8slab.policy('kube-default')",
        "enum.StrEnum('E', 'a b').a",
    ]
    program = (
        f"{PRELUDE}\nfrom {Fingerprinter.__module__} import *\nprint(Fingerprinter().digest([{', '.join(values)}]))"
    )
    outputs = {
        subprocess.check_output([sys.executable, "-c", program], env=os.environ | {"PYTHONHASHSEED": seed})
        for seed in "12"
    }
    assert len(outputs) == 1


def test_layout_of_a_table_in_memory_is_no_change():
    table = evaluated("pd.DataFrame({'a': [1.0], 'b': ['x']})")
    table["c"] = 2.0
    assert Fingerprinter().digest(table) == Fingerprinter().digest(table.copy())


def made_runs(value, out, grid=(1,)):
    def trial(x, seed):
        calls.append(seed)
        return float(value is None)

    calls = []
    k8slab.sweep(trial, {"x": grid}, 3, out=out, resume=True, workers=1, progress=False)
    return len(calls)


@pytest.mark.mostly_long
@pytest.mark.usefixtures("undrawn")
@pytest.mark.parametrize(("value", "kind"), [("{'a': 1}.keys()", "dict_keys"), ("[threading.local()]", "_local")])
def test_runs_are_repeated_if_a_value_cannot_be_read(value, kind, tmp_path):
    value = evaluated(value)
    made_runs(value, tmp_path)
    with pytest.warns(InputWarning, match=f"Repeating 3 stored runs, because k8slab cannot tell whether .*{kind}"):
        assert made_runs(value, tmp_path) == 3


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_resources_leave_the_stored_runs_valid(tmp_path):
    lock, database = evaluated("threading.Lock(), sqlite3.connect(':memory:')")
    with (tmp_path / "log").open("w") as log:
        assert [made_runs((lock, database, log), tmp_path / "out") for _ in range(2)] == [3, 1]
    database.close()


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_grid_from_numpy_can_be_extended_as_a_list(tmp_path):
    made_runs(None, tmp_path, np.arange(2))
    assert made_runs(None, tmp_path, [0, 1, 2]) == 2 + 3

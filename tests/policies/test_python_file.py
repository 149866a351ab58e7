"""Policies from FILE.py:NAME."""

import sys

import pytest

from k8slab.errors import K8slabError
from k8slab.policies.python_file import load_object, load_policy

CODE = """
import k8slab

mine = k8slab.policy("best-fit").renamed("mine")
number = 3

def make():
    return mine

def broken():
    return 1 / 0

@k8slab.node_score
def fullest(node, pod):
    return -node.free_cpu_milli

@k8slab.node_filter
def large(node, pod):
    return node.allocatable_cpu_milli > 1000
"""


@pytest.fixture(autouse=True)
def _file(tmp_path, monkeypatch):
    (tmp_path / "p.py").write_text(CODE)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", list(sys.path))


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("best-fit", "best-fit"),
        ("p.py:mine", "mine"),
        ("p.py:make", "mine"),
        ("p.py:fullest", "first-fit+fullest"),
        ("p.py:large", "kube-default+large"),
    ],
)
def test_name_gives_a_policy(text, name):
    assert load_policy(text).name == name


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("p.py", "expected p.py:NAME"),
        ("q.py:mine", "no such file"),
        ("p.py:mien", "did you mean 'mine'"),
        ("p.py:number", "is of type int"),
        ("p.py:broken", "p.py, line 11: ZeroDivisionError"),
    ],
)
def test_error_names_the_cause(text, message):
    with pytest.raises(K8slabError, match=message):
        load_policy(text)


def test_module_of_a_file_has_a_spec_that_agrees_with_its_loader(tmp_path):
    (tmp_path / "own.py").write_text("spec, loader = __spec__, __loader__")
    spec, loader = (load_object(f"own.py:{name}", "policy", tmp_path) for name in ("spec", "loader"))
    assert spec.loader is loader
    assert loader.get_source(spec.name).startswith("spec, loader")

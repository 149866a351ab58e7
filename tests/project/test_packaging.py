"""Package metadata and installation hints for missing extras."""

import re
import shlex
import sys
import tomllib

import pytest

from k8slab import extras
from tests.support.paths import ROOT

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]


def test_declared_license_is_included():
    (name,) = PROJECT["license-files"]
    assert PROJECT["license"] == "Apache-2.0"
    assert (ROOT / name).read_text(encoding="utf-8").split()[:4] == ["Apache", "License", "Version", "2.0,"]


def test_every_dependency_has_a_lower_bound():
    assert [requirement for requirement in PROJECT["dependencies"] if ">=" not in requirement] == []


@pytest.mark.parametrize("extra", extras.REQUIREMENTS)
def test_hints_list_the_declared_requirements(extra):
    assert list(extras.REQUIREMENTS[extra]) == PROJECT["optional-dependencies"][extra]


@pytest.mark.parametrize(
    ("installers", "command"),
    [
        ({"pip", "uv"}, "{0} -m pip install"),
        ({"uv"}, "uv pip install --python {0}"),
        (set(), "{0} -m ensurepip && {0} -m pip install"),
    ],
)
def test_hint_installs_into_the_running_environment(monkeypatch, installers, command):
    monkeypatch.setattr(sys, "executable", "/my env/python")
    monkeypatch.setattr(extras, "find_spec", installers.__contains__)
    monkeypatch.setattr("shutil.which", installers.__contains__)
    expected = [*shlex.split(command.format("'/my env/python'")), *extras.REQUIREMENTS["parquet"]]
    assert shlex.split(extras.install_hint("parquet")) == expected


@pytest.mark.long
def test_no_text_suggests_installing_k8slab_from_pypi():
    files = [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("k8slab/**/*.py")]
    assert [file for file in files if re.search(r"pip install\W+k8slab", file.read_text(encoding="utf-8"))] == []

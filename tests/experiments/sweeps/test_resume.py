"""A sweep with `out` stores its runs, resumes, and repeats those whose code or inputs have changed."""

import os
import shutil
import signal
import subprocess
import sys
import types

import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputError, InputWarning
from k8slab.experiments.sweeps.fingerprint import Fingerprinter

NOTEBOOK = """
import dataclasses, functools, threading
import numpy as np, pandas as pd
import k8slab

cluster = k8slab.Cluster.synthetic(3)
table = pd.DataFrame({"name": ["a", "b"], "size": [1, 2]})
weights = np.array([1.0, 2.0])
names = {"x", "y", "z"}
lock = threading.Lock()
size = "unrelated 1"

@k8slab.node_score
def fullest(node, pod, bias=1.0):
    return bias + 3

policy = k8slab.policy("best-fit").with_score(fullest)

@functools.cache
def helper(x):
    return x + 10

@dataclasses.dataclass
class Settings:
    scale: int = 5

    def apply(self, x):
        return x * self.scale

settings = Settings()

def run(x, seed, offset=100):
    used = cluster, table, weights, names, policy, lock
    return {"value": settings.apply(helper(x)) + offset + seed, "size": weights.size}
"""


def define(source=NOTEBOOK):
    namespace = {"__name__": "__main__"}
    exec(source, namespace)
    return namespace["run"]


def counting(calls):
    def run(x, seed):
        calls.append((x, seed))
        return {"value": x * seed}

    return run


def journal_runs(folder):
    return (folder / "runs.jsonl").read_text().count('{"parameters"')


@pytest.mark.long
def test_only_new_combinations_and_seeds_are_run(tmp_path):
    calls = []
    first = k8slab.sweep(counting(calls), {"x": [1, 2]}, 2, out=tmp_path, workers=1, resume=True)
    again = k8slab.sweep(counting(calls), {"x": [1, 2]}, 2, out=tmp_path, workers=1, resume=True)
    assert sorted(x for x, _ in calls[4:]) == [1, 2], "only the check is made"
    pd.testing.assert_frame_equal(again.frame, first.frame)
    calls.clear()
    larger = k8slab.sweep(counting(calls), {"x": [3, 2]}, 3, out=tmp_path, workers=1, resume=True)
    assert calls[0] in [(2, 0), (2, 1)]
    assert sorted(calls[1:]) == [(2, 2), (3, 0), (3, 1), (3, 2)]
    assert larger.frame["value"].tolist() == [0, 3, 6, 0, 2, 4]


@pytest.mark.long
def test_failed_and_truncated_runs_are_repeated(tmp_path):
    def run(x, seed):
        return {"value": int((tmp_path / "ready").read_text()) if x == 2 else 0}

    with pytest.warns(RuntimeWarning, match="FileNotFoundError"):
        k8slab.sweep(run, {"x": [1, 2, 3]}, 1, out=tmp_path, workers=1, resume=True)
    (tmp_path / "ready").write_text("7")
    os.truncate(tmp_path / "runs.jsonl", (tmp_path / "runs.jsonl").stat().st_size - len('{"mark": "finished"}\n') - 9)
    for _ in range(2):
        assert k8slab.sweep(run, {"x": [1, 2, 3]}, 1, out=tmp_path, workers=1, resume=True).frame["value"].tolist() == [
            0,
            7,
            0,
        ]
        assert journal_runs(tmp_path) == 5


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("old", "new", "named"),
    [
        ("offset + seed", "offset - seed", "the function's code"),
        ("offset=100", "offset=101", "a default argument"),
        ("synthetic(3)", "synthetic(3, seed=9)", "'cluster'"),
        ('"b"]', '"c"]', "'table'"),
        ("2.0]", "2.5]", "'weights'"),
        ("bias + 3", "bias + 4", "'policy'"),
        ("(fullest)", "(fullest.with_parameters(bias=2))", "'policy'"),
        ("x + 10", "x + 11", "'helper'"),
        ("x * self.scale", "x + self.scale", "'settings'"),
        ("Settings()", "Settings(6)", "'settings'"),
    ],
)
def test_changed_code_or_input_is_named_and_its_runs_are_repeated(old, new, named, tmp_path):
    changed = define(NOTEBOOK.replace(old, new))
    k8slab.sweep(define(), {"x": [1]}, [3], out=tmp_path, workers=1, resume=True)
    with pytest.warns(InputWarning, match=f"Repeating 1 stored run, because {named} changed"):
        result = k8slab.sweep(changed, {"x": [1]}, [3], out=tmp_path, workers=1, resume=True)
    assert result.frame["value"].tolist() == [changed(1, 3)["value"]]
    k8slab.sweep(define(), {"x": [1]}, [3], out=tmp_path, workers=1, resume=True)
    assert journal_runs(tmp_path) == 2, "undoing the change makes the first run valid again"


@pytest.mark.long
def test_comments_and_unrelated_variables_are_not_changes():
    edited = NOTEBOOK.replace("unrelated 1", "unrelated 2").replace("    used =", "    # a comment\n    used =")
    assert Fingerprinter().digest(define(edited)) == Fingerprinter().digest(define())


def test_change_in_a_module_of_the_user_is_detected():
    def digest(source):
        module = types.ModuleType("my_helpers")
        exec(source, vars(module))
        return Fingerprinter().digest(lambda: module.used())

    assert digest("def used(): return 1") == digest("def used(): return 1\ndef unused(): pass")
    assert digest("def used(): return 1") != digest("def used(): return 2")


@pytest.mark.long
def test_changed_file_or_parameter_value_is_detected(tmp_path):
    file, out = tmp_path / "nodes.csv", tmp_path / "out"

    def run(extra, seed):
        return {"nodes": len(k8slab.Cluster.load(file)) + len(extra)}

    k8slab.Cluster.synthetic(2).save(file)
    k8slab.sweep(run, {"extra": {"few": [1]}}, 1, out=out, workers=1, resume=True)
    k8slab.Cluster.synthetic(3).save(file)
    with pytest.warns(InputWarning, match="the file '.*nodes.csv' changed"):
        assert k8slab.sweep(run, {"extra": {"few": [1]}}, 1, out=out, workers=1, resume=True).frame["nodes"].item() == 4
    with pytest.warns(InputWarning, match="the content of a parameter value"):
        assert (
            k8slab.sweep(run, {"extra": {"few": [1, 2]}}, 1, out=out, workers=1, resume=True).frame["nodes"].item() == 5
        )


@pytest.mark.long
@pytest.mark.parametrize(
    ("header", "message"),
    [('{"format": "k8slab-sweep-journal", "version": 2}', "format version 2"), ("mine", "not the journal of a sweep")],
)
def test_foreign_or_newer_journal_is_left_unchanged(header, message, tmp_path):
    (tmp_path / "runs.jsonl").write_text(header)
    with pytest.raises(InputError, match=message):
        k8slab.sweep(counting([]), {"x": [1]}, 1, out=tmp_path, workers=1, resume=True)
    assert (tmp_path / "runs.jsonl").read_text() == header


def install(folder, name, version, checksum):
    """Write the files in which pip records a package."""
    for earlier in folder.glob(f"{name}-*"):
        shutil.rmtree(earlier)
    info = folder / f"{name}-{version}.dist-info"
    info.mkdir(parents=True)
    (info / "METADATA").write_text(f"Name: {name}\nVersion: {version}\n")
    (info / "RECORD").write_text(f"{name}.py,sha256={checksum},1\n")


@pytest.mark.usefixtures("undrawn")
@pytest.mark.parametrize(("version", "checksum"), [("2.0", "first"), ("1.0", "second")])
def test_runs_are_repeated_only_after_an_installed_package_has_changed(version, checksum, tmp_path, monkeypatch):
    def stored_runs():
        k8slab.sweep(define(), {"x": [1, 2]}, 1, out=tmp_path / "out", workers=1, resume=True)
        return journal_runs(tmp_path / "out")

    packages = tmp_path / "packages"
    install(packages, "solver", "1.0", "first")
    monkeypatch.syspath_prepend(packages)
    assert stored_runs() == 2
    install(packages, "unrelated", "1.0", "first")
    assert stored_runs() == 2
    install(packages, "solver", version, checksum)
    with pytest.warns(InputWarning, match="Repeating 2 stored runs, because the package solver changed"):
        assert stored_runs() == 4
    assert stored_runs() == 4


KILLED = f"""{NOTEBOOK}
import os, signal, sys

def killing(x, seed):
    if (x, seed) == (2, 1) and "kill" in sys.argv:
        os.kill(os.getpid(), signal.SIGKILL)
    print(x, seed, flush=True)
    return run(x, seed)

k8slab.sweep(killing, {{"x": [1, 2]}}, 3, out=sys.argv[1], workers=1)
"""


@pytest.mark.long
def test_killed_sweep_resumes_in_a_new_process(tmp_path):
    def start(hash_seed, *arguments):
        command = [sys.executable, "-c", KILLED, str(tmp_path), *arguments]
        environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
        return subprocess.run(command, capture_output=True, text=True, env=environment, check=False)

    killed = start("1", "kill")
    assert (killed.returncode, killed.stdout) == (-signal.SIGKILL, "1 0\n2 0\n1 1\n")
    with pytest.raises(InputError, match="has not finished"):
        k8slab.load(tmp_path)
    resumed = start("2")
    calls = resumed.stdout.splitlines()
    assert sorted(calls[:2]) in (["1 0", "2 0"], ["1 1", "2 0"]), "the check"
    assert (calls[2:], resumed.stderr) == (["2 1", "1 2", "2 2"], "")
    assert k8slab.load(tmp_path).frame["value"].tolist() == [155, 156, 157, 160, 161, 162]


def test_very_deep_value_can_be_hashed():
    def chain(head):
        rest = None
        for number in range(5000):
            rest = [number, rest]
        return [head, rest]

    assert Fingerprinter().digest(chain(1)) != Fingerprinter().digest(chain(2))

"""`code_hash` is stable for equal code and changes with anything that can affect a function's result."""

import subprocess
import sys
from collections.abc import Callable
from functools import partial
from typing import Any

import numpy as np
import pytest

import k8slab
from k8slab._user_code.source_hash import code_hash

LIMIT = 5
TABLE: dict[str, Any] = {"a": [1, 2.0], "b": np.arange(3)}


def helper(values: Any) -> Any:
    return values > LIMIT


def given(free_cpu_milli: Any, score: Any) -> None:
    """Docstrings are not hashed."""
    score[:] = helper(free_cpu_milli)  # neither are comments


def with_closure(limit: Any) -> Callable[..., None]:
    def inner(free_cpu_milli: Any, score: Any) -> None:
        score[:] = free_cpu_milli > limit

    return inner


def with_a_function_in_it(free_cpu_milli: Any, score: Any) -> None:
    def above(value: int) -> bool:
        return value > LIMIT

    score[:] = [above(value) for value in free_cpu_milli]


def with_default(free_cpu_milli: Any, score: Any, *, limit: int = 3) -> None:
    score[:] = free_cpu_milli > limit + len(TABLE)


class Plugin:
    name = "own"

    def __init__(self, limit: int) -> None:
        self.limit = limit

    def refuse(self, decision: Any) -> Any:
        return helper(decision)


def test_hash_ignores_layout_decorators_and_docstrings() -> None:
    one = given

    def given_again() -> Any:
        def given(free_cpu_milli: Any, score: Any) -> None:
            score[:] = helper(free_cpu_milli)

        return given

    assert code_hash(one) == code_hash(given_again())
    assert code_hash(one) == code_hash(k8slab.kernel(one))


@pytest.mark.parametrize("function", [given, with_a_function_in_it, with_default, Plugin(1)])
def test_hash_includes_referenced_globals(function: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    before = code_hash(function)
    assert code_hash(function) == before
    if function is with_default:
        monkeypatch.setitem(TABLE, "b", np.array([0, 1, 3]))
    else:
        monkeypatch.setitem(globals(), "LIMIT", 6)
    assert code_hash(function) != before
    monkeypatch.undo()
    assert code_hash(function) == before


def test_hash_includes_closures_defaults_and_attributes() -> None:
    assert code_hash(with_closure(1)) == code_hash(with_closure(1)) != code_hash(with_closure(2))
    assert code_hash(with_closure({1, 2})) == code_hash(with_closure({2, 1}))
    assert code_hash(with_closure(helper)) != code_hash(with_closure(with_closure))
    before = code_hash(with_default)
    with_default.__kwdefaults__["limit"] = 4
    assert code_hash(with_default) != before
    assert code_hash(Plugin(1)) == code_hash(Plugin(1)) != code_hash(Plugin(2))
    assert code_hash(partial(with_default, limit=1)) != code_hash(partial(with_default, limit=2))


@pytest.mark.long
def test_hash_falls_back_to_bytecode_without_source() -> None:
    def made(text: str) -> Any:
        names: dict[str, Any] = {}
        exec(text, names)
        return names["f"]

    one, other = "def f(a, score):\n    score[:] = a", "def f(a, score):\n    score[:] = -a"
    assert code_hash(made(one)) == code_hash(made(one)) != code_hash(made(other))


@pytest.mark.long
def test_hash_is_stable_across_processes(tmp_path: Any) -> None:
    """Set order depends on PYTHONHASHSEED, and must not affect the hash."""
    (tmp_path / "mine.py").write_text("A, B = {'x', 'y', 'z'}, 2\n\ndef f(a, score):\n    score[:] = a * B + len(A)\n")
    code = "import mine; from k8slab._user_code.source_hash import code_hash; print(code_hash(mine.f))"
    hashes = {
        subprocess.run(
            [sys.executable, "-c", code],
            cwd=tmp_path,
            check=True,
            capture_output=True,
            text=True,
            env={"PYTHONPATH": ":".join([str(tmp_path), *sys.path]), "PYTHONHASHSEED": seed},
        ).stdout
        for seed in ("1", "2")
    }
    assert len(hashes) == 1


def test_function_whose_file_is_half_edited_is_hashed_by_its_bytecode(tmp_path):
    file = tmp_path / "plugin.py"
    namespace = {}
    exec(compile("def score(x):\n    return x\n", file, "exec"), namespace)
    without_source = code_hash(namespace["score"])
    file.write_text("def score(x):\n    return min(x,\n")
    assert code_hash(namespace["score"]) == without_source

"""Kernel compilation: the disk cache and its invalidation, calls between kernels, and the compile notice."""

import gc
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pytest
from filelock import FileLock, Timeout
from numba.core.compiler_lock import global_compiler_lock
from numba.core.errors import TypingError

import k8slab
from k8slab.kernels._numba import compile_notice, jit, sources, versions
from k8slab.kernels._numba.cache_entry import CacheEntry
from k8slab.kernels._numba.jit import kernel, no_refcount_kernel
from k8slab.kernels._numba.specialization import sole_compiler
lazy from k8slab.kernels._numba.dispatcher import Kernel

needs_cache_internals = pytest.mark.skipif(versions.is_newer_than_tested(), reason="Numba is newer than the tested one")

INNER = """
from k8slab.kernels._numba.jit import kernel

@kernel
def times(x):
    return {} * x
"""
OUTER = """
from k8slab.kernels._numba.jit import kernel
from k8slab.kernels.inner import times

@kernel
def run(x):
    return times(x) + 1
"""
SCRIPT = """
from k8slab.kernels._numba import compile_notice
compile_notice.add_listener(lambda: print("compiling"))
from k8slab.kernels.outer import run
print(run(20))
"""


@pytest.fixture
def package(tmp_path: Path) -> Path:
    """A copy of the kernels' folder with a kernel that calls one of another file."""
    source, copy = Path(k8slab.__file__).parent, tmp_path / "site" / "k8slab"
    (copy / "kernels").mkdir(parents=True)
    shutil.copytree(source / "kernels/_numba", copy / "kernels/_numba", ignore=shutil.ignore_patterns("__pycache__"))
    for name in (
        "__init__.py",
        "__init__.pyi",
        "_collector.py",
        "_compat.py",
        "_compat.toml",
        "_interrupts.py",
        "_lazy.py",
        "_public.py",
        "kernels/__init__.py",
        "kernels/__init__.pyi",
    ):
        shutil.copy(source / name, copy / name)
    write(copy, "inner", INNER.format(2))
    write(copy, "outer", OUTER)
    return copy


def write(package: Path, name: str, text: str) -> None:
    (package / "kernels" / f"{name}.py").write_text(text)


def run_in_subprocess(package: Path, setup: str = "", **variables: Path | str) -> list[str]:
    """Return the output of a new process: "compiling" if it compiles, and the result."""
    environment = {**os.environ, "PYTHONPATH": str(package.parent), "PYTHONDONTWRITEBYTECODE": "1"}
    environment.pop("NUMBA_CACHE_DIR", None)
    environment["XDG_CACHE_HOME"] = str(package.parent / "user-cache")
    environment |= {name: str(value) for name, value in variables.items()}
    command = [sys.executable, "-c", setup + SCRIPT]
    run = subprocess.run(command, env=environment, cwd=package.parent, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stderr
    return run.stdout.split()


@pytest.mark.long
@pytest.mark.parametrize("elsewhere", [False, pytest.param(True, marks=pytest.mark.long)])
def test_cache_is_invalidated_only_by_changed_dependency(package, tmp_path, elsewhere):
    folders = {"NUMBA_CACHE_DIR": tmp_path / "cache"} if elsewhere else {}
    assert run_in_subprocess(package, **folders) == ["compiling", "41"]
    # A file that no kernel imports does not invalidate the cache.
    write(package, "other", INNER.format(9))
    assert run_in_subprocess(package, **folders) == ["41"]
    before = (package / "kernels" / "inner.py").stat()
    write(package, "inner", INNER.format(3))
    # Keep size and mtime, so that only the content differs.
    os.utime(package / "kernels" / "inner.py", ns=(before.st_atime_ns, before.st_mtime_ns))
    assert run_in_subprocess(package, **folders) == ["compiling", "61"]
    assert run_in_subprocess(package, **folders) == ["61"]


NEWER_NUMBA = "from k8slab.kernels._numba import versions; versions.TESTED_VERSION = (0, 1)\n"


@pytest.mark.long
@pytest.mark.parametrize("setup", ["", NEWER_NUMBA], ids=["tested", "newer"])
def test_kernel_is_cached_separately_for_each_optimization_level(package, setup):
    assert run_in_subprocess(package, setup, NUMBA_OPT="1") == ["compiling", "41"]
    assert run_in_subprocess(package, setup) == ["compiling", "41"]
    assert run_in_subprocess(package, setup, NUMBA_OPT="1") == ["41"]
    assert run_in_subprocess(package, setup, NUMBA_OPT="3", NUMBA_NUM_THREADS="1") == ["41"]


@pytest.mark.long
def test_each_setting_that_changes_machine_code_changes_the_key():
    settings = "OPT=0 OPT=max BOUNDSCHECK=1 DEBUGINFO=1 ENABLE_PROFILING=1 DEBUG_JIT=1 DEBUG_NRT=1 LOOP_VECTORIZE=0"
    settings += " SLP_VECTORIZE=1 EXTEND_VARIABLE_LIFETIMES=1 LLVM_REFPRUNE_PASS=0 LLVM_REFPRUNE_FLAGS=per_bb"
    script = f"""
import os
from k8slab.kernels._numba import code_settings
usual = code_settings.settings_hash()
for setting in {settings.split()}:
    name, value = f"NUMBA_{{setting}}".split("=")
    os.environ[name] = value
    assert code_settings.settings_hash() != usual, name
    del os.environ[name]
    # Kernels that were compiled meanwhile become part of their callers.
    assert code_settings.settings_hash() != usual, name
    code_settings._used.clear()
    assert code_settings.settings_hash() == usual, name
"""
    subprocess.run([sys.executable, "-c", script], check=True)


# Each process makes its first call only when all have imported Numba, and reports whether it saved machine code.
RACING = """
import pathlib, sys, time
from k8slab.kernels._numba.cache_entry import saved_in
from k8slab.kernels.outer import run
run.load()
pathlib.Path(sys.argv[1]).touch()
while len([*pathlib.Path().glob("ready-*")]) < 3:
    time.sleep(0.01)
print(run(20), run(0.5), len(saved_in))
"""


@pytest.mark.long
@needs_cache_internals
def test_each_specialization_is_compiled_by_only_one_process(package):
    environment = {**os.environ, "PYTHONPATH": str(package.parent), "NUMBA_CACHE_DIR": str(package.parent / "cache")}
    options = {"env": environment, "cwd": package.parent, "stdout": subprocess.PIPE, "text": True}
    processes = [subprocess.Popen([sys.executable, "-c", RACING, f"ready-{n}"], **options) for n in range(3)]
    outputs = [process.communicate()[0].split() for process in processes]
    assert [output[:2] for output in outputs] == [["41", "2.0"]] * 3
    assert sum(int(output[2]) for output in outputs) == 2


def test_thread_with_numbas_compiler_lock_waits_for_no_entry(tmp_path):
    entry = CacheEntry(exists=lambda: False, stems=[tmp_path / "kernel"])
    with sole_compiler(entry):
        with pytest.raises(Timeout):
            FileLock(entry.lock_file()).acquire(blocking=False)
        with global_compiler_lock, sole_compiler(entry):  # Waiting here would exceed the timeout of the test.
            pass
    with FileLock(entry.lock_file(), blocking=False) as lock:
        assert lock.is_locked


@pytest.mark.parametrize(
    "importing",
    [
        "from k8slab.kernels.inner import times",
        "from k8slab.kernels import (\n    _numba, inner,\n)\ntimes = inner.times",
        "import k8slab.kernels.inner as inner\ntimes = inner.times",
        "from .inner import times",
        "lazy from k8slab.kernels.inner import times",
        "lazy import k8slab.kernels.inner",
    ],
)
def test_cache_key_includes_only_imported_files(package, importing):
    write(package, "middle", "from k8slab.kernels.outer import run")
    write(package, "outer", OUTER.replace("from k8slab.kernels.inner import times", importing))
    files = {path.name for path in dependencies_of(package, "middle")}
    assert {"middle.py", "outer.py", "inner.py"} < files
    write(package, "other", INNER.format(9))
    assert "other.py" not in {path.name for path in dependencies_of(package, "middle")}


def dependencies_of(package, name):
    return sources.dependencies(package / "kernels" / f"{name}.py", package / "kernels")


@pytest.mark.parametrize(
    "importing",
    [
        "from k8slab.kernels.a.b.deep import times",
        "from k8slab.kernels.a.b import (  # (a comment)\n    deep as d,\n)",
        "import numpy, k8slab.kernels.a.b.deep",
        "from .b import deep",
        "from ..a.b.deep import times",
        "from k8slab.kernels.a import times",
    ],
)
def test_cache_key_follows_imports_into_subpackages(package, importing):
    (package / "kernels" / "a" / "b").mkdir(parents=True)
    write(package, "a/__init__", "from .b.deep import times")
    write(package, "a/b/deep", "from ... import inner")
    write(package, "a/top", importing)
    names = {path.name for path in dependencies_of(package, "a/top")}
    assert {"top.py", "deep.py", "inner.py", Path(jit.__file__).name} < names
    assert "outer.py" not in names


def _double(x):
    return 2 * x


@pytest.fixture
def cache_folder(tmp_path, monkeypatch):
    monkeypatch.setattr("numba.core.config.CACHE_DIR", str(tmp_path))
    return tmp_path


def doubled(value):
    """The result from a new dispatcher, and whether it came from the cache."""
    double = kernel(_double)
    return double(value), bool(double.stats.cache_hits)


@pytest.mark.long
@needs_cache_internals
@pytest.mark.parametrize("suffix", ["nbi", "nbc"])
@pytest.mark.parametrize("damage", ["empty", "truncated", "zeroed"])
def test_damaged_cache_file_costs_one_recompile(cache_folder, suffix, damage):
    assert doubled(21) == (42, False)
    (file,) = cache_folder.rglob(f"*.{suffix}")
    data = file.read_bytes()
    half = len(data) // 2
    damaged = {"empty": b"", "truncated": data[:half], "zeroed": data[:half] + bytes(200) + data[half + 200 :]}
    file.write_bytes(damaged[damage])
    assert [doubled(21), doubled(21)] == [(42, False), (42, True)]


@pytest.mark.long
@needs_cache_internals
def test_code_for_another_signature_is_never_run(cache_folder):
    doubled(21)
    (for_int,) = cache_folder.rglob("*.nbc")
    doubled(0.25)
    (for_float,) = set(cache_folder.rglob("*.nbc")) - {for_int}
    for_float.write_bytes(for_int.read_bytes())
    assert doubled(0.25) == (0.5, False)


@pytest.mark.long
@needs_cache_internals
def test_signatures_saved_by_concurrent_processes_are_all_kept(cache_folder):
    doubled(21)
    saved = {file: file.read_bytes() for file in cache_folder.rglob("*.nb?")}
    for file in saved:
        file.unlink()
    doubled(0.25)
    # The first process finishes last.
    for file, data in saved.items():
        file.write_bytes(data)
    assert [doubled(21), doubled(0.25)] == [(42, True), (0.5, True)]


@pytest.mark.long
@needs_cache_internals
def test_read_only_cache_folder_is_read_and_user_cache_gets_the_rest(cache_folder, tmp_path_factory, monkeypatch):
    home = tmp_path_factory.mktemp("home")
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.setenv("XDG_CACHE_HOME", str(home))
    assert doubled(21) == (42, False)
    files = {*cache_folder.rglob("*")}

    def open_file(path, mode="r", *args, **options):
        # Permission bits do not stop root.
        if {"w", "a"} & {*mode} and cache_folder in Path(path).parents:
            raise PermissionError(path)
        return open_path(Path(path), mode, *args, **options)

    open_path = Path.open
    monkeypatch.setattr("numba.core.caching.open", open_file, raising=False)
    monkeypatch.setattr(Path, "open", open_file)
    assert [doubled(21), doubled(0.25), doubled(0.25)] == [(42, True), (0.5, False), (0.5, True)]
    assert {*cache_folder.rglob("*")} == files
    assert len([*home.rglob("*.nbc")]) == 1


@needs_cache_internals
@pytest.mark.long
def test_cache_folder_serves_read_only_install_at_another_path(package, tmp_path):
    assert run_in_subprocess(package, NUMBA_CACHE_DIR=tmp_path / "cache") == ["compiling", "41"]
    moved = shutil.copytree(package, tmp_path / "elsewhere" / "k8slab", copy_function=shutil.copy)
    (moved / "kernels" / "__pycache__").write_text("")
    folders = {"NUMBA_CACHE_DIR": (tmp_path / "cache").rename(tmp_path / "restored")}
    assert run_in_subprocess(moved, **folders) == ["41"]
    # Installations with different sources do not replace each other's entries.
    write(moved, "inner", INNER.format(3))
    assert run_in_subprocess(moved, **folders) == ["compiling", "61"]
    assert run_in_subprocess(package, **folders) == ["41"]


@needs_cache_internals
@pytest.mark.long
def test_failed_cache_write_never_leaves_stale_code(package):
    pytest.importorskip("resource")
    assert run_in_subprocess(package) == ["compiling", "41"]
    write(package, "inner", INNER.format(3))
    # The index fits within this limit, and the machine code does not.
    limit = "import resource; resource.setrlimit(resource.RLIMIT_FSIZE, (3000, 3000))"
    assert run_in_subprocess(package, limit) == ["compiling", "61"]
    assert run_in_subprocess(package) == ["compiling", "61"]


# -- kernels that call kernels ------------------------------------------------------------


@kernel
def _add(numbers, more):
    numbers[0] += more
    return numbers[0]


@kernel
def _add_twice(numbers, more):
    _add(numbers, 1)
    return _add(numbers, more) + np.zeros(3).shape[0]


@no_refcount_kernel
def _add_often(numbers, more):
    return _add_twice(numbers, more) + _add(numbers, 10)


@pytest.mark.long
def test_kernel_gives_same_result_to_python_and_kernel_callers():
    numbers = np.zeros(1, dtype=np.int64)
    assert _add_often(numbers, np.int64(5)) == (1 + 5 + 3) + (1 + 5 + 10)
    assert _add(numbers, 1) == 17
    assert _add_twice(numbers, 0) == 18 + 3
    assert _add_often.py_func(np.zeros(1, dtype=np.int64), 5) == 25


def uncached_copy(function):
    """Return a new dispatcher for the kernel, without a disk cache."""
    return Kernel(function.py_func, {"error_model": "numpy", "nogil": True}, lambda args: None)


@pytest.mark.long
@needs_cache_internals
def test_callee_is_compiled_once_for_literal_and_variable_arguments():
    uncached_copy(_add_often)(np.zeros(1, dtype=np.int64), np.int64(5))
    assert len(_add._callee.overloads) == 1


class _Part(NamedTuple):
    numbers: np.ndarray
    sign: int


class _Whole(NamedTuple):
    """A nested tuple with fields of different sizes."""

    on: bool
    inner: _Part
    grid: np.ndarray
    half: float


@no_refcount_kernel
def _of_part(part, k):
    part.numbers[k] += 1
    return part.sign * part.numbers[k]


@kernel
def _flipped(whole):
    return _Part(whole.inner.numbers, -whole.inner.sign)


@kernel
def _same(whole):
    return whole


@no_refcount_kernel
def _of_whole(whole, maybe, scale):
    total = 0.0
    for k in range(whole.grid.shape[0]):
        total += _of_part(whole.inner, k) * whole.grid[k, 1] + _of_part(_flipped(_same(whole)), k)
    if maybe is not None:
        total += _of_part(maybe, 0)
    return total * scale.half if whole.on else -1.0


@kernel
def _sum_over(whole, maybe):
    total = 0.0
    for _ in range(3):
        total += _of_whole(whole, maybe, scale=whole)
    return total, _same(whole).half


@pytest.mark.long
@pytest.mark.parametrize("on", [False, True])
@pytest.mark.parametrize("with_part", [False, True])
def test_passing_tuples_by_reference_matches_python(on, with_part):
    def given():
        whole = _Whole(on, _Part(np.arange(3), 2), np.arange(6.0).reshape(3, 2), 0.5)
        return whole, _Part(np.zeros(1, dtype=np.int64), -1) if with_part else None

    with pytest.MonkeyPatch.context() as patch:
        for each in (_of_part, _flipped, _same, _of_whole):
            patch.setitem(globals(), each.py_func.__name__, each.py_func)
        python = given()
        expected = _sum_over.py_func(*python)
    compiled = given()
    assert _sum_over(*compiled) == expected
    assert compiled[0].inner.numbers.tolist() == python[0].inner.numbers.tolist() != [0, 1, 2]


@kernel
def _with_sign(part):
    return part, part.sign


@kernel
def _largest(numbers):
    best, most = _with_sign(_Part(numbers, -1))
    for sign in range(5):
        part, now = _with_sign(_Part(numbers, sign % 4))
        if now > most:
            best, most = part, now
    return best.sign, best


@pytest.mark.long
def test_returned_by_reference_tuple_is_not_overwritten():
    sign, best = _largest(np.arange(2))
    assert sign == best.sign == 3
    assert best.numbers.tolist() == [0, 1]


@pytest.mark.long
@needs_cache_internals
def test_by_reference_tuple_is_one_llvm_argument():
    uncached_copy(_sum_over)(_Whole(True, _Part(np.arange(3), 2), np.zeros((3, 2)), 0.5), None)
    library = next(iter(_of_part._callee.overloads.values())).library
    (function,) = (each for each in library._final_module.functions if "_of_part" in each.name)
    # The return slot, the exception slot, the tuple and the index.
    assert len(list(function.arguments)) == 4


@pytest.mark.long
def test_compilation_restores_gc_state():
    @kernel
    def add(a):
        return a + 1

    for collects in (True, False):
        (gc.enable if collects else gc.disable)()
        try:
            add(1 if collects else 1.0)
            assert gc.isenabled() == collects
        finally:
            gc.enable()


def test_typing_error_in_callee_is_reported():
    @kernel
    def inner(x):
        return x.nothing

    @kernel
    def outer(x):
        return inner(x)

    with pytest.raises(TypingError, match="Unknown attribute 'nothing'"):
        outer(np.zeros(1))


@pytest.mark.long
def test_read_only_install_uses_user_cache(package, tmp_path):
    # A file named like the folder simulates a read-only install, even for root.
    (package / "kernels" / "__pycache__").write_text("")
    home = {"HOME": tmp_path / "home", "XDG_CACHE_HOME": tmp_path / "home" / "cache"}
    assert run_in_subprocess(package, **home) == ["compiling", "41"]
    assert run_in_subprocess(package, **home) == ["41"]


@pytest.mark.long
def test_unwritable_cache_compiles_in_every_process(package, tmp_path):
    (package / "kernels" / "__pycache__").write_text("")
    file = tmp_path / "file"
    file.write_text("")
    for _ in range(2):
        assert run_in_subprocess(package, HOME=file, XDG_CACHE_HOME=file) == ["compiling", "41"]


def test_compile_listener_is_notified_once():
    calls: list[str] = []
    compile_notice.add_listener(lambda: calls.append("once"))
    compile_notice.notify()
    compile_notice.notify()
    assert calls == ["once"]


@pytest.mark.parametrize(("listens", "looks", "said"), [(False, True, 1), (False, False, 0), (True, True, 0)])
def test_compile_notice_is_printed_only_on_terminal_without_listener(listens, looks, said, monkeypatch, capsys):
    monkeypatch.setattr(compile_notice, "count", 0)
    monkeypatch.setattr(compile_notice, "_listeners", [lambda: None] if listens else [])
    monkeypatch.setattr(sys.stderr, "isatty", lambda: looks, raising=False)
    monkeypatch.delitem(sys.modules, "ipykernel", raising=False)
    for _ in range(2):
        compile_notice.notify()
    assert capsys.readouterr().err == f"{compile_notice.MESSAGE}\n" * said


@pytest.mark.long
def test_untested_numba_version_uses_standard_dispatcher_with_a_cache(cache_folder, monkeypatch):
    monkeypatch.setattr("numba.__version__", "99.0.0rc1")
    assert [doubled(21), doubled(21), doubled(0.25)] == [(42, False), (42, True), (0.5, False)]
    assert type(kernel(_double).load()).__module__.startswith("numba.")


NEWER_NUMBA = "import numba; numba.__version__ = '99.0.0'"


@pytest.mark.long
def test_cache_of_a_newer_numba_is_invalidated_by_changed_dependency(package):
    assert run_in_subprocess(package, NEWER_NUMBA) == ["compiling", "41"]
    assert run_in_subprocess(package, NEWER_NUMBA) == ["41"]
    write(package, "inner", INNER.format(3))
    assert run_in_subprocess(package, NEWER_NUMBA) == ["compiling", "61"]


@pytest.mark.long
def test_newer_numba_works_without_a_writable_cache(package, tmp_path):
    (package / "kernels" / "__pycache__").write_text("")
    (file := tmp_path / "file").write_text("")
    assert run_in_subprocess(package, NEWER_NUMBA, HOME=file, XDG_CACHE_HOME=file) == ["compiling", "41"]

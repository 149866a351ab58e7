"""A file that another program has open cannot be replaced on Windows. The old result then stays whole."""

import errno
import os
from contextlib import contextmanager
lazy import _winapi

import pytest

from k8slab.errors import OutputError
from k8slab.files.output import OutputFolder, check_output_file, write_text
from tests.support.folders import contents

OLD = {"a.csv": b"old a", "stale.csv": b"old", "summary.csv": b"old summary"}
NEW = {"a.csv": b"new", "added.csv": b"new", "summary.csv": b"new"}


@pytest.fixture
def folder(tmp_path):
    for name, content in OLD.items():
        (tmp_path / name).write_bytes(content)
    return tmp_path.resolve()


@contextmanager
def held_open(path):
    """Keep a file open. Other systems allow its replacement, so there Windows is imitated."""

    def refusing(function):
        def call(*paths, **keywords):
            if function.__name__ == "symlink" or str(path) in map(str, paths):
                raise PermissionError(errno.EACCES, "Access is denied")
            return function(*paths, **keywords)

        return call

    with path.open("rb"), pytest.MonkeyPatch.context() as patch:
        if os.name != "nt":
            for name in ("replace", "rename", "unlink", "symlink"):
                patch.setattr(os, name, refusing(getattr(os, name)))
        yield


def save(folder):
    with OutputFolder(folder) as output:
        for name in NEW:
            output.write_text(name, "new")
        output.remove("stale.csv")


@pytest.mark.parametrize("name", OLD)
def test_open_file_is_named_and_the_old_result_stays_whole(folder, name):
    with held_open(folder / name), pytest.raises(OutputError, match=f"'{name}' is open in another program"):
        save(folder)
    assert contents(folder) == OLD
    save(folder)
    assert contents(folder) == NEW


def test_single_open_file_is_kept(folder):
    with held_open(folder / "a.csv"), pytest.raises(OutputError, match=r"'a\.csv' is open in another program"):
        write_text(folder / "a.csv", "new")
    assert contents(folder) == OLD


@pytest.mark.skipif(os.name != "nt", reason="needs the sharing modes of Windows")
def test_file_that_a_spreadsheet_has_locked_is_reported_before_the_run(folder):
    share_read = 1
    handle = _winapi.CreateFile(str(folder / "a.csv"), _winapi.GENERIC_READ, share_read, 0, _winapi.OPEN_EXISTING, 0, 0)
    try:
        with pytest.raises(OutputError, match="is open in another program"):
            check_output_file(folder / "a.csv")
    finally:
        _winapi.CloseHandle(handle)

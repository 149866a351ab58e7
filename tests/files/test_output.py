"""The atomic writer, under kills, write failures and concurrent use."""

import errno
import itertools
import os
import signal
import stat
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from k8slab.errors import OutputError
from k8slab.files.inputs import record_input
from k8slab.files.output import AppendLog, OutputFolder, check_output_file, output_file, write_text
from tests.support.folders import contents, file_size_limit

pytestmark = pytest.mark.skipif(os.name != "posix", reason="needs POSIX signals and links")

OLD = {"a.csv": b"old a", "figures/b.svg": b"old b", "stale.csv": b"old", "notes.txt": b"mine"}
NEW = {"a.csv": b"new a", "figures/b.svg": b"new b", "added.csv": b"new", "notes.txt": b"mine"}

# Copies the folder "old" to "0", "1", ... In copy N, a writer receives the signal before its Nth file operation.
SIGNALED_WRITERS = """
import itertools, os, shutil, signal, sys
from filelock import FileLock
from k8slab.files.output import OutputFolder

def write(folder, step):
    steps = itertools.count()
    def hook(event, _):
        if event == "os.symlink" and sys.argv[3] == "no-links":
            raise PermissionError(1, "not supported")
        if event in ("os.rename", "os.link", "os.symlink", "os.remove", "os.rmdir", "os.chmod") and next(steps) == step:
            os.kill(os.getpid(), int(sys.argv[2]))
    with OutputFolder(folder) as output:
        sys.addaudithook(hook)
        for name, text in {"a.csv": "new a", "figures/b.svg": "new b", "added.csv": "new"}.items():
            output.write_text(name, text)
        output.remove("stale.csv")

for step in range(200):
    folder = shutil.copytree(f"{sys.argv[1]}/old", f"{sys.argv[1]}/{step}")
    if not os.fork():
        try:
            signal.signal(signal.SIGINT, signal.default_int_handler)  # background jobs inherit SIG_IGN
            write(folder, step)
            os._exit(0)
        finally:
            os._exit(1)
    if not os.wait()[1]:
        sys.exit(0)
sys.exit(1)
"""


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "old" / "figures").mkdir(parents=True)
    for name, content in OLD.items():
        (tmp_path / "old" / name).write_bytes(content)
    return tmp_path / "old"


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("name", "links"), [("SIGKILL", "links"), ("SIGINT", "links"), ("SIGKILL", "no-links")])
def test_signal_at_any_step_leaves_the_old_or_the_new_result(folder, name, links):
    number = str(int(getattr(signal, name)))
    subprocess.run([sys.executable, "-c", SIGNALED_WRITERS, folder.parent, number, links], check=True, timeout=240)
    states = []
    for copy in sorted(folder.parent.glob("[0-9]*"), key=lambda path: int(path.name)):
        moved = copy.rename(f"{copy}-moved")
        after_signal = contents(moved, hidden=False)
        with OutputFolder(moved):
            pass
        states.append(contents(moved))
        assert links == "no-links" or after_signal == states[-1]
        assert not any(path.is_symlink() or path.name.startswith(".") for path in moved.rglob("*"))
    assert [state for state, _ in itertools.groupby(states)] == [OLD, NEW]


def test_failed_write_names_the_file_and_keeps_the_old_result(folder):
    def write():
        with file_size_limit(1000), OutputFolder(folder) as output:
            output.remove("stale.csv")
            output.write_text("a.csv", "new")
            output.write_text("added.csv", "x" * 2000)

    with pytest.raises(OutputError) as raised:
        write()
    assert str(raised.value) == f"cannot write '{folder}/added.csv': {os.strerror(errno.EFBIG)}"
    assert contents(folder) == OLD


@pytest.mark.parametrize("plan", ["", "[1, 2]", '[[], ["../outside"]]'])
def test_damaged_staging_folder_is_reported_and_deletes_nothing(folder, tmp_path, plan):
    (folder / ".k8slab.tmp" / "current").mkdir(parents=True)
    (folder / ".k8slab.tmp" / "plan.json").write_text(plan)
    (tmp_path / "outside").write_text("mine")
    before = contents(tmp_path)
    with pytest.raises(OutputError, match="is damaged"), OutputFolder(folder):
        pass
    assert contents(tmp_path) == before


def test_log_keeps_only_whole_lines(tmp_path):
    log = AppendLog(tmp_path / "runs.csv", "head\n")
    log.append("row\n")
    with pytest.raises(OutputError, match=r"runs\.csv"), file_size_limit(1000):
        log.append("x" * 2000 + "\n")
    assert contents(tmp_path) == {"runs.csv": b"head\nrow\n"}


def test_locked_folder_rejects_a_second_result_but_not_a_single_file(folder):
    with OutputFolder(folder) as output:
        output.write_text("a.csv", "new")
        with pytest.raises(OutputError, match="another k8slab run"), OutputFolder(folder / "figures" / ".."):
            pass
        write_text(folder / "other.html", "other")
    assert contents(folder) == {**OLD, "a.csv": b"new", "other.html": b"other"}


@pytest.mark.long
def test_concurrent_writers_of_one_data_set_take_turns(tmp_path):
    def increment(_):
        with OutputFolder(tmp_path, lock="a") as output:
            count = int((tmp_path / "a").read_text()) + 1
            output.write_text("a", str(count))
            output.write_text("b", str(count))

    (tmp_path / "a").write_text("0")
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(increment, range(40)))
    assert contents(tmp_path) == {"a": b"40", "b": b"40"}


@pytest.mark.parametrize("link", [Path.symlink_to, Path.hardlink_to])
def test_input_is_protected_under_any_name(folder, tmp_path, link):
    link(tmp_path / "alias.csv", folder / "a.csv")
    record_input(tmp_path / "alias.csv")
    with pytest.raises(OutputError, match=r"a\.csv': it is an input \(read as '.*alias\.csv'\)"):
        write_text(folder / "a.csv", "new")
    with OutputFolder(folder) as output:
        output.remove("a.csv")
    assert contents(folder) == OLD


def test_permissions_follow_the_old_file_or_the_umask(folder):
    (folder / "a.csv").chmod(0o600)
    umask = os.umask(0o027)
    try:
        with OutputFolder(folder) as output:
            paths = [output.write_text(name, "new") for name in ("a.csv", "added.csv")]
    finally:
        os.umask(umask)
    assert [stat.S_IMODE(path.stat().st_mode) for path in paths] == [0o600, 0o640]


def test_read_only_file_is_not_replaced(folder):
    if os.geteuid() == 0:
        pytest.skip("root can write every file")
    (folder / "a.csv").chmod(0o444)
    with pytest.raises(OutputError, match="read-only"):
        write_text(folder / "a.csv", "new")


def test_named_link_is_followed_but_a_link_in_a_result_folder_is_replaced(folder, tmp_path):
    (tmp_path / "link").symlink_to(folder / "a.csv")
    write_text(tmp_path / "link", "through")
    with OutputFolder(tmp_path) as output:
        output.write_text("link", "replaced")
        output.write_text("second", "")
    assert (folder / "a.csv").read_text() == "through"
    assert (tmp_path / "link").read_text() == "replaced"


def test_streams_are_written_and_not_replaced(tmp_path, capfd):
    os.write(1, b"before ")
    write_text("/dev/stdout", "text")
    assert capfd.readouterr().out == "before text"
    os.mkfifo(tmp_path / "pipe")
    with os.fdopen(os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)) as pipe:
        write_text(tmp_path / "pipe", "text")
        assert pipe.read() == "text"
    assert (tmp_path / "pipe").is_fifo()


def test_checks_and_failures_leave_no_new_folder(tmp_path):
    check_output_file(tmp_path / "a" / "b" / "file")
    with pytest.raises(ZeroDivisionError), output_file(tmp_path / "c" / "file"):
        raise ZeroDivisionError
    assert not list(tmp_path.iterdir())


def test_longest_file_name_can_be_written(tmp_path):
    assert write_text(tmp_path / ("x" * 255), "text").read_text() == "text"

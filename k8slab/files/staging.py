"""Atomic replacement of several files in a folder that also holds other files.

A rename replaces one file atomically. To replace several, the commit routes them through one symbolic link:

1. The new files are written to `new/` in a hidden staging folder. The old ones are hard-linked into `old/`.
2. Each destination becomes a link to `current/NAME`, where `current` points to `old`. Readers see no change.
3. One rename points `current` to `new`. Readers now see all the new files.
4. Each link is replaced by the file that it points to.

A process that is killed at any step leaves a complete old or new result, and the next writer performs step 4.
On a file system without links, all old files are moved aside, and then the new ones are renamed one by one. If an old
file cannot be moved, the others are put back. After a kill, the next writer renames any new files that remain.
"""

import errno
import json
import os
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from k8slab.files.documents import parse_json


class StagingArea:
    """A hidden folder in which files wait until they are committed. The caller holds the lock for it."""

    def __init__(self, folder: Path, name: str) -> None:
        self._folder = folder
        self._root = folder / name
        self._current = self._root / "current"
        self._plan = self._root / "plan.json"

    def path(self, name: str) -> Path:
        """Return the temporary path of a new file."""
        path = self._root / "new" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        return path

    def finish(self, name: str) -> None:
        """Flush a new file to disk, and give it the permissions of the file that it replaces."""
        path, destination = self.path(name), self._folder / name
        _sync(path)
        with suppress(OSError):  # there is no old file, or the file system has no permissions
            old = destination.stat()
            shutil.copymode(destination, path)
            if hasattr(os, "chown"):
                os.chown(path, -1, old.st_gid)
                os.chown(path, old.st_uid, -1)

    def commit(self, written: Sequence[str], removed: Sequence[str]) -> None:
        """Move the written files into the folder and delete the removed ones, as one change."""
        for name in written:
            (self._folder / name).parent.mkdir(parents=True, exist_ok=True)
        if len(written) == 1 and not removed:
            with _replacing(written[0]):
                self.path(written[0]).replace(self._folder / written[0])
        elif written or removed:
            (self._root / "new").mkdir(parents=True, exist_ok=True)
            self._plan.write_text(json.dumps([written, removed]), encoding="utf-8")
            _sync(self._plan)
            self._switch([*written, *removed])
        self.clean_up()

    def clean_up(self) -> None:
        """Complete or undo an interrupted commit, and delete the staging folder."""
        if os.path.lexists(self._current):
            written, removed = self._read_plan()
            linked = self._current.is_symlink()
            for name in (*written, *removed):
                source, destination = self._current / name, self._folder / name
                if linked and not (destination.is_symlink() and destination.readlink() == self._link_target(name)):
                    continue
                if os.path.lexists(source):
                    source.replace(destination)
                elif linked or name in removed:
                    destination.unlink(missing_ok=True)
            self._current.rename(self._root / "done")  # `current` must never outlive the plan
        if self._root.exists():
            shutil.rmtree(self._root)

    def _read_plan(self) -> tuple[list[str], list[str]]:
        with suppress(FileNotFoundError, ValueError, TypeError):
            written, removed = parse_json(self._plan.read_bytes(), self._plan.name)
            # The folder may be a copy from elsewhere, so its plan must not reach outside it.
            if all((self._folder / name).parent.resolve().is_relative_to(self._folder) for name in written + removed):
                return written, removed
        raise OSError(f"{str(self._root)!r}, left by an interrupted run, is damaged. Move it away and try again")

    def _switch(self, names: Sequence[str]) -> None:
        if not self._link_old_files(names):
            self._move_old_files_aside(names)
            return
        for name in names:
            self._replace_with_link(self._folder / name, self._link_target(name))
        self._replace_with_link(self._current, Path("new"))

    def _move_old_files_aside(self, names: Sequence[str]) -> None:
        """Make room for all new files, or change nothing. Windows cannot move a file that another program has open."""
        aside = {name: self._root / f"aside-{number}" for number, name in enumerate(names)}
        try:
            (self._root / "new").rename(self._current)
            for name, kept in aside.items():
                with _replacing(name), suppress(FileNotFoundError):
                    (self._folder / name).rename(kept)
        except BaseException:
            for name, kept in aside.items():
                if os.path.lexists(kept):
                    kept.replace(self._folder / name)
            with suppress(FileNotFoundError):
                self._current.rename(self._root / "new")
            raise

    def _link_old_files(self, names: Sequence[str]) -> bool:
        """Make the old files available under `current`. Return False if the file system has no links."""
        if os.name != "posix":
            return False
        for name in names:
            (self._root / "old" / name).parent.mkdir(parents=True, exist_ok=True)
        try:
            for name in names:
                old, kept = self._folder / name, self._root / "old" / name
                if old.is_symlink():
                    kept.symlink_to(os.path.realpath(old))
                elif old.exists():
                    kept.hardlink_to(old)
            self._current.symlink_to("old")
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT):
                raise
            return False
        return True

    def _link_target(self, name: str) -> Path:
        # Relative, so that the folder can be moved or copied after a kill.
        return Path(os.path.relpath(self._current / name, (self._folder / name).parent.resolve()))

    def _replace_with_link(self, path: Path, target: Path) -> None:
        link = self._root / "link"
        link.symlink_to(target)
        link.replace(path)


def check_not_open(path: Path) -> None:
    """Raise OSError if another program, such as a spreadsheet on Windows, keeps an existing file from being written."""
    with _replacing(path.name):
        path.open("r+b").close()


@contextmanager
def _replacing(name: str) -> Iterator[None]:
    try:
        yield
    except PermissionError as error:
        raise OSError(f"{name!r} is open in another program, or is protected. Close it and try again") from error


def _sync(path: Path) -> None:
    with path.open("r+b") as file:
        os.fsync(file.fileno())

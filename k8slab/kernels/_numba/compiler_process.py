"""A child process that compiles kernels into the disk cache. Numba compiles on only one core of a process.

The parent sends lists of specializations, and each list replaces the previous one. The child sends nothing back. It
exits after a while without work, or when its standard input closes, which also happens if the parent is killed.
"""

import os
import pickle
import queue
import subprocess
import sys
import threading
from collections.abc import Sequence
from contextlib import suppress
from typing import BinaryIO, Final

from k8slab.kernels._numba.specialization import Specialization

_EXIT_AFTER_IDLE_S: Final = 10.0


class CompilerProcess:
    """The parent's handle of one child. Raises OSError if the system cannot start a process."""

    def __init__(self) -> None:
        # With the parent's search path and -P, the child imports the same k8slab from any working directory.
        search_path = os.pathsep.join(os.path.abspath(folder) for folder in sys.path)
        self._process = subprocess.Popen(
            [sys.executable, "-P", "-m", __name__],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            env={**os.environ, "PYTHONPATH": search_path},
            start_new_session=True,  # Ctrl-C interrupts the parent's run, and the next run still needs the kernels.
        )

    def send(self, specializations: Sequence[Specialization]) -> None:
        """Replace the child's work. Does nothing if the child has exited."""
        work = []
        for each in specializations:
            # The parent compiles a kernel that takes a class without an importable name.
            with suppress(pickle.PicklingError, AttributeError):
                work.append(pickle.dumps((each.kernel, each.argument_types)))
        assert self._process.stdin is not None
        with suppress(OSError, ValueError):
            self._process.stdin.write(pickle.dumps(work))

    def is_alive(self) -> bool:
        """Return whether the child is still running."""
        return self._process.poll() is None

    def stop(self) -> None:
        """End the child. Cache files are written atomically, so only the unfinished kernel is lost."""
        self._process.kill()
        self._process.wait()
        self.close_pipe()

    def close_pipe(self) -> None:
        """Close this process's end of the child's standard input."""
        assert self._process.stdin is not None
        self._process.stdin.close()


def _serve() -> None:
    """Compile the specializations of the latest message, apart from those that another process has or compiles."""
    messages: queue.SimpleQueue[list[bytes]] = queue.SimpleQueue()
    # On Windows, loading SciPy's BLAS waits for any pending read of standard input, so the pipe is moved.
    pipe = os.fdopen(os.dup(0), "rb")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    threading.Thread(target=_read_messages, args=[pipe, messages], daemon=True).start()
    while True:
        try:
            work = messages.get(timeout=_EXIT_AFTER_IDLE_S)
        except queue.Empty:
            return
        for pickled in work:
            if not messages.empty():
                break
            specialization = Specialization(*pickle.loads(pickled))
            if not specialization.check_saved():
                specialization.compile_unless_claimed()


def _read_messages(pipe: BinaryIO, messages: queue.SimpleQueue[list[bytes]]) -> None:
    try:
        while True:
            messages.put(pickle.load(pipe))
    finally:
        os._exit(0)


if __name__ == "__main__":
    _serve()
    os._exit(0)  # A normal exit would wait for the lock of the pipe, which the reading thread holds.

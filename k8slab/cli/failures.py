"""The conversion of every failure of a command into one line on stderr and exit status 2."""

import functools
import os
import sys
import textwrap
import threading
import traceback
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stdout, suppress
from typing import Any, TextIO

import typer

from k8slab._interrupts import watching_interrupts
from k8slab.cli.console import print_message, warn
from k8slab.errors import K8slabError, OutputError


def errors_in_one_line[**P](command: Callable[P, None]) -> Callable[P, None]:
    """Wrap a command so that warnings and errors are printed without a traceback."""

    @functools.wraps(command)
    def run(*args: P.args, **kwargs: P.kwargs) -> None:
        acknowledge = functools.cache(_acknowledge)  # It prints once.
        try:
            with (
                watching_interrupts(at_once=True, acknowledge=acknowledge),
                warnings.catch_warnings(),
                _checked_stdout(),
            ):
                warnings.showwarning = warn
                command(*args, **kwargs)
        except typer.Exit, typer.BadParameter:
            raise
        except BrokenPipeError:  # the reader closed the pipe, as in `-o /dev/stdout | head`
            raise SystemExit(0) from None
        except (Exception, KeyboardInterrupt) as error:
            with suppress(OSError):  # stderr may be on the full disk too
                if os.environ.get("K8SLAB_DEBUG"):
                    traceback.print_exc()
                traceback.clear_frames(error.__traceback__)  # frees memory for the message
                print_message(_describe(error), "error: ", "bold red")
            raise SystemExit(2) from None

    return run


def report_thread_error(failure: threading.ExceptHookArgs) -> None:
    """Print the error that ends a background thread, such as a MemoryError, in one line."""
    if os.environ.get("K8SLAB_DEBUG"):
        threading.__excepthook__(failure)
    elif isinstance(failure.exc_value, Exception):
        print_message(_describe(failure.exc_value), "warning: ", "bold yellow")


def _acknowledge() -> None:
    with suppress(OSError):
        print("Stopping. Press Ctrl-C again to stop at once.", file=sys.stderr, flush=True)


def _describe(error: BaseException) -> str:
    if isinstance(error, K8slabError):
        return str(error)
    if isinstance(error, KeyboardInterrupt):
        return "interrupted"
    if isinstance(error, MemoryError):
        return "out of memory. Use fewer nodes, pods, seeds or workers, or simulate a shorter time"
    if isinstance(error, OSError) and error.filename is not None:
        return f"cannot use {str(error.filename)!r}: {error.strerror}"
    detail = textwrap.shorten(str(error), 300).rstrip(".")
    return f"unexpected {type(error).__name__}{': ' if detail else ''}{detail}. Set K8SLAB_DEBUG=1 to see the traceback"


@contextmanager
def _checked_stdout() -> Iterator[None]:
    if sys.stdout is None:
        raise OutputError(f"cannot write to stdout: it is closed. Redirect it to {os.devnull} instead")
    if hasattr(sys.stdout, "reconfigure"):
        sys.stdout.reconfigure(errors="backslashreplace")
    stdout: Any = _CheckedStream(sys.stdout)
    with redirect_stdout(stdout):
        try:
            yield
        finally:
            stdout.flush()


class _CheckedStream:
    """A proxy for stdout that identifies its write errors, which carry no file name."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def write(self, text: str) -> int:
        with self._reporting():
            return self._stream.write(text)

    def flush(self) -> None:
        with self._reporting():
            self._stream.flush()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    @contextmanager
    def _reporting(self) -> Iterator[None]:
        try:
            yield
        except OutputError:
            raise
        except OSError as error:
            # Otherwise Python reports the error again when it flushes stdout at exit.
            os.dup2(os.open(os.devnull, os.O_WRONLY), self._stream.fileno())
            if isinstance(error, BrokenPipeError):
                raise SystemExit(0) from None
            raise OutputError(f"cannot write to stdout: {error.strerror or error}") from error

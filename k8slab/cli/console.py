"""Messages on stderr, and the conversion of errors into one line and an exit status."""

from __future__ import annotations

import functools
import os
import sys
import warnings
from collections.abc import Callable
from typing import NoReturn, ParamSpec

import typer
from rich.console import Console
from rich.markup import escape

from k8slab.errors import K8slabError

P = ParamSpec("P")


def fail(message: str) -> NoReturn:
    Console(stderr=True).print(f"[bold red]error:[/bold red] {escape(message)}", highlight=False, soft_wrap=True)
    raise typer.Exit(2)


def warn(message: Warning | str, *_: object, **__: object) -> None:
    Console(stderr=True).print(f"[bold]warning:[/bold] {escape(str(message))}", highlight=False, soft_wrap=True)


def errors_in_one_line(command: Callable[P, None]) -> Callable[P, None]:
    @functools.wraps(command)
    def run(*args: P.args, **kwargs: P.kwargs) -> None:
        try:
            with warnings.catch_warnings():
                warnings.showwarning = warn
                command(*args, **kwargs)
            sys.stdout.flush()  # what can't be written is found here, and not by Python as it leaves
        except BrokenPipeError:
            # Who reads our stdout has seen enough (`| head`). Python would complain once more when it flushes.
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            raise typer.Exit(0) from None
        except K8slabError as error:
            fail(str(error))
        except OSError as error:
            if error.filename is not None:
                fail(f"cannot use {str(error.filename)!r}: {error.strerror}")
            # stdout, as on a full disk behind `>`. Python would complain once more when it flushes.
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            fail(f"cannot write to stdout: {error.strerror or error}")
        except KeyboardInterrupt:
            fail("interrupted")

    return run


def say(message: str) -> None:
    Console(stderr=True).print(escape(message), highlight=False, soft_wrap=True)

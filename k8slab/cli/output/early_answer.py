"""Printing a command's answer before its report, which takes seconds to draw."""

import sys
from collections.abc import Callable
from typing import Self


class EarlyAnswer:
    """Prints an answer while the command's files are still being written. Enter it before the output folder.

    A failure to print, as into a closed pipe, must not lose the files, so it is raised only at the end of the block.
    With --json it prints nothing: that document lists the files, and so it comes last.
    """

    def __init__(self, *, as_json: bool) -> None:
        self._as_json = as_json
        self._failure: BaseException | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        if error_type is None and self._failure is not None:
            raise self._failure

    def show[**P](self, print_answer: Callable[P, None], *args: P.args, **kwargs: P.kwargs) -> None:
        """Call a function that prints the answer, and flush its output."""
        if self._as_json:
            return
        try:
            print_answer(*args, **kwargs)
            sys.stdout.flush()
        except KeyboardInterrupt:  # `Interrupted` is an Exception too.
            raise
        except (Exception, SystemExit) as failure:
            self._failure = failure

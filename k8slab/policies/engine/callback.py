"""The Python side of `kernels.python_calls`."""

import time
from collections.abc import Callable, Generator, Iterator
from contextlib import closing, contextmanager
from ctypes import CFUNCTYPE, c_void_p
from functools import partial
from typing import Final

import numpy as np

from k8slab.kernels.python_calls import ANSWERED, CALL, ENTRIES, REQUEST, STOP, PythonCall

_CFunction: Final = CFUNCTYPE(None)
_REPORT_EVERY_S: Final = 0.1
# About what a kernel that calls Python saves for each pod, against doing without it.
SAVING_S: Final = 0.0006


class Callback:
    """Answers the requests of a kernel. A subclass implements `_answer`.

    report : shows the progress at a simulated time, and returns whether the user has interrupted the run
    error  : the exception that has stopped the answers, which the caller must raise
    """

    error: BaseException | None = None

    def __init__(self, report: Callable[[int], bool] | None = None) -> None:
        self._message = np.zeros(ENTRIES, dtype=np.int64)
        self._report = report
        self._next_report_s = time.perf_counter() + _REPORT_EVERY_S

    def _answer(self, request: int, subject: int, pod: int, now_ns: int) -> None:
        raise NotImplementedError

    @contextmanager
    def listening(self) -> Iterator[PythonCall]:
        """Yield what a kernel needs to call this object."""
        with closing(self._answers()) as answers:
            next(answers)
            function = _CFunction(partial(next, answers, None))
            yield PythonCall(c_void_p.from_buffer(function).value or 0, self._message)

    def _answers(self) -> Generator[None]:
        """Answer one request for each `next`. A function would lose an exception from a signal before its `try`."""
        message, report = self._message, self._report
        try:
            while True:
                yield
                request, subject, pod, now_ns, _ = message.tolist()
                if report is not None and (clock_s := time.perf_counter()) > self._next_report_s:
                    self._next_report_s = clock_s + _REPORT_EVERY_S
                    if report(now_ns):
                        message[STOP] = 1
                self._answer(request, subject, pod, now_ns)
                message[REQUEST] = ANSWERED
        except BaseException as error:  # ctypes would only print it
            # Without an open request, this is the GeneratorExit from `close`.
            if message[REQUEST] != ANSWERED or not isinstance(error, GeneratorExit):
                self.error = error
                message[REQUEST] = CALL

"""Requests from a kernel to Python, through a C callback. `policies.engine.callback` is the other side.

An interpreted kernel that reaches `ask` is compiled and starts again, before Python has seen any request.
"""

from typing import Final, NamedTuple, Protocol

import numpy as np

from k8slab.kernels._numba.calls import call_address
from k8slab.kernels._numba.jit import inlined_kernel
from k8slab.kernels.arrays import Ints

# The entries of a message, whose length is ENTRIES:
#   REQUEST  what Python must do. It answers by writing ANSWERED. Any other value means that it has failed
#   SUBJECT  what the request is about, such as the position of a plugin
#   POD      the position of the pod in the batch or in the interval
#   NOW_NS   the simulated time
#   STOP     Python sets it to 1 to make the fast-forward loop end its interval
REQUEST, SUBJECT, POD, NOW_NS, STOP, ENTRIES = range(6)
# The values of REQUEST. A kernel can define further ones.
ANSWERED, CALL = range(2)


class CallsPython(Protocol):
    """The address of a C function without arguments, and the message, int64[ENTRIES], that this function reads."""

    @property
    def address(self) -> int: ...
    @property
    def message(self) -> Ints: ...


class PythonCall(NamedTuple):
    """The plainest `CallsPython`. The address 0 means that there is nothing to call."""

    address: int
    message: Ints


NO_CALL: Final = PythonCall(0, np.zeros(ENTRIES, dtype=np.int64))


@inlined_kernel
def ask(call: CallsPython, request: int, subject: int) -> bool:
    """Send a request to Python, and return whether it was answered."""
    call.message[REQUEST] = request
    call.message[SUBJECT] = subject
    call_address(call.address)
    return bool(call.message[REQUEST] == ANSWERED)

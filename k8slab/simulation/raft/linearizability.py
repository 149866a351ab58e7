"""A linearizability checker for histories of concurrent operations.

A history is linearizable if each operation can be assigned a point between its invocation and its response such
that sequential execution in that order gives the observed responses (Herlihy and Wing 1990). The search is that
of Wing and Gong (1993) with the memoization of Lowe (2017). Keys are independent, so each is checked separately.

An operation that never returned may have taken effect at any time after its invocation, or never.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from k8slab._suggestions import SuggestsNames
from k8slab.errors import InputError
from k8slab.units import counted


class Operation(NamedTuple):
    """One client operation in a history.

    Parameters
    ----------
    client : int
        The client ID.
    kind : str
        For the default model: "put" replaces the key's values with `argument`, "append" adds `argument`, "get" reads
        the values, and "cas" is compare-and-swap.
    key : str
        The key.
    argument : object
        The value to write, or `(expected, new)` for "cas".
    answer : object
        The response: the key's values after the operation, or for "cas" whether it succeeded. None if unknown.
    invoked : int
        Invocation time, in any unit.
    returned : int or None
        Response time in the same unit, or None if there was no response.
    """

    client: int
    kind: str
    key: str
    argument: Any
    answer: Any
    invoked: int
    returned: int | None


@dataclass(frozen=True)
class Verdict(SuggestsNames):
    """The result of `check_linearizable`. Its truth value is `linearizable`.

    Parameters
    ----------
    linearizable : bool
        Whether the history is linearizable.
    key : str or None
        The first key that has no valid order, or None.
    order : dict of str to list of int
        A linearization of each key that passed, as indices into the history.
    explained : int
        The total number of ordered operations. On failure, the length of the longest valid order found for `key`.
    """

    linearizable: bool
    key: str | None
    order: dict[str, list[int]]
    explained: int

    @property
    def text(self) -> str:
        """The verdict in words."""
        operations = counted(self.explained, "operation")
        if self.linearizable:
            return f"The history is linearizable, with {operations} in a valid order."
        return f"The history is not linearizable: the longest valid order for key {self.key!r} has {operations}."

    def __bool__(self) -> bool:
        return self.linearizable


State = tuple[Any, ...]
# A sequential specification: maps a state and an operation to the next state and the response.
Model = Callable[[State, Operation], tuple[State, Any]]


def key_value_model(state: State, operation: Operation) -> tuple[State, Any]:
    """Apply put, append, get or cas to a tuple of values. cas succeeds only on a single value."""
    if operation.kind == "get":
        return state, state
    if operation.kind == "put":
        return (operation.argument,), (operation.argument,)
    if operation.kind == "append":
        next_state = (*state, operation.argument)
        return next_state, next_state
    if operation.kind == "cas":
        expected, new = operation.argument
        swapped = state == (expected,)
        return ((new,) if swapped else state), swapped
    raise InputError(f"unknown operation {operation.kind!r}: expected put, append, get or cas")


def register_model(state: State, operation: Operation) -> tuple[State, Any]:
    """Apply an operation to a single-value register. This is a model for `check_linearizable`.

    Parameters
    ----------
    state : tuple
        The register: `()` before the first write, and `(value,)` afterward.
    operation : Operation
        A "write", a "read", or a "cas" whose argument is `(expected, new)`.

    Returns
    -------
    state : tuple
        The register after the operation.
    answer : object
        For a read, the value, or `()` before the first write. For a cas, whether it succeeded. For a write, the
        recorded response, which is not checked.

    Raises
    ------
    InputError
        If the kind of the operation is unknown.

    Examples
    --------
    >>> write = Operation(1, "write", "r", 5, None, invoked=0, returned=10)
    >>> early, late = (Operation(2, "read", "r", None, 5, start, start + 1) for start in (4, 11))
    >>> bool(check_linearizable([write, early, late], register_model))
    True
    """
    if operation.kind == "read":
        return state, state[0] if state else ()
    if operation.kind == "write":
        return (operation.argument,), operation.answer
    if operation.kind == "cas":
        expected, new = operation.argument
        swapped = state == (expected,)
        return ((new,) if swapped else state), swapped
    raise InputError(f"unknown operation {operation.kind!r}: expected write, read or cas")


def check_linearizable(history: Iterable[Operation], model: Model = key_value_model) -> Verdict:
    """Check whether a history of operations is linearizable.

    Parameters
    ----------
    history : iterable of Operation
        The operations, in any order.
    model : callable, default key_value_model
        The sequential specification, `model(state, operation) -> (state, answer)`, such as `register_model`. The
        state is a tuple, initially `()`. A custom model may define any kinds of operation, but "get", "read" and a
        "cas" that returns False must not change the state.

    Returns
    -------
    Verdict
        True if the history is linearizable, with a valid order for each key.

    Raises
    ------
    InputError
        If an operation returns before it is invoked, or the model does not know its kind.

    Examples
    --------
    >>> put = Operation(1, "put", "x", 5, (5,), invoked=0, returned=10)
    >>> stale = Operation(2, "get", "x", None, (), invoked=11, returned=12)
    >>> bool(check_linearizable([put])), bool(check_linearizable([put, stale]))
    (True, False)
    """
    by_key: dict[str, list[tuple[int, Operation]]] = {}
    for position, operation in enumerate(history):
        if operation.returned is not None and operation.returned < operation.invoked:
            raise InputError(
                f"operation {position} returned at {operation.returned}, before its invocation at {operation.invoked}"
            )
        by_key.setdefault(operation.key, []).append((position, operation))
    orders: dict[str, list[int]] = {}
    for key, operations in by_key.items():
        order, explained = _search([operation for _, operation in operations], model)
        if order is None:
            return Verdict(False, key, orders, explained)
        orders[key] = [operations[index][0] for index in order]
    return Verdict(True, None, orders, sum(map(len, orders.values())))


_FOREVER: Final = float("inf")


class _Frontier(NamedTuple):
    """The operations that can come next. They determine which operations are linearized already.

    candidates   : the ascending indices of the remaining operations that no remaining operation precedes
    admitted     : the number of operations, in the order of invocation, that are candidates or are linearized
    first_return : the earliest response time of any remaining operation, or infinity
    """

    candidates: tuple[int, ...]
    admitted: int
    first_return: float


def _search(operations: list[Operation], model: Model) -> tuple[list[int] | None, int]:
    """Return a linearization of one key's operations or None, and the length of the longest valid order.

    The search is depth-first. An operation can come next if no remaining operation returned before its invocation.
    Each pair of a frontier and a state is explored only once, and a step looks only at concurrent operations.
    """
    returns = [_FOREVER if op.returned is None else op.returned for op in operations]
    by_invocation = sorted(range(len(operations)), key=lambda index: operations[index].invoked)

    def frontier_of(candidates: list[int], admitted: int) -> _Frontier:
        first_return = min((returns[index] for index in candidates), default=_FOREVER)
        while admitted < len(operations) and operations[by_invocation[admitted]].invoked <= first_return:
            candidates.append(by_invocation[admitted])
            first_return = min(first_return, returns[candidates[-1]])
            admitted += 1
        return _Frontier(tuple(sorted(candidates)), admitted, first_return)

    # By frontier, the states from which no order was found. A state can be long, so it is hashed only if needed.
    dead_ends: dict[_Frontier, set[State]] = {}
    order: list[int] = []
    longest = 0
    # A stack frame holds a frontier, its state and the untried (operation, next state) steps. `order` has the operation
    # that led to each frame but the first.
    frontier = frontier_of([], 0)
    frames: list[tuple[_Frontier, State, list[tuple[int, State]]]]
    frames = [(frontier, (), _next_steps(operations, frontier.candidates, (), model))]
    while frames:
        frontier, state, steps = frames[-1]
        if frontier.first_return == _FOREVER:  # The operations that never returned may be left out.
            return order, len(order)
        if not steps:
            dead_ends.setdefault(frontier, set()).add(state)
            frames.pop()
            if order:
                order.pop()
            continue
        index, next_state = steps.pop()
        next_frontier = frontier_of([other for other in frontier.candidates if other != index], frontier.admitted)
        if next_frontier in dead_ends and next_state in dead_ends[next_frontier]:
            continue
        order.append(index)
        longest = max(longest, len(order))
        frames.append((next_frontier, next_state, _next_steps(operations, next_frontier.candidates, next_state, model)))
    return None, longest


def _next_steps(
    operations: list[Operation], candidates: tuple[int, ...], state: State, model: Model
) -> list[tuple[int, State]]:
    """Return the (operation, next state) steps that give the observed response, the most promising last."""
    steps = []
    no_ops = []
    for index in candidates:
        operation = operations[index]
        next_state, answer = model(state, operation)
        if operation.returned is not None and operation.answer is not None and operation.answer != answer:
            continue
        if next_state != state or operation.returned is None:
            steps.append((index, next_state))
        elif _is_read_only(operation):
            # A read-only operation cannot invalidate any other, so no other order needs to be tried.
            return [(index, next_state)]
        else:
            # A write that has no effect here may be needed later, after another value is written.
            no_ops.append((index, next_state))
    return steps + no_ops


def _is_read_only(operation: Operation) -> bool:
    """Return whether the operation is read-only in every state that gives its observed response."""
    return operation.kind in ("get", "read") or (operation.kind == "cas" and operation.answer is False)

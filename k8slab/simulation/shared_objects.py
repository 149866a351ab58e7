"""The values that a controller or an allocation function shares with the user's other objects, such as a plugin.

A run copies the controller, but uses these values themselves. A second run with the same controller could be meant to
continue from them, or to begin again. So it is refused if the first has changed them.
"""

import weakref
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from types import FunctionType
from typing import Any, Final, NamedTuple

from k8slab._user_code.run_code import content_hash
from k8slab._user_code.user_values import unsearched_by_label, variables_of
from k8slab.errors import StateConflict

# By the path of each part of some values, its label and its hash.
type Hashes = dict[tuple[str, ...], tuple[str, str]]


class Turn(NamedTuple):
    """The hashes of some values before and after a run. `after` is None while the run is open."""

    run: object
    before: Hashes
    after: Hashes | None

    def left(self, now: Hashes) -> list[str]:
        """Name what the run has changed, unless the user has set it since."""
        after = now if self.after is None else self.after
        return [entry[0] for path, entry in after.items() if self.before.get(path) != entry == now.get(path)]


# The latest run of each of the user's own controllers, by its id. An entry is removed with its controller.
_LATEST: Final[dict[int, Turn]] = {}


class SharedObjects:
    """The shared values of one run.

    held   : pairs of the user's own controller and, by id, the values that it shares
    values : by id, the shared values of all controllers
    """

    def __init__(self, held: Sequence[tuple[Any, Mapping[int, Any]]] = ()) -> None:
        self._held = [(controller, _outermost(values)) for controller, values in held if values]
        self.values = {key: value for _, values in held for key, value in values.items()}
        self._run = object()
        self._turns: dict[int, Turn] = {}

    def claim(self) -> None:
        """Begin or resume the run. Raises StateConflict if it would continue from another."""
        turns = {}
        for controller, values in self._held:
            latest = _LATEST.get(id(controller), self._turns.get(id(controller)))
            if latest is None or latest.run is not self._run:
                now = hashes_of(values)
                if latest is not None and (labels := latest.left(now)):
                    raise StateConflict(_conflict(labels, controller))
                turns[id(controller)] = Turn(self._run, now, None)
        if turns:
            self._publish(turns)

    def release(self) -> None:
        """Note what the run has left."""
        if self._turns:
            hashes = {id(controller): hashes_of(values) for controller, values in self._held}
            self._publish({key: self._turns[key]._replace(after=after) for key, after in hashes.items()})

    @contextmanager
    def running(self) -> Iterator[None]:
        """Enclose a whole run, after `claim`."""
        try:
            yield
        finally:
            self.release()

    def _publish(self, turns: dict[int, Turn]) -> None:
        self._turns |= turns
        for controller, _ in self._held:
            with suppress(TypeError):  # A class with slots may have no weak references.
                if id(controller) not in _LATEST:
                    weakref.finalize(controller, _LATEST.pop, id(controller), None)
                _LATEST[id(controller)] = self._turns[id(controller)]


def hashes_of(values: list[Any], *, enters_functions: bool = False) -> Hashes:
    """Return the label and the hash of each part of some values."""
    variables = variables_of(values, enters_functions=enters_functions)
    parts = (item for item in variables if item.path and "__class__" not in item.path)
    rest = unsearched_by_label(variables)
    return {
        item.path: (item.label, content_hash(item.value, rest.pop(item.label, ())))
        for item in parts
        if not isinstance(item.value, FunctionType)
    }


def _conflict(labels: Sequence[str], controller: object) -> str:
    name = type(controller).__name__
    return (
        f"another run has changed {next(filter(None, labels), 'a collection')}, which {name} shares with your other "
        "code. For independent runs, make that object anew for each, or repeat a finished run, as in "
        "run.simulation.replaced(seed=1).run(). To continue from the change, as for a plugin that learns, make a new "
        f"Simulation with a new {name}(...) for each run."
    )


def _outermost(values: Mapping[int, Any]) -> list[Any]:
    """Leave out the values that another holds, so that paths do not depend on their number. Parts come first."""
    found = []
    inner: set[int] = set()
    for key, value in reversed(list(values.items())):
        if key not in inner:
            found.append(value)
            inner |= {id(item.value) for item in variables_of(value, enters_functions=False)}
    return found

"""The simulation that repeats a run whose functions or objects have state.

`run.simulation` is then a *record*: it holds private copies in their state of the start, and each of its runs gets new
copies of those. Take `policy=score_plugin(agent.score)`, where the score counts turns in `agent.turn`:

1. The run makes a `StartState`, and then calls `agent` itself.
2. `agent.turn` has changed, so the result gets a record, whose policy holds a copy with the first turn.
3. A counterfactual calls `replaced` on the record. If it passes `agent` again, `Record.overrides` puts in that copy.
4. `for_another_run` copies the copy, so the record stays as it is.
"""

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from copy import copy
from types import FunctionType
from typing import Any, Final

from k8slab._user_code.assignments import Edit
from k8slab._user_code.fingerprint import is_library_object
from k8slab._user_code.private_copies import PrivateCopier, fixed_values, is_large
from k8slab._user_code.repeated_code import reconnected
from k8slab._user_code.separation import copy_without_separating
from k8slab._user_code.start_state import Restored, StartState, translated
from k8slab._user_code.user_values import code_in, replace_code, variables_of
from k8slab.errors import StateConflict
from k8slab.simulation.runtime.settings import RunInputs
from k8slab.simulation.shared_objects import Turn, hashes_of
from k8slab.units import joined

# In a run of a sweep: the values that the other runs can reach too, and what must be written back to them at its end.
_TASK: Final[ContextVar[tuple[Mapping[int, Any], list[tuple[StartState, set[int]]]] | None]] = ContextVar(
    "task", default=None
)


class Record:
    """What makes a simulation a record.

    start    : the state of the start. A pickle has none, and then all code of its simulation counts as private
    restored : the private copies that the simulation holds
    lost     : the labels of the values that the run has changed, and that `start` has no copy of
    """

    def __init__(
        self, start: StartState | None = None, restored: Restored | None = None, lost: Collection[str] = ()
    ) -> None:
        self._restored = restored
        self._lost = sorted(lost)
        self._fixed = [] if start is None else list(start.fixed.values())
        self._originals = [] if start is None or restored is None else [start.items[key] for key in restored.items]
        copies = [] if restored is None else list(restored.items.values())
        before = hashes_of(copies, enters_functions=True)
        self._turn = Turn(None, before, hashes_of(self._originals, enters_functions=True))

    def __reduce__(self) -> tuple[Any, ...]:
        return Record, (None, None, self._lost)

    def overrides(self, settings: dict[str, Any]) -> dict[str, Any]:
        """Return new settings in which each value that the run has changed is in its state of the start."""
        if self._restored is None:
            return settings
        values = self._restored.values
        if not any(id(variable.value) in values for variable in variables_of(code_in(settings))):
            return settings
        now = hashes_of(self._originals, enters_functions=True)
        if not (left := self._turn.left(now)):  # The user has reset them, or has trained them further.
            return settings
        after = self._turn.after or {}
        if edited := {label for path, (label, digest) in now.items() if after.get(path, (0, digest))[1] != digest}:
            raise StateConflict(
                f"the run has changed {next(filter(None, left), 'a collection')}, and "
                f"{next(filter(None, sorted(edited)), 'another value')} has changed since, so it is unclear which "
                "state to begin with. Pass a new object, or leave out the argument to begin as the run did"
            )
        result: dict[str, Any] = replace_code(settings, lambda item: translated(item, values, self._fixed))
        return result

    def private_items(self, items: list[Any]) -> list[Any]:
        """Return those of a simulation's items that hold a private copy."""
        if self._restored is None:
            return items
        own = {id(value) for value in (*self._restored.values.values(), *self._restored.items.values())}
        return [item for item in items if any(id(variable.value) in own for variable in variables_of(item))]

    def renewed[Inputs: RunInputs](self, simulation: Inputs) -> tuple[Inputs, list[Any]]:
        """Return a simulation that is no record, and the new copies in it."""
        items = self.private_items(items_of(simulation))
        if lost := [label for label in self._lost if any(item.label == label for item in variables_of(items))]:
            raise StateConflict(
                f"cannot begin as the run did, because it has changed {joined(lost)}, which is a library's object or "
                "too large to copy. Make that object anew, and pass it in a new plugin or a new Simulation"
            )
        copier = PrivateCopier(items, [*self._fixed, *fixed_values(items).values()])
        copies = {id(item): copier.copy(item) for item in items}
        own = _with_items(simulation, copies)
        vars(own).pop("_record")
        return own, list(copies.values())


def items_of(simulation: RunInputs) -> list[Any]:
    """Return the user's code in a simulation, and the functions from other packages. Reporters run afterwards."""
    items = []

    def note(item: Any) -> Any:
        is_installed = isinstance(item, FunctionType) and not str(item.__module__).startswith("k8slab.")
        if is_installed or code_in(item):
            items.append(item)
        return item

    replace_code(vars(simulation) | {"reporters": ()}, note)
    return items


def with_restored[Inputs: RunInputs](simulation: Inputs, restored: Restored) -> Inputs:
    """Return a simulation with private copies in place of some of its items."""
    items = items_of(simulation)
    return _with_items(simulation, {id(items[position]): item for position, item in restored.items.items()})


def _with_items[Inputs: RunInputs](simulation: Inputs, copies: Mapping[int, Any]) -> Inputs:
    own: Inputs = replace_code(copy(simulation), lambda item: copies.get(id(item), item))
    # The controllers are no longer copies of the user's own.
    vars(own).update(reporters=simulation.reporters, _originals=None)
    return own


def record_of[Inputs: RunInputs](
    simulation: Inputs, start: StartState, state: Collection[str], changed: Collection[str]
) -> Inputs:
    """Return the simulation that repeats a run. It is the argument itself if the run's code has no state.

    state   : the labels of the values that this run or an earlier one has changed
    changed : those of them that this run has changed, and on which a decision can depend
    """
    if not (positions := start.with_changed_values(state)):
        return simulation
    restored = start.restored(positions)
    uncopied = (item for item in variables_of(start.items) if id(item.value) in start.fixed)
    lost = {item.label for item in uncopied if is_library_object(item.value) or is_large(item.value)}
    record = with_restored(simulation, restored)
    vars(record)["_record"] = Record(start, restored, lost.intersection(changed))
    return record


def renewed[Inputs: RunInputs](simulation: Inputs) -> tuple[Inputs, list[Any]]:
    """Return `Record.renewed`, or any other simulation without copies."""
    record: Record | None = vars(simulation).get("_record")
    return (simulation, []) if record is None else record.renewed(simulation)


def for_another_run[Inputs: RunInputs](simulation: Inputs) -> Inputs:
    """Return the settings that a run of a simulation calls, also if that is the simulation of an earlier result."""
    own, private = renewed(simulation)
    own = reconnected(own)
    if private and any(isinstance(action, Edit) for step in own.manual_actions for action in step.actions):
        vars(own)["_record"] = Record()  # A run repeats the changes between steps only in the copies of a record.
    return own


def with_own_objects[Inputs: RunInputs](simulation: Inputs) -> Inputs:
    """Return a simulation with copies of the user's objects. A record stays one, and its run copies what it holds."""
    record: Record | None = vars(simulation).get("_record")
    private = [] if record is None else record.private_items(items_of(simulation))
    return copy_without_separating(reconnected(simulation), private)


@contextmanager
def undoing_shared_changes(reachable: Mapping[int, Any]) -> Iterator[None]:
    """Enclose one run of a sweep. Afterwards, what controllers have shared with other objects is as it was before.

    reachable : the `changeable_values` of the sweep's code
    """
    changes: list[tuple[StartState, set[int]]] = []
    try:
        with _TASK.set((reachable, changes)):
            yield
    finally:
        for start, keys in reversed(changes):
            start.write_back(keys)


def note_shared_values(start: StartState, shared: Mapping[int, Any]) -> None:
    """Tell the surrounding sweep, if any, that a run begins with these values of `SharedObjects`."""
    reachable, changes = _TASK.get() or ({}, [])
    noted = {key for _, keys in changes for key in keys}
    if keys := (shared.keys() & reachable.keys()) - noted:
        changes.append((start, keys))

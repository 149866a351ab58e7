"""The forms of log entries, which keep the data of callers apart from k8slab's own commands.

In memory, a command is a `Command`, and everything else is a caller's entry. In logs and messages, a command is a plain
dict with the key "intent". A caller's entry that could be mistaken for a command, or for a change of membership, is
stored as the only argument of a command that does nothing. All other entries are stored as they are.
"""

from collections import deque
from collections.abc import Collection, Mapping
from typing import Any, Final

from k8slab.domain.raft.membership import MembershipChange
from k8slab.errors import InputError

COMMAND_KEY: Final = "intent"
# Well below Python's recursion limit, so that the entry can still be encoded inside a message or from a deeper stack.
MAX_ENTRY_NESTING: Final = 100
_COMMAND_FIELDS: Final = frozenset({COMMAND_KEY, "arguments", "named", "at_ns", "by"})
_QUOTE_COMMAND: Final = "k8slab.quote"


class Command(dict[str, Any]):
    """A replicated change of the state.

    intent           : the name of its handler
    arguments, named : the arguments of the handler
    at_ns            : the leader's time
    by               : the proposing member and its serial number
    resources        : the state's extended resources; absent if it has none
    """


def to_stored(entry: Any) -> Any:
    """Return the form of an entry for the log. Raises InputError if a caller's entry is nested too deeply.

    >>> stored = to_stored({"intent": "upgrade"})
    >>> stored["intent"], from_stored(stored)
    ('k8slab.quote', {'intent': 'upgrade'})
    """
    if isinstance(entry, Command):
        return dict(entry)
    _check_nesting(entry)
    if isinstance(entry, MembershipChange) or (isinstance(entry, Mapping) and COMMAND_KEY in entry):
        return {COMMAND_KEY: _QUOTE_COMMAND, "arguments": (entry,), "named": {}, "at_ns": 0, "by": ("", 0)}
    return entry


def from_stored(data: Any) -> Any:
    """Reverse `to_stored`."""
    # Releases up to 0.2.0 stored a caller's "intent" unquoted, so that key alone does not identify a command.
    if not isinstance(data, dict) or data.keys() - {"resources"} != _COMMAND_FIELDS:
        return data
    if not _has_command_types(data):
        return data
    return data["arguments"][0] if data[COMMAND_KEY] == _QUOTE_COMMAND else Command(data)


def _has_command_types(data: Mapping[str, Any]) -> bool:
    # A caller's own log store may return lists for tuples.
    return isinstance(data[COMMAND_KEY], str) and isinstance(data["by"], tuple | list) and len(data["by"]) == 2


def _check_nesting(entry: Any) -> None:
    level, seen = [entry], set[int]()
    for _ in range(MAX_ENTRY_NESTING + 1):
        unseen = {id(value): value for value in level if id(value) not in seen}
        seen.update(unseen)
        level = [part for value in unseen.values() for part in _parts(value)]
        if not level:
            return
    raise InputError(f"the entry is nested more than {MAX_ENTRY_NESTING} levels deep; flatten it, or store it as text")


def _parts(value: Any) -> Collection[Any]:
    if isinstance(value, dict):
        return [*value.keys(), *value.values()]
    if isinstance(value, list | tuple | set | frozenset | deque):
        return value
    return ()

"""The key-value state machine that `RaftLab` replicates.

A client retries a request until it gets a response, so the log may contain duplicates. The state machine stores
each client's latest serial number and response, and answers a duplicate without applying it again. This gives
exactly-once semantics (Raft §8, thesis §6.3).
"""

from typing import NamedTuple

Values = tuple[int, ...]


class Command(NamedTuple):
    """A client command: put replaces a key's values with one value, append adds one, and get reads them."""

    client: int
    serial: int
    kind: str
    key: str
    value: int


class KeyValueMachine:
    """A deterministic key-value store with client sessions.

    If `sessions` is False, a retried request is applied again.

    >>> machine = KeyValueMachine()
    >>> append = Command(client=1, serial=1, kind="append", key="x", value=7)
    >>> machine.apply(append), machine.apply(append)
    ((7,), (7,))
    """

    def __init__(self, *, sessions: bool = True) -> None:
        self.values: dict[str, Values] = {}
        self.last: dict[int, tuple[int, Values]] = {}
        self.sessions = sessions

    def apply(self, command: Command) -> Values:
        """Apply a command unless it is a duplicate, and return the response: the key's values."""
        serial, answer = self.last.get(command.client, (0, ()))
        if self.sessions and command.serial <= serial:
            return answer
        answer = self.read(command.key)
        if command.kind == "put":
            answer = (command.value,)
        elif command.kind == "append":
            answer = (*answer, command.value)
        self.values[command.key] = answer
        self.last[command.client] = (command.serial, answer)
        return answer

    def read(self, key: str) -> Values:
        return self.values.get(key, ())

    def snapshot_data(self) -> tuple[dict[str, Values], dict[int, tuple[int, Values]]]:
        """Return a copy of the state for a snapshot."""
        return dict(self.values), dict(self.last)

    def restore(self, data: tuple[dict[str, Values], dict[int, tuple[int, Values]]]) -> None:
        self.values, self.last = dict(data[0]), dict(data[1])

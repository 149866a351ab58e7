"""Replicate an object across members: its mutating methods become commands, and its stored form joins snapshots."""

from functools import partial

from k8slab.domain.ports import CommandPort
from k8slab.domain.ports.storage import StoredPartPort


def replicate(target: object, name: str, commands: CommandPort, *methods: str) -> None:
    """Turn methods into commands, which the leader calls and all members apply to their own instance.

    Their effect must depend only on their arguments and on what snapshots hold. The names and parameters of the
    commands are stored in logs.

    >>> class LocalLog:
    ...     def register(self, command, act): self.act = act
    ...     def decide(self, command, *args): print(command, *args); return self.act(*args)
    >>> class Notes:
    ...     def add(self, word): return len(word)
    >>> notes = Notes()
    >>> replicate(notes, "notes", LocalLog(), "add"); notes.add("hello")
    notes.add hello
    5
    """
    for method in methods:
        commands.register(f"{name}.{method}", getattr(target, method))
        setattr(target, method, partial(commands.decide, f"{name}.{method}"))


def keep_in_snapshots(commands: CommandPort, *parts: StoredPartPort) -> None:
    """Include the stored forms of controllers in snapshots, each after those that it depends on."""
    for part in parts:
        commands.keep(part.kind, part.export, part.restore)

"""Replicate an object across members: its mutating methods become commands, and its state joins snapshots."""

from __future__ import annotations

from collections.abc import Iterable
from copy import deepcopy
from functools import partial
from typing import Any

from k8slab.domain.ports import IntentPort


def replicate(target: Any, name: str, intents: IntentPort, *, verbs: Iterable[str] = (), memory: Iterable[str]) -> None:
    """Keep an object identical on all members that register their own instance under the same name.

    verbs : the methods that become replicated commands, called on the leader and applied by all members. Their effect
        must depend only on their arguments, the cluster state and the attributes in `memory`
    memory : the attributes that these methods modify. They must not be shared with other objects

    >>> class LocalLog:
    ...     def register(self, verb, act): self.act = act
    ...     def decide(self, verb, *args): print(verb, *args); return self.act(*args)
    ...     def keep(self, part, take, put): self.take, self.put = take, put
    >>> class Notes:
    ...     def __init__(self): self.words = []
    ...     def add(self, word): self.words.append(word)
    >>> log, notes = LocalLog(), Notes()
    >>> replicate(notes, "notes", log, verbs=["add"], memory=["words"]); notes.add("hello")
    notes.add hello
    >>> snapshot = log.take(); notes.add("you"); log.put(snapshot); notes.words
    notes.add you
    ['hello']
    """
    for method in verbs:
        intents.register(f"{name}.{method}", getattr(target, method))
        setattr(target, method, partial(intents.decide, f"{name}.{method}"))
    attributes = tuple(memory)
    intents.keep(
        name,
        lambda: deepcopy({attribute: getattr(target, attribute) for attribute in attributes}),
        lambda copy: vars(target).update(copy),
    )

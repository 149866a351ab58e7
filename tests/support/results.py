"""The classes of the results that public functions return."""

import inspect
import re
import sys
from importlib import import_module
from typing import TypeAliasType

from k8slab._signatures import annotation_texts

ENTRY_MODULES = (
    "k8slab",
    "k8slab.raft",
    "k8slab.conformance.runner",
    "k8slab.experiments.fgd.reproduce",
    "k8slab.experiments.saved.saved_tables",
)
# The classes of the other layers are inputs, or parts of the model.
RESULT_LAYERS = ("k8slab.experiments.", "k8slab.operations.", "k8slab.conformance.", "k8slab.simulation.raft.")
NOT_RESULTS = {
    "BatchPolicy": "a policy, which is an input",
    "Simulation": "an input",
    "Schedule": "an input",
    "Suite": "an input",
    "Case": "an input",
    "Outcome": "a part of Conformance",
    "k8slab.conformance.runner.Difference": "a part of Conformance",
}


def returned_classes(function):
    """Yield the classes that a function's return annotation names."""
    module = sys.modules[function.__module__]
    for name in re.findall(r"\b[A-Z]\w+", annotation_texts(function).get("return", "")):
        if name in vars(module):
            value = getattr(module, name)
            yield value.__value__ if isinstance(value, TypeAliasType) else value


def result_classes():
    """Follow the return annotations of the public functions, and of the public methods of what they return."""
    pending = []
    for module in map(import_module, ENTRY_MODULES):
        own = [name for name, value in vars(module).items() if getattr(value, "__module__", "") == module.__name__]
        pending += [getattr(module, name) for name in getattr(module, "__all__", own) if not name.startswith("_")]
    visited, results = set(), set()
    while pending:
        item = pending.pop()
        if inspect.isclass(item) and item not in visited and item.__module__.startswith(RESULT_LAYERS):
            visited.add(item)
            pending += [getattr(item, name, None) for name in dir(item) if not name.startswith("_")]
        elif inspect.isfunction(item) or inspect.ismethod(item):
            found = [one for one in returned_classes(item) if getattr(one, "__module__", "").startswith(RESULT_LAYERS)]
            results.update(found)
            pending += found
    results |= {one for one in visited if one.__name__.startswith("Saved")}  # `load` is annotated with Any
    return {one for one in results if not {one.__name__, f"{one.__module__}.{one.__name__}"} & NOT_RESULTS.keys()}

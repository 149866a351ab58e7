"""One change to a simulation, which can be applied or printed as Python."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

lazy from k8slab.experiments.runtime.simulation import Simulation


@dataclass(frozen=True)
class Change:
    """A call of a function of `k8slab.simulation.changes`. All arguments are literals.

    function   : None if `keywords` are the arguments of `Simulation` themselves
    applicable : False if no operator can make the change, so that it is only evidence of a cause
    """

    label: str
    function: Callable[..., dict[str, Any]] | None = None
    positional: tuple[Any, ...] = ()
    keywords: Mapping[str, Any] = field(default_factory=dict)
    applicable: bool = True

    def arguments(self, simulation: Simulation) -> dict[str, Any]:
        """Return the arguments of `Simulation` that it replaces."""
        if self.function is None:
            return dict(self.keywords)
        return self.function(simulation, *self.positional, **self.keywords)

    def code(self, run: str) -> str:
        """Return a Python expression for the counterfactual, given one for the run."""
        keywords = [f"{name}={value!r}" for name, value in self.keywords.items()]
        if self.function is None:
            return f"{run}.counterfactual({', '.join(keywords)})"
        arguments = ", ".join([f"{run}.simulation", *map(repr, self.positional), *keywords])
        return f"{run}.counterfactual(**k8slab.simulation.changes.{self.function.__name__}({arguments}))"

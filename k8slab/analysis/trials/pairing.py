"""Which variants of a result are compared with each other."""

import re
from collections.abc import Container, Iterable, Sequence
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import QuantityError
from k8slab.units import duration_ns
lazy from k8slab.analysis.trials.trials import Trials

type _Trials = Trials

DOUBT_MARK: Final = "(*)"
OWN: Final = "trace itself"
# A value that can stand without the name of its parameter.
_NAME: Final = re.compile(r"(?!(?:on|off|yes|no|none|true|false|inf|nan)$)[^\W\d].+", re.IGNORECASE)


class Favored(NamedTuple):
    """A variant that a text presents as the better one, in all conditions of a pairing."""

    pairing: Pairing
    variant: int


class Pairing(NamedTuple):
    """Which variants are compared. The sequences are indexed by the number of a variant in `trials`.

    baselines  : the number of its baseline
    names      : its name; in a grid, the values of the compared parameters
    conditions : in a grid, the values of the other parameters; otherwise empty strings
    unreliable : the names of the variants whose difference has an unreliable interval
    compared   : in a grid, the parameters of `names`
    given      : in a grid, the parameters of `conditions`
    labels     : the names for sentences, if `names` do not fit into one
    own_values : if the seeds draw samples of a trace, its value on the trace itself
    doubted    : the names of the variants whose mean has an unreliable interval
    """

    trials: _Trials
    baselines: Ints
    names: Sequence[str]
    conditions: Sequence[str]
    unreliable: Container[str] = ()
    compared: tuple[str, ...] = ()
    given: tuple[str, ...] = ()
    labels: Sequence[str] = ()
    own_values: Sequence[float] = ()
    doubted: Container[str] = ()

    @classmethod
    def by_name(cls, trials: Trials, baseline: str | None) -> Pairing:
        """Compare all variants with the one of this name, by default the first."""
        names = trials.built_keys.iloc[:, 0].tolist()
        return cls(trials, trials.baselines_named(baseline), names, [""] * len(names))

    def short_names(self) -> Sequence[str]:
        """Return `names` without the name of the parameter, if its values are names themselves, such as of policies."""
        values = list(map(str, self.trials.built_keys[self.compared[0]])) if len(self.compared) == 1 else [""]
        return values if all(map(_NAME.fullmatch, values)) else self.labels or self.names

    def scale(self, parameter: str) -> Floats | None:
        """Return each variant's value of a parameter, or None unless all are numbers, or durations such as "30s".

        Durations are in seconds.
        """
        values = self.trials.built_keys[parameter].tolist()
        if all(isinstance(value, int | float) and not isinstance(value, bool) for value in values):
            return np.array(values, dtype=np.float64) if np.isfinite(values).all() else None
        if not all(isinstance(value, str) and value[-1:].isalpha() for value in values):
            return None
        try:
            return np.array([duration_ns(value) / SECOND_NS for value in values])
        except QuantityError:
            return None

    def favoring(self, variants: Iterable[int]) -> list[Favored]:
        """Return these variants as those that a text favors."""
        return [Favored(self, int(variant)) for variant in variants]

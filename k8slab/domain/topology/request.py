"""How close together the pods of a job must be."""

from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple


class Slice(NamedTuple):
    """Each `size` pods must be in one domain of a level."""

    level: str
    size: int


class TopologyRequest(NamedTuple):
    """The request of some equal pods. Levels are node labels. Without `required` or `preferred`, it is unconstrained.

    required  : all pods must be in one domain of this level
    preferred : they should be. Otherwise the levels above are tried, and at last several domains of the highest
    slices    : from the largest to the smallest, each of which divides the one before
    """

    required: str = ""
    preferred: str = ""
    slices: tuple[Slice, ...] = ()

    @property
    def level(self) -> str:
        """The required or preferred level, or ""."""
        return self.required or self.preferred

    def why_invalid(self, count: int) -> str:
        """Return why `count` pods cannot have this request in any topology, or ""."""
        if self.required and self.preferred:
            return "it has both a required and a preferred topology"
        for whole, part in pairwise([count, *(layer.size for layer in self.slices)]):
            if whole % part:
                return f"the slice size {part} does not divide {whole}"
        return ""

    def why_unsuited(self, levels: Sequence[str]) -> str:
        """Return why a topology with these levels, highest first, cannot serve the request, or ""."""
        of_slices = [layer.level for layer in self.slices]
        for level in filter(None, (self.level, *of_slices)):
            if level not in levels:
                return f"has no level {level}"
        if self.level and of_slices and levels.index(of_slices[0]) < levels.index(self.level):
            return f"has the slice level {of_slices[0]} above {self.level}"
        for outer, inner in pairwise(of_slices):
            if levels.index(inner) <= levels.index(outer):
                return f"does not have the slice level {inner} below {outer}"
        return ""

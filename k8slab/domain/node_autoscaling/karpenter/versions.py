"""The rules of consolidation that differ between the releases of Karpenter.

Releases that order nodes by price per disruption cost count only the pods that would have to move. The others count all
pods, and the cost shrinks to 0 as the node approaches `expireAfter`. Before 1.14, a node takes the pods of a
consolidated node even if its own `consolidateAfter` has not passed. Other differences are not modeled.
"""

import re
from typing import Final, NamedTuple

# The latest release whose rules are known.
LATEST: Final = (1, 16)
# From this release on, `consolidateAfter` also keeps the pods of consolidated nodes away from a node.
DESTINATIONS_SETTLE_SINCE: Final = (1, 14)
# The releases that consolidated by price per disruption cost, each with the patch that went back to the cost alone.
_ORDER_BY_PRICE_UNTIL: Final = {(1, 14): 5, (1, 15): 3}
_VERSION: Final = re.compile(r"v?([0-9]{1,4})\.([0-9]{1,4})(?:\.([0-9]{1,4})(?:[-+].*)?)?")


class Version(NamedTuple):
    """A version of Karpenter. Without a patch number, it stands for the newest patch of its release."""

    release: tuple[int, int] = LATEST
    patch: int | None = None

    @classmethod
    def parse(cls, text: str) -> Version | None:
        """Return the version that a text states, or None.

        >>> Version.parse("v1.14.2"), Version.parse("latest")
        (Version(release=(1, 14), patch=2), None)
        """
        match = _VERSION.fullmatch(text)
        if match is None:
            return None
        return cls((int(match[1]), int(match[2])), None if match[3] is None else int(match[3]))

    def __str__(self) -> str:
        return ".".join(str(number) for number in (*self.release, self.patch) if number is not None)

    @property
    def orders_by_price(self) -> bool:
        """Whether consolidation starts with the highest price per disruption cost, and not with the lowest cost."""
        return self.patch is not None and self.patch < _ORDER_BY_PRICE_UNTIL.get(self.release, 0)

    @property
    def destinations_settle(self) -> bool:
        """Whether a node takes no pods of consolidated nodes until its `consolidateAfter` has passed."""
        return self.release >= DESTINATIONS_SETTLE_SINCE

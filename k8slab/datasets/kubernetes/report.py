"""Count what the input pipeline skips, changes or does not model, and word it as notices."""

from collections import Counter, defaultdict
from collections.abc import Callable
from typing import Final

from k8slab.datasets.kubernetes.notice_kinds import NOTICE_KINDS
from k8slab.domain.notices import Notice
from k8slab.units import counted

CODES: Final = frozenset(NOTICE_KINDS)


class Report:
    """Counts by notice code and detail."""

    def __init__(self) -> None:
        self._counts: defaultdict[str, Counter[str]] = defaultdict(Counter)

    def add(self, code: str, detail: str = "", count: int = 1) -> None:
        """Record `count` occurrences. `detail` names the object or the reason."""
        assert code in NOTICE_KINDS, code
        if count:
            self._counts[code][detail] += count

    def since(self, earlier: Report) -> Report:
        """Return the occurrences that an earlier report lacks."""
        added = Report()
        for code, counts in self._counts.items():
            if new := counts - earlier._counts.get(code, Counter()):
                added._counts[code] = new
        return added

    def has(self, code: str, detail: str) -> bool:
        """Return whether there is such an occurrence."""
        return detail in self._counts.get(code, ())

    def where(self, is_kept: Callable[[str, str], bool]) -> Report:
        """Return the occurrences whose code and detail meet a condition."""
        kept = Report()
        for code, counts in self._counts.items():
            for detail, count in counts.items():
                kept.add(code, detail, count if is_kept(code, detail) else 0)
        return kept

    def notices(self) -> tuple[Notice, ...]:
        """Return one notice per code, the most important first."""
        return tuple(_notice(code, self._counts[code]) for code in NOTICE_KINDS if code in self._counts)


def _notice(code: str, counts: Counter[str]) -> Notice:
    kind = NOTICE_KINDS[code]
    # Counts are shown only if there are several details, and some detail occurs more than once.
    with_counts = 1 < len(counts) < counts.total()
    shown = counts.most_common(kind.max_details)
    details = ", ".join(f"{detail} ({count:,})" if with_counts else detail for detail, count in shown)
    if len(shown) < len(counts):
        details += f" and {len(counts) - len(shown):,} more"
    return Notice(code, kind.message.format(counted(counts.total(), kind.noun), details), counts.total())

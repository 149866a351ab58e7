"""The latest report per name, for reports that expire."""

from collections import OrderedDict


class RecentReports[V]:
    """Drops expired reports as new ones arrive, so that the names of deleted pods do not accumulate."""

    def __init__(self, lifetime_ns: int) -> None:
        self._lifetime_ns = lifetime_ns
        self._reports: OrderedDict[str, tuple[V, int]] = OrderedDict()

    def put(self, name: str, value: V, now_ns: int) -> None:
        """Replace the report of a name."""
        self._reports[name] = value, now_ns
        self._reports.move_to_end(name)
        while self.get(next(iter(self._reports)), now_ns) is None:
            self._reports.popitem(last=False)

    def get(self, name: str, now_ns: int) -> tuple[V, int] | None:
        """Return the value and time of a report, or None if it is missing or has expired."""
        report = self._reports.get(name)
        return report if report is not None and now_ns - report[1] <= self._lifetime_ns else None

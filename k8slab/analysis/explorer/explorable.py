"""The method `explore` of the results that hold runs. It loads the explorer only when it is called."""

from abc import ABC, abstractmethod
from collections.abc import Mapping

lazy from k8slab.analysis.explorer.view import Explorer, explore_runs
lazy from k8slab.analysis.runtime.record import RunRecord


class Explorable(ABC):
    # This class has no docstring, which a subclass without its own would show in help().

    @abstractmethod
    def _explored_runs(self) -> Mapping[str, RunRecord]:
        """Return the runs to show, by name."""

    def explore(self, start: str | float | None = None, end: str | float | None = None) -> Explorer:
        """Return an interactive view of the nodes and their pods over time.

        A comparison shows the runs of its first seed, one above the other on one time axis.

        Parameters
        ----------
        start, end : str or float, optional
            Include only this part of the time. Above 300,000 pod intervals, the view has only mean requests.

        Returns
        -------
        Explorer
            A notebook shows it, and its method `save` writes one self-contained HTML file.

        Raises
        ------
        InputError
            If the extra `explore` is not installed, or a loaded result lacks the pods of each node.
        """
        return explore_runs(self._explored_runs(), start, end)

"""The contract by which a feature adds frames, metrics and report sections to a run, and its checks."""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import dataclass, field
from numbers import Integral, Real
from types import UnionType
from typing import Any, Final

import pandas as pd
lazy from matplotlib.axes import Axes
lazy from matplotlib.figure import Figure

from k8slab.analysis.runtime.hooks import find_hook, uncover_own_members
from k8slab.domain.cluster.api_parsing import expect_list
from k8slab.domain.notices import Notice
from k8slab.errors import InputError, PluginError
from k8slab.files.data_frames import as_pandas
lazy from k8slab.analysis.runtime.record import RunRecord
lazy from k8slab.simulation.runtime.settings import RunInputs

type DrawsOnAxes = Callable[[Axes], object]
type MakesFigure = Callable[[], Figure]

Metrics = dict[str, tuple[float, str]]
Frames = Mapping[str, "pd.DataFrame | Callable[[], pd.DataFrame]"]

_METHODS: Final = ("frames", "metrics", "sections", "notices")
# A frame's name is also an attribute and a file name.
_NAME: Final = re.compile(r"[a-z][a-z0-9_]{0,99}")


@dataclass(frozen=True, eq=False)
class Section:
    """A section of the HTML report of a run.

    Parameters
    ----------
    title : str
        The heading.
    text : str, default ""
        A paragraph of plain text.
    plots : mapping of str to callable, optional
        For each plot, its alternative text and a function that draws on the matplotlib axes that it receives.
    table : pandas.DataFrame, optional
        A table, of which the first 200 rows are shown.
    figures : mapping of str to callable, optional
        Like `plots`, for functions that take no argument and return a matplotlib figure.
    """

    title: str
    text: str = ""
    plots: Mapping[str, DrawsOnAxes] = field(default_factory=dict)
    table: pd.DataFrame | None = None
    figures: Mapping[str, MakesFigure] = field(default_factory=dict)


class Reporter:
    """Adds frames, metrics, report sections and notices to a finished run.

    Pass instances to ``Simulation(reporters=...)``, and override any of the methods. Most are called when their
    results are first needed, and can read the frames and metrics of the built-in and the earlier reporters. Names
    consist of lowercase letters, digits and underscores. If a later release adds a frame or metric of the same name,
    the reporter keeps the name, and the built-in result is "k8slab.NAME".

    Notes
    -----
    Each run starts from a fresh copy of the reporter, and the manifest lists its public attributes. A saved run holds
    the frames, the metrics and the rendered sections, so `k8slab.load` does not need the class. An exception, an
    invalid result or a name of another reporter raises `PluginError`, and the built-in frames stay available.

    The units "s", "percent" and "count" are formatted as a duration, a percentage and an integer. Any other unit
    follows the number. Metrics should leave out the time before ``run.simulation.warmup``, in seconds.

    A member named `notices`, `assumptions` or `check_inputs` is a hook only if it is a method. It is always a hook if
    its parameter has the documented name, or the beginning of that name. Otherwise it is not a hook if the class itself
    calls it, if it cannot take one argument, or if it is ``check_inputs(run)``. The last two cases give a warning.

    Examples
    --------
    >>> import k8slab
    >>> class Spread(k8slab.Reporter):
    ...     def metrics(self, run):
    ...         return {"nodes_with_pods": (run.frames.pods["node"].nunique(), "count")}
    >>> cluster, pods = k8slab.Cluster.synthetic(nodes=3), k8slab.Workload.synthetic(pods=1)
    >>> k8slab.Simulation(cluster, pods, reporters=[Spread()]).run("1h").metrics["nodes_with_pods"]
    (1, 'count')
    """

    def __init_subclass__(cls, **keywords: Any) -> None:
        super().__init_subclass__(**keywords)
        uncover_own_members(cls, Reporter)

    def frames(self, run: RunRecord) -> Frames:
        """Return the tables to add to ``run.frames``.

        Parameters
        ----------
        run : RunRecord
            The finished run.

        Returns
        -------
        mapping of str to pandas.DataFrame or callable
            Each frame, or a function without arguments that builds it on first access. Columns hold numbers, booleans
            or text. A named index becomes a column.
        """
        return {}

    def metrics(self, run: RunRecord) -> Mapping[str, tuple[float, str]]:
        """Return the numbers to add to ``run.metrics``.

        Parameters
        ----------
        run : RunRecord
            The finished run, which already has this reporter's frames.

        Returns
        -------
        mapping of str to (float, str)
            The value and the unit of each metric, such as ``{"energy": (12.5, "kWh")}``.
        """
        return {}

    def sections(self, run: RunRecord) -> Sequence[Section]:
        """Return the sections to add to the HTML report.

        Parameters
        ----------
        run : RunRecord
            The finished run, with the frames and metrics of all reporters.

        Returns
        -------
        sequence of Section
            The sections, in order.
        """
        return []

    def notices(self, run: RunRecord) -> Sequence[Notice | str]:
        """Return what a reader must know to interpret the run. It is called when the run ends.

        Parameters
        ----------
        run : RunRecord
            The finished run. Its `notices` are not available yet.

        Returns
        -------
        sequence of Notice or str
            Each is issued as an `InputWarning`, and listed in ``run.notices`` and in the report.
        """
        return []

    def assumptions(self, run: RunRecord) -> Sequence[str]:
        """Return the assumptions of the reporter's model, for the paragraph of ``methods()``.

        Parameters
        ----------
        run : RunRecord
            The finished run, with the frames and metrics of all reporters.

        Returns
        -------
        sequence of str
            Whole sentences. An experiment with many runs states each distinct sentence once.
        """
        return []

    def check_inputs(self, simulation: RunInputs) -> None:
        """Reject a simulation that the reporter cannot evaluate. It is called when the simulation is created.

        Parameters
        ----------
        simulation : Simulation
            The simulation, before it runs.

        Raises
        ------
        InputError
            If, for example, the reporter names a workload that the simulation lacks.
        """


def assumptions_of(reporter: Reporter, run: RunRecord) -> list[str]:
    """Call `Reporter.assumptions`, and check its result."""
    return _listed_by(reporter, "assumptions", run, str, "sentences")


def check_reporter_inputs(simulation: RunInputs) -> None:
    """Call `Reporter.check_inputs` of each custom reporter."""
    for reporter in simulation.reporters:
        if hook := find_hook(reporter, "check_inputs"):
            hook(simulation)


def notices_of(reporter: Reporter, run: RunRecord) -> list[Notice]:
    """Call `Reporter.notices`, and check its result."""
    result = _listed_by(reporter, "notices", run, Notice | str, "messages")
    return [Notice("reporter", item) if isinstance(item, str) else item for item in result]


def _listed_by(reporter: Reporter, name: str, run: RunRecord, kind: type | UnionType, what: str) -> list[Any]:
    """Call a hook that returns a list, and check the type of its items."""
    hook = find_hook(reporter, name)
    if hook is None:
        return []
    result = hook(run)
    if isinstance(result, list | tuple) and all(isinstance(item, kind) for item in result):
        return list(result)
    raise InputError(f"it returned {result!r:.80}; expected a list of {what}")


def checked_reporters(reporters: Iterable[Reporter]) -> tuple[Reporter, ...]:
    """Validate custom reporters and return copies, which later changes to the originals do not affect."""
    items = expect_list(reporters, "reporters", "reporters")
    for position, reporter in enumerate(items):
        if isinstance(reporter, type):
            raise InputError(f"reporters[{position}] is a class; expected an instance, as in {reporter.__name__}()")
        if not isinstance(reporter, Reporter):
            raise InputError(f"reporters[{position}] has type {type(reporter).__name__}; expected a k8slab.Reporter")
        if all(getattr(type(reporter), method) is getattr(Reporter, method) for method in _METHODS):
            raise InputError(f"{reporter_name(position, reporter)} reports nothing; define frames, metrics or sections")
    try:
        return deepcopy(items)
    except Exception as error:
        raise InputError(
            f"the reporters cannot be copied ({error}), and each run needs its own. Open files inside their methods"
        ) from error


def reporter_name(position: int, reporter: Reporter) -> str:
    """Identify a custom reporter in a message."""
    return f"reporters[{position}] ({type(reporter).__name__})"


@contextmanager
def blamed_on(name: str, method: str) -> Iterator[None]:
    """Turn an exception of a custom reporter, or of a check of its result, into a PluginError that names it."""
    try:
        yield
    except PluginError, KeyboardInterrupt:
        raise
    except Exception as error:
        cause = error if isinstance(error, InputError) else f"{type(error).__name__}: {error}"
        raise PluginError(f"{name} failed in {method}(): {cause}") from error


def checked_names(result: Any, what: str) -> Mapping[str, Any]:
    """Check that a reporter returned a mapping with valid names."""
    if not isinstance(result, Mapping):
        raise InputError(f"it returned {type(result).__name__}; expected a dict with the name of each {what} as key")
    for name in result:
        if not (isinstance(name, str) and _NAME.fullmatch(name)):
            raise InputError(f"a {what} is named {name!r}; expected lowercase letters, digits and underscores")
    return result


def checked_metric(name: str, metric: Any) -> tuple[float, str]:
    """Return a metric with a plain Python number."""
    match metric:
        case (Real() as value, str(unit)):
            return int(value) if isinstance(value, Integral) else float(value), unit
    raise InputError(f"the metric {name!r} is {metric!r:.80}; expected a number and its unit, as in (12.5, 'kWh')")


def checked_frame(name: str, frame: Any) -> pd.DataFrame:
    """Return a frame that survives saving: without an index, and with only numbers, booleans and text."""
    frame = as_pandas(frame)
    if not isinstance(frame, pd.DataFrame):
        raise InputError(f"{name!r} has type {type(frame).__name__}; expected a pandas.DataFrame")
    # An unnamed index of integers only numbers the rows.
    frame = frame.reset_index(drop=frame.index.names == [None] and frame.index.dtype.kind == "i")
    if not frame.columns.is_unique or not all(isinstance(column, str) for column in frame.columns):
        raise InputError(f"{name!r} has the columns {list(frame.columns)!r:.200}; expected distinct strings")
    for column, values in frame.items():
        kind = "number" if values.dtype.kind in "biuf" else pd.api.types.infer_dtype(values.dropna().astype(object))
        if kind not in ("number", "string", "empty"):
            raise InputError(
                f"the column {column!r} of {name!r} holds {kind} values; expected numbers, booleans or text. "
                "Convert it with astype"
            )
    return frame

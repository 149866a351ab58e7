"""The base of `result.plot`, whose methods are plot functions with the result as their first argument."""

import inspect
import re
from collections.abc import Callable
from functools import wraps
from typing import TYPE_CHECKING, Any, Concatenate, Final

from matplotlib.axes import Axes
from matplotlib.figure import Figure

from k8slab._signatures import signature_of
from k8slab._suggestions import SuggestsNames
from k8slab.analysis.style import caveats
from k8slab.units import format_duration

# The first entry in the section "Parameters" of a numpydoc docstring, with its indented description.
_FIRST_PARAMETER: Final = re.compile(r"(?<=^Parameters\n----------\n).*\n(?:    .*\n)+", re.MULTILINE)
_AXES_SECTIONS: Final = """

Parameters
----------
ax : matplotlib.axes.Axes, optional
    The axes to draw on. By default, a new figure is created.

Returns
-------
matplotlib.axes.Axes
    The axes of the plot.
"""


class PlotNamespace(SuggestsNames):
    """The plots of one result."""

    def __init__(self, result: Any) -> None:
        self._result = result

    def _setting_lines(self) -> list[str]:
        """Return the settings of the result, by which a legend tells it from others on the same axes."""
        manifest = self._result.manifest() if hasattr(self._result, "manifest") else {}
        values = {key: value.get("name") if isinstance(value, dict) else value for key, value in manifest.items()}
        until_ns = values.pop("until_ns", None)
        if until_ns and not getattr(self._result, "to_completion", False):  # There, the end is a result.
            values["until"] = format_duration(until_ns)
        settings = [f"{key}={value}" for key, value in values.items() if isinstance(value, str | int | float)]
        rows = self._result.input_summary.rows if hasattr(self._result, "input_summary") else []
        rows = [row for row in rows if values.get(row.get("setting", "")) is None]
        texts = [row.get(column, "") for row in rows for column in ("text", "defaults")]
        return settings + [entry.replace(": ", "=") for text in texts for entry in text.split("; ") if ": " in entry]

    def __repr__(self) -> str:
        return f"<plots: {' '.join(f'.{name}()' for name in dir(self) if not name.startswith('_'))}>"

    def __init_subclass__(cls) -> None:
        for name, member in list(vars(cls).items()):
            if inspect.isfunction(member) and (name == "__call__" or not name.startswith("_")):
                setattr(cls, name, _with_cautions(member))

    if not TYPE_CHECKING:  # Type checkers would otherwise accept the call.

        def __call__(self, *args, **keywords):
            plots = ", ".join(f"plot.{name}()" for name in dir(self) if not name.startswith("_"))
            raise TypeError(f"this result has several plots; choose one of {plots}")


def _with_cautions(plot: Callable[..., Any]) -> Callable[..., Any]:
    """Make a plotting method leave the warnings of its result with the axes, for `save_figure`."""

    @wraps(plot)
    def method(self: PlotNamespace, /, *args: Any, **kwargs: Any) -> Any:
        drawn = plot(self, *args, **kwargs)
        if hasattr(self._result, "caveats") and isinstance(drawn, Axes | Figure):
            ax = drawn if isinstance(drawn, Axes) else drawn.axes[0]
            caveats(ax).update(dict.fromkeys(self._result.caveats(), False))
        return drawn

    return method


def bind[**P, R](plot: Callable[Concatenate[Any, P], R]) -> Callable[Concatenate[PlotNamespace, P], R]:
    """Return a plot function as a method, with its signature and docstring minus the first parameter.

    A docstring without a list of parameters gets the one for `ax`.
    """

    @wraps(plot)
    def method(self: PlotNamespace, /, *args: P.args, **kwargs: P.kwargs) -> R:
        return plot(self._result, *args, **kwargs)

    signature = signature_of(plot)
    first, *others = signature.parameters.values()
    vars(method)["__signature__"] = signature.replace(parameters=[first.replace(name="self"), *others])
    text, removed = _FIRST_PARAMETER.subn("", inspect.getdoc(plot) or "", count=1)
    method.__doc__ = text if removed else text + _AXES_SECTIONS
    return method

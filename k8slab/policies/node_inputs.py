"""The per-node inputs that a plugin declares: labels, taints and custom arrays. N is the number of nodes."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

import numpy.typing as npt

from k8slab.domain.cluster.columns import NodeColumns
from k8slab.policies.label_use import LabelUse
lazy from k8slab.policies import input_readers


@dataclass(frozen=True, eq=False, repr=False)
class NodeInput:
    """A per-node array that a plugin declares as an input. Create one with `label`, `taint` or `array`."""

    describe: str
    read: Callable[[NodeColumns], npt.NDArray[Any]]
    label_use: LabelUse | None = None

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state, read=input_readers.upgraded(state["read"]))

    def _derived(self, ending: str, read: Callable[[NodeColumns], Any], compared: Sequence[object] = ()) -> NodeInput:
        """Return an input that is computed from this one, which it compares with some values."""
        use = self.label_use
        if use is not None and use.values is None:
            use = LabelUse(use.key, tuple(compared))
        return NodeInput(self.describe + ending, read, use)

    def __eq__(self, value: object) -> NodeInput:  # type: ignore[override]
        """Return an input, bool[N], that is True where this one equals `value`."""
        return self._derived(f" == {value!r}", partial(input_readers.equals, self.read, value), [value])

    def __ne__(self, value: object) -> NodeInput:  # type: ignore[override]
        """Return an input, bool[N], that is True where this one differs from `value`."""
        return self._derived(f" != {value!r}", partial(input_readers.differs, self.read, value), [value])

    # Defining __eq__ removes the default hash, so it is restored.
    __hash__ = object.__hash__

    def __repr__(self) -> str:
        return f"NodeInput({self.describe})"

    def isin(self, values: Sequence[object]) -> NodeInput:
        """Test each node's value for membership.

        Parameters
        ----------
        values : sequence
            The accepted values.

        Returns
        -------
        NodeInput
            bool[N].
        """
        accepted = list(values)
        read = partial(input_readers.is_in, self.read, tuple(accepted))
        return self._derived(f".isin({accepted!r})", read, accepted)

    def exists(self) -> NodeInput:
        """Test whether each node has a value.

        Returns
        -------
        NodeInput
            bool[N].
        """
        return self._derived(".exists()", partial(input_readers.exists, self.read))

    def number(self, missing: float = 0.0) -> NodeInput:
        """Parse each node's label value as a number.

        Parameters
        ----------
        missing : float, default 0.0
            The value for nodes without the label.

        Returns
        -------
        NodeInput
            float64[N]. Reading it raises PluginError if a value is not a number.
        """
        return self._derived(f".number({missing!r})", partial(input_readers.number, self.read, self.describe, missing))


def label(key: str) -> NodeInput:
    """Declare a node label as a plugin input.

    A run warns if neither a node nor a node group has the key, or a value with which the input is compared.

    Parameters
    ----------
    key : str
        The label key.

    Returns
    -------
    NodeInput
        object[N]: each node's value, or None. Convert it with ``==``, ``!=``, `isin`, `exists` or `number`.

    Examples
    --------
    >>> label("spot") == "true"
    NodeInput(label('spot') == 'true')
    """
    return NodeInput(f"label({key!r})", partial(input_readers.label, key), LabelUse(key))


def taint(key: str) -> NodeInput:
    """Declare the presence of a taint as a plugin input.

    Parameters
    ----------
    key : str
        The taint key.

    Returns
    -------
    NodeInput
        bool[N]: whether each node has a taint with this key.
    """
    return NodeInput(f"taint({key!r})", partial(input_readers.taint, key))


def array(name: str, missing: float | None = None) -> NodeInput:
    """Declare a custom per-node array as a plugin input.

    Parameters
    ----------
    name : str
        The name under which `Cluster.with_arrays` attached the array.
    missing : float, optional
        Replaces NaN, which is the value of the nodes that are added during a simulation.

    Returns
    -------
    NodeInput
        The array. Reading it raises UnknownName if the cluster has no such array.
    """
    describe = f"array({name!r})" if missing is None else f"array({name!r}, {missing!r})"
    return NodeInput(describe, partial(input_readers.array, name, missing))

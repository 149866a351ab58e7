"""Read vector bin packing instances in the .vbp format of VPSolver."""

from collections.abc import Iterator
from typing import Final

import numpy as np

from k8slab import limits
from k8slab.domain.arrays import Ints
from k8slab.errors import InputError
from k8slab.files.text import TextSource, read_text, source_name
from k8slab.units import counted

_FORMAT: Final = (
    "VPSolver's .vbp format has the number of dimensions, the capacities, the number of item types, and each type's "
    "sizes and copies. For BPPLIB's layout (count, capacity, sizes), use "
    "`_, capacity, *sizes = numpy.loadtxt(path, dtype=int)` and `k8slab.pack(sizes, capacity)`"
)


def read_vbp(source: TextSource) -> tuple[Ints, Ints]:
    """Read a bin packing instance, as arguments for `k8slab.pack`.

    The file holds integers: the number of dimensions, the capacities, the number of item types, and for each type its
    sizes and its number of copies.

    Parameters
    ----------
    source : str, path or open file
        A .vbp file, which may be compressed with gzip. "-" is standard input.

    Returns
    -------
    sizes : int64[items, dims]
        The items in file order, with one row for each copy.
    capacity : int64[dims]
        The capacity of a bin.

    Raises
    ------
    InputError
        If the file is malformed or an item fits no bin. The message names the file and the line.

    Examples
    --------
    >>> import io
    >>> sizes, capacity = read_vbp(io.StringIO("2\\n10 8\\n2\\n3 4 2\\n9 0 1"))
    >>> sizes.tolist(), capacity.tolist()
    ([[3, 4], [3, 4], [9, 0]], [10, 8])
    """
    numbers = _Numbers(read_text(source, "a bin packing instance"), source_name(source))
    dims = numbers.take("the number of dimensions", minimum=1)
    capacity = [numbers.take("a capacity") for _ in range(dims)]
    types = numbers.take("the number of item types")
    rows, copies = [], []
    for item in range(1, types + 1):
        rows.append([numbers.take(f"a size of item {item}", maximum=amount) for amount in capacity])
        copies.append(numbers.take(f"the number of copies of item {item}"))
    numbers.expect_end(f"after {counted(types, 'item type')}, each with {counted(dims, 'size')} and a count")
    limits.REPLICAS.check(sum(copies), numbers.file)
    sizes = np.array(rows, dtype=np.int64).reshape(types, dims)
    return np.repeat(sizes, np.array(copies, dtype=np.int64), axis=0), np.array(capacity, dtype=np.int64)


class _Numbers:
    """The words of a text, taken one at a time as integers. "#" starts a comment."""

    def __init__(self, text: str, file: str) -> None:
        self.file, self._line = file, 1
        self._words = self._split(text)

    def _split(self, text: str) -> Iterator[str]:
        for number, line in enumerate(text.splitlines(), start=1):
            self._line = number
            yield from line.partition("#")[0].split()

    def take(self, what: str, minimum: int = 0, maximum: int = 2**62 - 1) -> int:
        word = next(self._words, None)
        if word is None:
            raise self._error(f"the file ends before {what}. It may be truncated, or have another format")
        if not (word.isdecimal() and len(word) < 20 and minimum <= int(word) <= maximum):
            bounds = f"{minimum} or more" if maximum == 2**62 - 1 else f"from {minimum} to the capacity, {maximum}"
            raise self._error(f"{what} is {word[:40]!r}; expected a whole number, {bounds}")
        return int(word)

    def expect_end(self, when: str) -> None:
        if (word := next(self._words, None)) is not None:
            raise self._error(f"found {word[:40]!r}; expected the file to end {when}")

    def _error(self, problem: str) -> InputError:
        return InputError(f"{self.file}, line {self._line}: {problem}. {_FORMAT}")

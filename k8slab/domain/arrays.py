"""Type aliases for NumPy arrays, and the empty array of rows."""

from typing import Final

import numpy as np
import numpy.typing as npt

Floats = npt.NDArray[np.float64]
Ints = npt.NDArray[np.int64]
Mask = npt.NDArray[np.bool_]
NO_ROWS: Final[Ints] = np.zeros(0, dtype=np.int64)

"""Type aliases for NumPy arrays. Kernels have their own, because they do not import the domain."""

import numpy as np
import numpy.typing as npt

Floats = npt.NDArray[np.float64]
Ints = npt.NDArray[np.int64]
Mask = npt.NDArray[np.bool_]

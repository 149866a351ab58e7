"""A Hypothesis strategy for pod departure times."""

import numpy as np
from hypothesis import strategies as st


def departures(pods: int) -> st.SearchStrategy[np.ndarray]:
    """When each of the pods leaves: soon, late, or never."""
    each = [st.integers(number, pods - 1).map(lambda at, own=number: at if at > own else -1) for number in range(pods)]
    return st.tuples(*each).map(lambda numbers: np.array(numbers, dtype=np.int64))

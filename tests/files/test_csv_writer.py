"""A long table is written exactly as a short one."""

import numpy as np
import pandas as pd
import pytest

from k8slab.files.csv_writer import csv_text

COLUMNS = [
    [0.0, -0.0, np.nan, np.inf, 1e16, 1e15, 1e-4, 1e-5, 0.1 + 0.2, 5e-324],
    np.array([0.1, np.nan], dtype=np.float32),
    [2**63 - 1, -1],
    [True, False],
    pd.array([2**62 + 1, None], dtype="Int64"),
    pd.array([True, None], dtype="boolean"),
    pd.array([0.5, None], dtype="Float64"),
    pd.Categorical(["a", None]),
    pd.Categorical([1, None]),
    pd.to_datetime(["2026-01-01", None]),
    [1, True, 1.0, "1"],
    [None, None],
    *(["web", "", None, text] for text in (" é ", "a,b", 'a"b', "a\nb", "a\rb", "=1+1", "'@a", "-5")),
]


@pytest.mark.parametrize("values", COLUMNS)
def test_long_table_repeats_the_rows_of_a_short_one(values):
    frame = pd.DataFrame({"=name,": values, "number": 1})
    header, rows = csv_text(frame).split("\n", 1)
    repeated = frame.iloc[np.tile(np.arange(len(frame)), 1000)]
    original = repeated.copy()
    assert csv_text(repeated).split("\n") == f"{header}\n{rows * 1000}".split("\n")
    assert repeated.equals(original)

"""A numeric column gives the amounts and the messages of the parser of single quantities."""

from unittest import mock

import numpy as np
import pandas as pd
import pytest
from hypothesis import given
from hypothesis import strategies as st

from k8slab import InputError, Workload
from k8slab.datasets.tables.column_mapping import ColumnMapping
from k8slab.datasets.tables.headings import PODS
from k8slab.datasets.tables.numeric_amounts import numeric_amounts
from k8slab.datasets.tables.reader import FrameReader
from k8slab.datasets.tables.table import Table
from k8slab.units import amount, parse_quantity

UNITS = [("cpu", None), ("cpu", "m"), ("gpu", None), *(("memory", unit) for unit in (None, "M", "Mi", "Gi", "Ti"))]
SHARES = [("cpu", "64"), ("memory", "256Gi")]
# Whole thousandths, and the numbers around them at which the ninth decimal changes.
OFFSETS = [0, 1e-16, -1e-16, 4e-10, 5e-10, -5e-10, 6e-10, 1e-9, 1.5e-9]
NEAR_A_STEP = st.builds(
    lambda milli, offset: abs(milli / 1000 + offset), st.integers(0, 9999), st.sampled_from(OFFSETS)
)
VALID = st.lists(NEAR_A_STEP | st.floats(0, 0.2) | st.floats(0, 5000), min_size=1, max_size=20)


def table_of(cells, resource, unit):
    mapping = ColumnMapping.of({"pod": ""}, {resource: unit} if unit else None)
    return Table(pd.DataFrame({resource: cells}), PODS, "pods", mapping=mapping)


def read(cells, resource, unit):
    table = table_of(cells, resource, unit)
    try:
        return FrameReader(table).quantities(resource, 0 if resource == "gpu" else None).tolist(), table.notices
    except InputError as error:
        return str(error)


def test_floats_are_rounded_up_without_their_binary_error():
    pods = Workload.from_frame({"pod": list("abcd"), "cpu": [0.1, 0.1 + 0.2, 1.0001, 0], "Memory (GiB)": 0.1})
    assert pods.requests[:, :2].T.tolist() == [[100, 300, 1001, 0], [107_374_183] * 4]


@pytest.mark.long
@given(VALID, st.lists(st.floats(), max_size=1))
def test_numeric_column_reads_like_a_column_of_objects(values, others):
    cells = pd.Series(values + others)
    for resource, unit in UNITS + SHARES:
        assert read(cells, resource, unit) == read(cells.astype(object), resource, unit)


@pytest.mark.long
@given(VALID, st.sampled_from([np.float64, np.float32, np.int64, np.uint16]))
def test_numeric_column_rounds_like_single_quantities(values, dtype):
    cells = np.array(values).astype(dtype)
    for resource, unit in UNITS:
        unit = unit or {"cpu": "cores", "memory": "bytes"}.get(resource)  # Without a unit, some amounts are refused.
        size = 1 if unit in ("cores", "bytes") else parse_quantity(f"1{unit or ''}")
        assert read(cells, resource, unit)[0] == [amount(resource, parse_quantity(cell) * size) for cell in cells]


TEXTS = st.builds(
    "{}{}".format,
    st.integers(0, 9999) | st.sampled_from(["007", "1.5", "1,500", "-1", "", 2**33, 10**15 - 1, 10**20]),
    st.sampled_from(["", "m", "M", "Ki", "Mi", " GiB", "gb", " cores", "n", "E", "e", "Ei", "x", "%"]),
)


@pytest.mark.long
@given(st.lists(TEXTS | st.none(), min_size=1, max_size=4))
def test_column_of_texts_reads_as_with_the_parser_alone(cells):
    for resource, unit in UNITS + SHARES:
        with mock.patch("k8slab.datasets.tables.reader.numeric_amounts", return_value=None):
            expected = read(cells, resource, unit)
        assert read(cells, resource, unit) == expected


def test_whole_numbers_with_a_unit_need_no_parser_unless_they_are_implausible():
    table = table_of(["16 GiB", "8192Ki", "1.5Gi", "512m", "16", None], "memory", None)
    assert numeric_amounts(table, "memory", "memory").tolist() == [2**34, 2**23, -1, -1, -1, -1]


def test_measured_values_rarely_need_the_parser():
    cells = np.random.default_rng(0).uniform(0.01, 2, 1000)
    for resource, unit in [("cpu", None), ("memory", "Gi"), *SHARES]:
        assert (numeric_amounts(table_of(cells, resource, unit), resource, resource) < 0).sum() <= 2

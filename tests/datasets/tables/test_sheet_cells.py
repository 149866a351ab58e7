"""How the cells of a sheet become text, and how sheets are ranked."""

from types import SimpleNamespace

import pytest

from k8slab.datasets.tables.workbooks import _check_size, _csv_text, _rank, _Sheet
from k8slab.errors import InputError


def sheet(rows, *merged):
    return _Sheet("Jobs", rows, [], list(merged))


def test_text_keeps_the_row_numbers_and_only_the_used_columns():
    assert _csv_text(sheet({2: {1: "", 3: "a", 5: "b"}, 5: {4: 1.0}}), "f") == "\na,,b\n\n\n,1,\n"


def test_merged_range_gives_its_value_to_its_first_column():
    merged = SimpleNamespace(min_row=1, max_row=2, min_col=2, max_col=3)
    rows = {1: {1: "a", 2: "m", 3: "x", 4: "b"}, 2: {2: "y", 3: "z"}, 3: {3: "c"}}
    assert _csv_text(sheet(rows, merged), "f") == "a,m,,b\n,m,,\n,,c,\n"
    assert _csv_text(sheet({1: {1: "a"}, 2: {1: "b", 2: "hidden"}}, merged), "f") == "a\nb\n"


def test_sheet_has_at_most_twenty_million_cells():
    _check_size(20_000_000, "Jobs", "f")
    with pytest.raises(InputError, match="spans over 20,000,000 cells"):
        _check_size(20_000_001, "Jobs", "f")
    with pytest.raises(InputError, match="spans over"):
        _csv_text(sheet({row: {1: "a", 16_000: "b"} for row in range(1, 1252)}), "f")


@pytest.mark.parametrize(("row", "rank"), [(100, (True, 2, True)), (101, (False, 0, True))])
def test_headings_count_in_the_first_hundred_rows(row, rank):
    assert _rank(sheet({1: {1: "Title"}, row: {1: "cpu", 2: "gpu"}}), str.islower, ["job"]) == rank

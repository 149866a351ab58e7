"""The rules that tables of spot capacity, spot prices and carbon intensity share. Each value holds until the next."""

from dataclasses import replace

import numpy as np

from k8slab.datasets.tables.column import Cells, Numbers
from k8slab.datasets.tables.series_labels import refuse_several_series, separating_within
from k8slab.datasets.tables.table import Table
from k8slab.domain.arrays import Ints


def holding_rows(table: Table, series: Ints, seconds: Numbers, cells: Cells, values: Numbers) -> Ints:
    """Return the row whose value holds from each distinct time of each series, sorted by series and time.

    `series` has the code of each row's series, and `values` are the numbers in `cells`. All columns that the reader
    needs must have been read. Raises InputError if another column separates series, or a time has several values.
    """
    order = np.lexsort((seconds, series))
    is_same_series = np.append(False, np.diff(series[order]) == 0)
    is_same_time = is_same_series & np.append(False, np.diff(seconds[order]) == 0)
    is_same_value = is_same_series & np.append(False, np.diff(values[order]) == 0)
    is_conflict = is_same_time & ~is_same_value
    if "series" not in table.omitted:
        _refuse_labels(table, series, seconds, values, has_conflict=bool(is_conflict.any()))
    # A log for a step plot has two rows for each change: the value that held until then, and the new one.
    repeats_old_value = is_same_value & ~is_same_time
    is_invalid = np.zeros(len(order), dtype=np.bool_)
    is_invalid[order] = is_conflict & ~np.append(False, repeats_old_value[:-1])
    expected = "one value for each time, since an earlier row of its series has another. Remove one of the two rows"
    replace(cells, advice=table.advice.found).reject(is_invalid, expected)
    is_last_of_time = ~np.append(is_same_time[1:], False)
    return np.asarray(order[is_last_of_time])


def _refuse_labels(table: Table, series: Ints, seconds: Numbers, values: Numbers, *, has_conflict: bool) -> None:
    unused = table.written_frame.loc[:, [heading in table.unused for heading in table.written]]
    # A value also holds after its last row, so series that follow each other overlap too.
    labels = separating_within(unused, series, seconds, values, has_step=True)
    if labels.empty:
        return
    others = {}
    if table.first("zone", "zone_id") == "" and labels.shape[1] == 1:
        others["read each as a zone"] = table.advice.call({"zone": str(labels.columns[0])})
    if not has_conflict:
        others["read one series"] = table.advice.call({"series": ""})
    refuse_several_series(table.origin, labels, table.advice, others, can_select=table.layout.what != "capacity")

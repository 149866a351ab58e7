"""Loading a large clean CSV file, relative to parsing it with pandas alone."""

import time
import timeit

import pandas as pd

from benchmarks.measuring import report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab import Workload


def test_load_costs_a_small_multiple_of_parsing(tmp_path):
    file, workload = tmp_path / "pods.csv", Workload.synthetic(sized(300_000, 3_000))
    workload.save(file)
    assert Workload.load(file).content_hash() == workload.content_hash()
    check_answer(Workload.load(file).requests)
    # Type inference is faster in pandas, but would turn the name "007" into the number 7.
    texts = dict.fromkeys(("pod", "namespace", "tolerations"), str)
    load_s, parse_s = (
        min(timeit.repeat(read, timer=time.process_time, number=1, repeat=sized(3, 1)))
        for read in (lambda: Workload.load(file), lambda: pd.read_csv(file, dtype=texts))
    )
    result = f"{load_s:.2f} s; {load_s / parse_s:.1f} times the time"
    report("`Workload.load` of 300,000 rows, against `pandas.read_csv`", result)
    assert_full_size(load_s < 4 * parse_s)

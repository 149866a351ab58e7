"""Benchmarks, run with `pytest benchmarks`. Each asserts its result as well as measuring its time.

`sizes.py` describes the small size at which CI checks the results.
"""

"""Benchmarks, run with `pytest benchmarks`. Each asserts its result as well as measuring its time."""

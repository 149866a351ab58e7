"""Compilation and caching of kernels. This package holds the code that depends on Numba internals."""

"""The executor that runs the independent tasks of every experiment: on threads, local processes or Dask."""

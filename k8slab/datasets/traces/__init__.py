"""Job traces of several formats, read into one table of jobs. `loading.load_trace` is the entry point."""

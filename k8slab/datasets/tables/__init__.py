"""Tables of nodes, pods and instance types: CSV, Parquet and data frames. See docs/reference/tables.md."""

"""Tables of nodes, pods and instance types: CSV, Parquet and data frames. See docs/reference/tables.md.

The manual leaves out these rules, which users meet only through an error or a warning:

- In a table of nodes, a column of requests is read as their size only if `columns` names it.
- If no column has unique names, a single unique column whose heading ends in "id" or "name" names the rows.
- The node and pod lists of the openb trace are recognized by their headings.
- A list in `columns` also decides how a line is split. With two fields, "12 480" is two cells, and not one number.
- Below 4Mi, the memory of a node needs its unit in the cell or in `units`. A unit in the heading is not enough.
- In a table of capacity, prices or carbon intensity, a change may have two rows with the same time: the old value, and
  then the new one.
- A file whose only row has three or more samples is a load, if it is read with `columns=["value"]` and a `step`.
- Usage of CPU without a unit gives a warning if it is ten times the request. In the log of another tool, it is an
  error. Usage of memory below 1Mi needs a unit.
"""

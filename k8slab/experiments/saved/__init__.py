"""Saved results: folders that `load` reopens without running anything and without pickle.

Besides its tables and manifest.json, a folder has:

- result.json: the version of the format, the kind of result, a checksum of each file and the types of the columns.
- inputs.zip: for placements and comparisons, the cluster and the workload in their own formats, and the decisions.
  For replays, the data of each queue's run.
"""

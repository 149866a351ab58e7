"""Questions about a cluster dump: what a drain, a zone outage, new nodes or new manifests would do.

`questions.ClusterWhatIf` simulates the dump with and without a `change.Change` until nothing moves (`steady_state`),
and compares the pods of the two runs (`outcomes`). `answers` holds the results.
"""

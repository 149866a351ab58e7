"""Questions about a cluster dump: what a drain, a zone outage, new nodes or new manifests would do.

`questions.ClusterWhatIf` is the public class. `evaluation` simulates the dump with and without a `change.Change` until
nothing moves (`steady_state`), and compares the pods of the two runs (`outcomes`). `checks` finds the parts of the
change that were not evaluated, `findings` says what goes wrong and what helps, and `answers` holds the results.
"""

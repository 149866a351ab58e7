"""What a change does wrong, by workload.

`readiness` finds the lowest number of ready replicas, `table` derives the findings from the frames of an answer, and
`remedies` searches for further changes that resolve them.
"""

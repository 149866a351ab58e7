"""What a change does wrong, by workload.

`kinds` has a row for each kind of finding, and names the module that finds it. `readiness` finds the lowest number of
ready replicas, `table` collects the findings of an answer, and `remedies` searches for further changes that resolve
them.
"""

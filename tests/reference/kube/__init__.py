"""Reference implementation of kube-scheduler v1.34, in plain Python on Kubernetes API objects.

It was written from a specification of that version's behavior, to which the section numbers (§) in the comments refer.
The entry point is `scenario.expectation`. Nothing is cached between pods, and the library does not use this package.
"""

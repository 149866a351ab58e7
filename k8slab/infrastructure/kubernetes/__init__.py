"""The adapter for the Kubernetes API. It needs the extra `kubernetes`.

`kubeconfig` finds the server and the credentials, `connection` sends requests and translates failures, and `api`
implements the source and writer ports for the kinds in `kinds`.
"""

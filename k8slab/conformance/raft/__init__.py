"""Conformance tests of the Raft core against cases recorded from etcd-raft."""

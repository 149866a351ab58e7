"""The controller for Deployments, StatefulSets, Jobs and DaemonSets."""

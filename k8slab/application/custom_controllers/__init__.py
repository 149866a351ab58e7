"""User-defined controllers: their protocol, their view of the cluster and their actions."""

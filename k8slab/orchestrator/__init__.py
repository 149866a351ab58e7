"""The wiring of an orchestrator, and its conduct alone, as a Raft member, and on a database.

Each of these modes has one coordinator. `schedule_pod` takes the coordinator's lock, applies admission, and passes the
pod through `PodScheduler` to the `PlacementService`. With the built-in repositories, the services read columns through
`ColumnReadsPort`. Users' adapters get one object for each pod and node.
"""

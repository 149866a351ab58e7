"""Let the API server validate and complete the objects and the pods of a change, without storing anything.

Each request sees the cluster without the rest of the change. `dependencies` tells which refusals that explains.
"""

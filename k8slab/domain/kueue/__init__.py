"""The admission rules of Kueue v0.19.2 with its default feature gates: quotas, flavors, preemption and queueing."""

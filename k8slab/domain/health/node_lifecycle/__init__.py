"""Rules of the node lifecycle and taint eviction controllers: node readiness, taints and evictions."""

"""Rules for failure detection, probes, restarts and the node lifecycle."""

"""Pod autoscalers and the metrics that they read in a simulation."""

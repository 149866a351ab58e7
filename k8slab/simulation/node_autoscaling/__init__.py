"""Instance types, the simulated cloud provider and node autoscalers."""

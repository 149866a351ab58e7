"""Parameter sweeps: one run for each combination of parameter values and each seed."""

"""Set-up and execution of one simulation run."""

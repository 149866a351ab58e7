"""The event calendar and control loop that run all controllers."""

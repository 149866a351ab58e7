"""The controller that applies the decisions of Kueue to the jobs of a simulation."""

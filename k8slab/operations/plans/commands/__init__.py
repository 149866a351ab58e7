"""The commands of a plan, and their simulation."""

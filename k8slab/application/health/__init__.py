"""Health monitoring and self-healing of pods and nodes."""

"""The parts of an orchestrator that are kept in durable storage, and its conduct as one of several processes."""

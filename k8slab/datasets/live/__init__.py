"""Read a running cluster through an `ObjectSourcePort`: once into a snapshot file, or continuously into a cache."""

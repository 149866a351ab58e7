"""The writer that all experiments share."""

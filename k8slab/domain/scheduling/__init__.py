"""Rules of the scheduling queue."""

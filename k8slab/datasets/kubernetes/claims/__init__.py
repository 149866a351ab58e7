"""Read the storage and device objects of a dump, and the claims of its pods."""

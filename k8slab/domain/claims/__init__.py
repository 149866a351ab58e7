"""Persistent volume claims and resource claims: their objects, and the rules by which pods take and free them."""

"""The filters for volumes and resource claims, which apply under every policy."""

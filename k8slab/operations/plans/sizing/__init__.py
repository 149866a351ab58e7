"""Plans with other requests: derive them from usage, write their patches, and test them in a replay."""

"""SQL storage for an orchestrator. `storage` is the entry point, and the only module that loads without the extra."""

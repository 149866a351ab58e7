"""Job-level scheduling: gangs, queue policies and backfilling."""

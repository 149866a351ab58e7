"""The answers of `Run.explain` and `Run.at`, and the first difference between two runs."""

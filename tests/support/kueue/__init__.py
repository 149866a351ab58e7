"""Manifests and jobs for Kueue."""

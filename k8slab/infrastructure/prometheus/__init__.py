"""Prometheus in both directions: an exporter of metrics, and a reader of range queries."""

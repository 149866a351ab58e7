"""Adapters for the ports: repositories, clocks, health sources, and storage and networks for Raft."""

from k8slab._lazy import lazy_exports

__all__, __getattr__, __dir__ = lazy_exports(__name__)

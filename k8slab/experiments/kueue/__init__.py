"""Kueue in replays."""

from k8slab._lazy import lazy_getattr

__getattr__ = lazy_getattr(__name__)

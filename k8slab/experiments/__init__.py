"""Experiments: run and compare policies, and record what is needed to reproduce a result."""

from k8slab._lazy import lazy_getattr

__getattr__ = lazy_getattr(__name__)

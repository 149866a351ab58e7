"""Experiments: schedule one policy, compare many, keep what makes a result again."""

from k8slab._lazy import lazy_getattr

__getattr__ = lazy_getattr(__name__)

"""Values and rules: entities, ports, resources. Standard library and numpy as plain data."""

from k8slab._lazy import lazy_getattr

__getattr__ = lazy_getattr(__name__)

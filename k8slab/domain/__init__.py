"""Domain model: entities, ports, resources and pure rules. Uses only the standard library and NumPy."""

from k8slab._lazy import lazy_getattr

__getattr__ = lazy_getattr(__name__)

"""Application services, which decide with pure domain rules and act through ports. Names are imported lazily."""

from k8slab._lazy import lazy_exports

__all__, __getattr__, __dir__ = lazy_exports(__name__)

"""The methods paragraphs of results. `paragraphs` writes them from the clauses of the other modules."""

from k8slab._lazy import lazy_getattr

__getattr__ = lazy_getattr(__name__)

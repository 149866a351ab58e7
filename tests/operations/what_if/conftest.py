"""Fixtures for the tests of what-if questions."""

import pytest

from k8slab.operations.what_if import evaluation


@pytest.fixture
def one_order(monkeypatch):
    """Simulate a safe change once instead of in twelve orders, for tests that do not depend on the order."""
    monkeypatch.setattr(evaluation, "_MAX_ORDERS", 1)

"""Fixtures for the tests of what-if questions."""

import pytest

from k8slab.operations.what_if import baseline
from tests.support.strategies import examples


@pytest.fixture
def one_order(monkeypatch):
    """Simulate a safe change once instead of in twelve orders, for tests that do not depend on the order."""
    monkeypatch.setattr("k8slab.operations.what_if.baseline._MAX_ORDERS", 1)


@pytest.fixture
def three_orders(monkeypatch):
    """Simulate a safe change in three orders instead of twelve. The profile "random" keeps all twelve."""
    monkeypatch.setattr(
        "k8slab.operations.what_if.baseline._MAX_ORDERS", min(max(3, examples(3)), baseline._MAX_ORDERS)
    )

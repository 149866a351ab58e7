"""Fixtures for the tests of plans."""

import pytest

from k8slab.operations.plans.commands import rehearsal


@pytest.fixture
def one_order(monkeypatch):
    """Simulate one order of placement, for results that do not depend on the order."""
    monkeypatch.setattr(rehearsal, "_FEWEST_ORDERS", 1)
    monkeypatch.setattr(rehearsal, "_SHUFFLED_ORDERS", 0)
    monkeypatch.setattr("k8slab.operations.what_if.baseline._MAX_ORDERS", 1)

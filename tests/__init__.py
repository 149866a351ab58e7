"""Test suite. `pytest` runs the regular tests; `pytest -m long` runs the long ones."""

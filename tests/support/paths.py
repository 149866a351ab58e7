"""Locations that tests read, independent of the folder that a test file is in."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# Optional recordings and public traces. A test that reads them must skip if they are absent.
SHARED = ROOT.parent / "shared"

"""Scenario files for tests."""

from pathlib import Path

from k8slab.experiments.runtime.scenario import parse_scenario
from k8slab.files.text import read_text


def load_scenario(path, **overrides):
    """Read a scenario file, whose paths are relative to its folder, as the command `simulate` does."""
    file = Path(path)
    return parse_scenario(read_text(file, "the scenario"), str(file), folder=file.parent, **overrides)

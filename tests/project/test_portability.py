"""The tests must start on Windows, and the package must work on later versions of Python."""

import pickle
import re

import pytest

import k8slab
from tests.support.kubernetes.cluster_objects import node, running
from tests.support.paths import ROOT

UNIX_IMPORT = re.compile(rb"^(?:import|from) (?:fcntl|grp|pty|pwd|resource|termios|tty)\b", re.MULTILINE)


def test_shared_test_code_imports_no_unix_module_at_the_top():
    files = [ROOT / "tests" / "conftest.py", *(ROOT / "tests" / "support").rglob("*.py")]
    assert [file.name for file in files if UNIX_IMPORT.search(file.read_bytes())] == []


@pytest.mark.long
def test_pickle_of_a_cluster_has_no_iterator_of_itertools():
    """Python cannot pickle these."""
    cluster = k8slab.ClusterWhatIf([node("a"), *running("Deployment", "web", "a")], progress=False)
    assert b"itertools" not in pickle.dumps(cluster)

"""Finding the state behind a repository."""

import gc
import weakref
from types import SimpleNamespace

from k8slab.application.runtime.ledger import state_of
from k8slab.state import ClusterState


def test_state_of_returns_only_a_cluster_state_each_time():
    state = ClusterState()
    for _ in range(2):
        assert state_of(SimpleNamespace(state=state)) is state
        assert state_of(SimpleNamespace(state=SimpleNamespace(lock=state.lock))) is None
        assert state_of(object()) is None


def test_state_of_does_not_keep_a_state_alive():
    state = weakref.ref(state_of(SimpleNamespace(state=ClusterState())))
    gc.collect()
    assert state() is None

"""Pod usage kernels against plain arithmetic."""

import numpy as np
import pandas as pd
import pytest
from hypothesis import given
from hypothesis import strategies as st

from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.infrastructure.clocks import VirtualClock
from k8slab.kernels.pod_autoscaling.pod_usage import share_loads
from k8slab.simulation.workloads.recorded_load import RecordedLoad
from k8slab.simulation.workloads.usage import Load, PodUsage, Usage
from k8slab.state import ClusterState

HOUR = 3600 * SECOND_NS
LOADS = [Load("3", swing=0.5, peak="8h"), Load("250m", swing=1), Load(0), Load("7", period="1h")]
LOADS += [RecordedLoad(pd.Series(np.arange(count, 0, -1) - 0.5, index=np.arange(count) * 3600.0)) for count in (1, 37)]
TIMES = st.integers(0, 48 * HOUR) | st.integers(0, 48).map(lambda hours: hours * HOUR)
CHANGES = st.sampled_from([0, 5 * HOUR, NEVER])
PODS = st.lists(st.tuples(st.integers(0, 5), CHANGES, CHANGES), max_size=12)


@given(PODS, st.lists(st.integers(-1, len(LOADS) - 1), max_size=5), TIMES)
def test_load_is_shared_evenly_by_ready_pods(pods, load_of, now_ns):
    usage = PodUsage(ClusterState(), scale=None)
    for owner, load in enumerate(LOADS):
        usage.set_load(owner, load)
    loads = usage.sources(np.zeros(0), [], np.zeros(0), 0)
    # Odd rows belong to no workload.
    ready_ns = np.full(2 * len(pods), NEVER)
    rows = np.arange(len(pods)) * 2
    ready_ns[rows] = [at for _, at, _ in pods]
    terminating_ns = np.repeat(np.array([end for _, _, end in pods], dtype=np.int64), 2)
    owners = np.array([owner for owner, _, _ in pods], dtype=np.int32)
    each = np.empty(len(load_of), dtype=np.int64)
    load_rows = np.array(load_of, dtype=np.int64)
    share_loads(
        loads.curve, loads.spans, loads.samples, load_rows, rows, owners, ready_ns, terminating_ns, now_ns, each
    )
    for owner, load in enumerate(load_of):
        ready = sum(at <= now_ns < end for who, at, end in pods if who == owner)
        total = int(LOADS[load].at(np.array([now_ns]))[0])
        assert each[owner] == (-1 if load < 0 else total // max(ready, 1))


@pytest.mark.long
@given(
    st.lists(st.tuples(st.integers(-1, 2), st.integers(0, 2**45), st.integers(0, 2**45)), min_size=1, max_size=8),
    st.lists(st.integers(0, 2**45), min_size=3, max_size=3),
    st.floats(0, 9),
)
def test_usage_is_share_of_declared_request(pods, described, share):
    """Resizing does not change usage, except for a pod without a workload, which follows its current request."""
    state = ClusterState(clock=VirtualClock())
    state.add_nodes(["n"], [[0], [2**60], [99]])
    rows = np.arange(len(pods))
    for row, (owner, made_with, _) in enumerate(pods):
        state.add_pods([f"p{row}"], [[0, made_with, 1]], owner=owner)
    usage = PodUsage(state, scale=None)
    for owner, request in enumerate(described):
        usage.set_declared_request(owner, np.array([0, request, 1]))
    # The last pod has no share set, so it uses its full request.
    usage.set_share(rows[:-1], Usage(memory=share), np.random.default_rng(0))
    state.bind(rows, np.zeros(len(rows), dtype=np.int64))
    for row, (_, _, now) in enumerate(pods):
        state.update_pod(row, request=[0, now, 1])
    asked = [described[owner] if owner >= 0 else now for owner, _, now in pods]
    wanted = [each * round(share * 10**6) // 10**6 for each in asked[:-1]] + asked[-1:]
    assert usage.full(rows, 1).tolist() == usage.by_resource(rows, [1], HOUR)[0].tolist() == wanted
    np.testing.assert_allclose(usage.steady(1), wanted, atol=1)

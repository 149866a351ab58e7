"""Turn assumed usage, such as fractions of the requests, into the samples that a monitoring system would record."""

from typing import Final

import numpy as np
import pandas as pd

from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.cluster.running_requests import running_requests
from k8slab.domain.instants import DAY_NS, SECOND_NS
from k8slab.operations.plans.sizing.replay import adopt_for_replay, replay_inputs
from k8slab.operations.plans.sizing.rule import UNITS
from k8slab.operations.what_if.baseline import Baseline
from k8slab.simulation.runtime.assembly import assemble
from k8slab.simulation.workloads.random_usage import RandomUsage
from k8slab.simulation.workloads.usage_input import WORKLOADS, GivenUsage
from k8slab.units import duration_ns

_MAX_SAMPLES: Final = 288


def sampled(baseline: Baseline, usage: GivenUsage) -> pd.DataFrame:
    """Return the usage of the dump's running pods: for a day if it is random, and otherwise once."""
    # A workload's own usage includes the load that its HPA has observed.
    adoption = adopt_for_replay(baseline.dump) if usage == WORKLOADS else baseline.adoption
    world = assemble(replay_inputs(baseline, adoption, usage), DAY_NS)
    state = world.state
    world.calendar.run_until(0)
    rows = np.flatnonzero((state.pod_node >= 0) & (state.pod_owner >= 0))
    if isinstance(usage, dict):
        rows = rows[np.isin(state.pod_owner[rows], [world.workloads.owner(name) for name in usage])]
    step_ns = DAY_NS
    if isinstance(usage, RandomUsage):
        step_ns = max(duration_ns(usage.step), DAY_NS // _MAX_SAMPLES)
    times_ns = np.arange(0, DAY_NS, step_ns)
    resources = [state.schema.index(CPU), state.schema.index(MEMORY)]
    cpu, memory = np.hstack([world.usage.by_resource(rows, resources, at_ns) for at_ns in times_ns.tolist()])
    names = np.array([state.pod_name(row) for row in rows.tolist()], dtype=object)
    # A fraction of no request says nothing about a pod's usage.
    is_requested = np.tile(running_requests(state, rows)[:, resources].T > 0, len(times_ns))
    return pd.DataFrame(
        {
            "pod": np.tile(names, len(times_ns)),
            "time": np.repeat(times_ns / SECOND_NS, len(rows)),
            "cpu (cores)": np.where(is_requested[0], cpu / UNITS[CPU], np.nan),
            "memory": np.where(is_requested[1], memory, np.nan),
        }
    )

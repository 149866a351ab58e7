"""Public API for Raft experiments: `from k8slab import raft`.

`RaftLab` runs a simulated cluster under injected faults. `run_elections` and `run_replication` run compiled
Monte Carlo models. Names are imported on first use. For example::

    lab = raft.RaftLab(members=5, seed=1, network=raft.NetworkModel(loss=0.1))
    run = lab.run(raft.Crash("900ms", raft.LEADER, down="500ms"))
    run.plot.timeline()
    raft.ablate_elections("loss").plot()
"""

from k8slab._lazy import lazy_exports

__all__, __getattr__, __dir__ = lazy_exports(__name__)

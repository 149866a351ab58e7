"""Record Raft logs whose users' entries have the keys that k8slab uses as markers.

Run this file with a release on `PYTHONPATH`, as `python marker_logs.py FOLDER`. It uses only the released API. The
folders `tests/compat/raft_logs/markers-COMMIT` are its results.
"""

import json
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

from k8slab import KubernetesOrchestrator, Pod, PodPhase
from k8slab.infrastructure import LocalNetwork, SqliteLogStore, VirtualClock

NAMES = ("a", "b", "c")
ENTRIES = [
    {"released": "v2", "image": "nginx:1.28"},
    {"image": {"format": 99, "resources": ["gpu"]}},
    {"image": {"at_ns": 0, "parts": {}}},
    # Only `orchestrator.consensus` accepted these two.
    {"intent": "remove_pods"},
    {"intent": "upgrade", "format": "yaml", "resources": {"cpu": 1}},
]


def record(folder):
    """Schedule a pod before the entries, and after each of them for as long as the release can."""
    folder.mkdir()
    clock, network, scheduled = VirtualClock(), LocalNetwork(), []
    with ExitStack() as stack:
        stores = {name: stack.enter_context(SqliteLogStore(folder / f"{name}.db")) for name in NAMES}
        members = [
            KubernetesOrchestrator(name, peers=NAMES, network=network, clock=clock, store=stores[name])
            for name in NAMES
        ]
        leader = members[0]
        leader.consensus.conduct_election()

        def schedule(name):
            with suppress(Exception):
                if leader.schedule_pod(Pod(name, name, "default", "", PodPhase.PENDING, "nginx:1.27")):
                    scheduled.append(name)

        schedule("before")
        for number, entry in enumerate(ENTRIES):
            assert leader.consensus.append_log_entry(entry)
            schedule(f"first-after-{number}")
            schedule(f"second-after-{number}")
        leader.consensus.send_heartbeats()
    (folder / "scheduled.json").write_text(json.dumps(scheduled) + "\n")


if __name__ == "__main__":
    record(Path(sys.argv[1]))

"""A comparable form of a scheduler snapshot."""

from typing import Any

from k8slab.policies.snapshot import SchedulingSnapshot

Json = dict[str, Any]


def snapshot_contents(snapshot: SchedulingSnapshot, *, ports: bool = True) -> Json:
    """Return a snapshot's mutable state, keyed so that snapshots of the same cluster can be compared."""
    names = snapshot.nodes.schema.names
    amounts = {"requested": snapshot.nodes.requested, "nonzero": snapshot.nonzero}
    return {
        **{key: dict(zip(names, held.tolist(), strict=True)) for key, held in amounts.items()},
        "counters": {identity: counter.amounts.tolist() for identity, counter in snapshot._counters.items()},
        "promised": {node: list(rows) for node, rows in snapshot._nominees_by_node.items() if rows},
        "ports": {port: snapshot.ports[row].tolist() for port, row in snapshot._port_rows.items()} if ports else {},
        "guests": [
            [guest.name.removesuffix("-bound") for guest in snapshot.residents(row)]
            for row in range(len(snapshot.nodes))
        ],
    }

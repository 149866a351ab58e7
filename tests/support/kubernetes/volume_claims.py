"""Bound volumes, and the pods that mount them."""

from tests.support.kubernetes.cluster_objects import live_pod, pod_spec


def bound_claim(name, mode="ReadWriteOnce", zone=None):
    """Return a claim and its volume of the driver disk, which only the nodes of a zone can use if one is given."""
    volume = {"accessModes": [mode], "capacity": {"storage": "1Gi"}, "csi": {"driver": "disk", "volumeHandle": name}}
    volume["claimRef"] = {"namespace": "default", "name": name}
    if zone:
        rule = {"key": "topology.kubernetes.io/zone", "operator": "In", "values": [zone]}
        volume["nodeAffinity"] = {"required": {"nodeSelectorTerms": [{"matchExpressions": [rule]}]}}
    metadata = {"name": name, "annotations": {"pv.kubernetes.io/bind-completed": "yes"}}
    claim = {"accessModes": [mode], "volumeName": name, "resources": {"requests": {"storage": "1Gi"}}}
    return [
        {"kind": "PersistentVolume", "metadata": {"name": name}, "spec": volume},
        {"kind": "PersistentVolumeClaim", "metadata": metadata, "spec": claim, "status": {"phase": "Bound"}},
    ]


def mounting_pod(name, on, *claims, cpu="1"):
    volumes = [{"name": claim, "persistentVolumeClaim": {"claimName": claim}} for claim in claims]
    return live_pod(name, on, pod_spec(cpu, volumes=volumes), ("ReplicaSet", "web"))

"""Builders for storage and device objects that an API server accepts, and random claims that use them."""

from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE

INSTANCE_TYPE = "node.kubernetes.io/instance-type"
DISK, GPU = "disk.example.com", "gpu.example.com"
_STORAGE, _RESOURCE = "storage.k8s.io/v1", "resource.k8s.io/v1"


def api_object(api_version, kind, name, metadata=None, **fields):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name, **(metadata or {})}, **fields}


def node(name, zone="a", cpu="8", **labels):
    labels = {HOSTNAME: name, **({ZONE: zone} if zone else {}), **labels}
    status = {"allocatable": {"cpu": cpu, "memory": "32Gi", "pods": "1000"}}
    return api_object("v1", "Node", name, {"labels": labels}, status=status)


def pod_spec(volumes=(), claims=(), templates=(), cpu="0", **spec):
    """`volumes` are the names of claims, or volume sources."""
    sources = [{"persistentVolumeClaim": {"claimName": item}} if isinstance(item, str) else item for item in volumes]
    references = [{"resourceClaimName": name} for name in claims]
    references += [{"resourceClaimTemplateName": name} for name in templates]
    return {
        "containers": [{"name": "main", "image": "app:1", "resources": {"requests": {"cpu": cpu}}}],
        "volumes": [{"name": f"v{number}", **source} for number, source in enumerate(sources)],
        "resourceClaims": [{"name": f"c{number}", **item} for number, item in enumerate(references)],
        **spec,
    }


def pod(name, volumes=(), on=None, **spec):
    return api_object("v1", "Pod", name, spec=pod_spec(volumes, **spec, **({"nodeName": on} if on else {})))


def owned(manifest, kind="ReplicaSet", name="web"):
    owner = {"apiVersion": "apps/v1", "kind": kind, "name": name, "controller": True}
    return {**manifest, "metadata": {**manifest["metadata"], "ownerReferences": [owner]}}


def node_selector(key, *values):
    return {"nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": "In", "values": list(values)}]}]}


# -- volumes -------------------------------------------------------------------


def storage_class(name="disk", provisioner=DISK, mode="WaitForFirstConsumer", zones=()):
    topologies = [{"matchLabelExpressions": [{"key": ZONE, "values": [zone]}]} for zone in zones]
    fields = {"provisioner": provisioner, "volumeBindingMode": mode, "allowedTopologies": topologies}
    return api_object(_STORAGE, "StorageClass", name, **fields)


def local_class(name="local"):
    return storage_class(name, "kubernetes.io/no-provisioner")


def volume(name, class_name="disk", size="10Gi", zone=None, host=None, labels=None, driver=DISK, **spec):
    affinity = node_selector(HOSTNAME, host) if host else node_selector(ZONE, zone) if zone else None
    defaults = {
        "storageClassName": class_name,
        "capacity": {"storage": size},
        "accessModes": ["ReadWriteOnce"],
        "csi": {"driver": driver, "volumeHandle": name},
        **({"nodeAffinity": {"required": affinity}} if affinity else {}),
    }
    status = {"phase": "Bound" if "claimRef" in spec else "Available"}
    return api_object("v1", "PersistentVolume", name, {"labels": labels or {}}, spec=defaults | spec, status=status)


def claim_spec(class_name="disk", size="10Gi", **spec):
    requests = {"requests": {"storage": size}}
    return {"storageClassName": class_name, "accessModes": ["ReadWriteOnce"], "resources": requests, **spec}


def volume_claim(name, class_name="disk", size="10Gi", annotations=None, **spec):
    metadata, status = {"annotations": annotations or {}}, {"phase": "Bound" if "volumeName" in spec else "Pending"}
    spec = claim_spec(class_name, size, **spec)
    return api_object("v1", "PersistentVolumeClaim", name, metadata, spec=spec, status=status)


def bound_claim(name, class_name="disk", mode="ReadWriteOnce", **volume_fields):
    """Return a claim and its volume, both of this name."""
    reference, completed = {"namespace": "default", "name": name}, {"pv.kubernetes.io/bind-completed": "yes"}
    return [
        volume_claim(name, class_name, annotations=completed, volumeName=name, accessModes=[mode]),
        volume(name, class_name, claimRef=reference, accessModes=[mode], **volume_fields),
    ]


def ephemeral(class_name="disk", size="10Gi"):
    return {"ephemeral": {"volumeClaimTemplate": {"spec": claim_spec(class_name, size)}}}


def csi_node(name, limits):
    """`limits` maps each driver to its attach limit, or None."""
    drivers = [
        {"name": driver, "nodeID": name, **({} if limit is None else {"allocatable": {"count": limit}})}
        for driver, limit in limits.items()
    ]
    return api_object(_STORAGE, "CSINode", name, spec={"drivers": drivers})


def attachment(volume_name, node_name, driver=DISK):
    spec = {"attacher": driver, "nodeName": node_name, "source": {"persistentVolumeName": volume_name}}
    return api_object(_STORAGE, "VolumeAttachment", f"{volume_name}-{node_name}", spec=spec)


def capacity_driver(name=DISK, tracks=True):
    return api_object(_STORAGE, "CSIDriver", name, spec={"storageCapacity": tracks})


def capacity(name, class_name, labels, **sizes):
    topology = {} if labels is None else {"nodeTopology": {"matchLabels": labels}}
    return api_object(_STORAGE, "CSIStorageCapacity", name, storageClassName=class_name, **topology, **sizes)


# -- devices -------------------------------------------------------------------


def selectors(*expressions):
    return [{"cel": {"expression": text}} for text in expressions]


def device_class(name="gpu", driver=GPU):
    return api_object(_RESOURCE, "DeviceClass", name, spec={"selectors": selectors(f'device.driver == "{driver}"')})


def device(name, memory="16Gi", **attributes):
    kinds = {int: "int", bool: "bool", str: "string"}
    values = {key: {"version" if key == "firmware" else kinds[type(item)]: item} for key, item in attributes.items()}
    return {"name": name, "attributes": values, "capacity": {"memory": {"value": memory}}}


def resource_slice(name, devices, on=None, zone=None, driver=GPU, pool=None, generation=1, slices=1):
    """`devices` is a list, or a number of equal ones."""
    devices = [device(f"gpu-{number}") for number in range(devices)] if isinstance(devices, int) else devices
    where = {"nodeName": on} if on else {"nodeSelector": node_selector(ZONE, zone)} if zone else {"allNodes": True}
    pool = {"name": pool or name, "generation": generation, "resourceSliceCount": slices}
    return api_object(
        _RESOURCE, "ResourceSlice", name, spec={"driver": driver, "pool": pool, "devices": devices, **where}
    )


def request(count=1, *expressions, class_name="gpu"):
    """Return the details of a request. `count` may be "All"."""
    amount = {"allocationMode": "All"} if count == "All" else {"count": count}
    return {"deviceClassName": class_name, "selectors": selectors(*expressions), **amount}


def device_spec(*requests, constraints=()):
    """A request that is a list stands for firstAvailable."""
    entries = [
        {"firstAvailable": [{"name": f"s{k}", **option} for k, option in enumerate(item)]}
        if isinstance(item, list)
        else {"exactly": item}
        for item in requests or [request()]
    ]
    named = [{"name": f"r{number}", **entry} for number, entry in enumerate(entries)]
    return {"devices": {"requests": named, "constraints": list(constraints)}}


def resource_claim(name, *requests, constraints=()):
    return api_object(_RESOURCE, "ResourceClaim", name, spec=device_spec(*requests, constraints=constraints))


def claim_template(name, *requests):
    return api_object(_RESOURCE, "ResourceClaimTemplate", name, spec={"spec": device_spec(*requests)})


def allocated_claim(name, pool, devices, on, holder, driver=GPU, class_name="gpu"):
    results = [{"request": "r0", "driver": driver, "pool": pool, "device": item} for item in devices]
    by_name = {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [on]}]}]}
    status = {
        "allocation": {"devices": {"results": results}, "nodeSelector": by_name},
        "reservedFor": [{"resource": "pods", "name": holder, "uid": holder}],
    }
    claim = resource_claim(name, request(len(devices), class_name=class_name))
    metadata = {"name": name, "finalizers": ["resource.kubernetes.io/delete-protection"]}
    return {**claim, "metadata": metadata, "status": status}

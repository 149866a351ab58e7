"""Builders for Kueue's objects, and for traces that use its queues."""

import pandas as pd

import k8slab


def kueue_object(kind, name, namespace=None, version="v1beta2", **spec):
    metadata = {"name": name, **({"namespace": namespace} if namespace else {})}
    return {"apiVersion": f"kueue.x-k8s.io/{version}", "kind": kind, "metadata": metadata, "spec": spec}


def configuration(version="v1beta2", **fields):
    return {"apiVersion": f"config.kueue.x-k8s.io/{version}", "kind": "Configuration", **fields}


def group(resource="cpu", limits=None, **nominal):
    """Return a resource group with a nominal quota for each flavor."""
    flavors = [
        {"name": name, "resources": [{"name": resource, "nominalQuota": quota, **(limits or {})}]}
        for name, quota in nominal.items()
    ]
    return {"coveredResources": [resource], "flavors": flavors}


def team(name, *groups, **spec):
    """Return a ClusterQueue in the cohort "all", and a LocalQueue of the same name."""
    spec = {"cohortName": "all", "namespaceSelector": {}, "resourceGroups": list(groups), **spec}
    return [kueue_object("ClusterQueue", name, **spec), kueue_object("LocalQueue", name, clusterQueue=name)]


def two_teams(resource="cpu", **spec):
    """Return the teams a and b with a quota of 4 each. Team a reclaims its quota."""
    quota = group(resource, std=4)
    reclaiming = team("a", quota, **{"preemption": {"reclaimWithinCohort": "Any"}, **spec})
    return [kueue_object("ResourceFlavor", "std"), *reclaiming, *team("b", quota)]


def topology_queue(*levels, quota=1000, **spec):
    """Return the queue "a" with a quota on CPU in a flavor that has a topology, for the nodes with pool=main."""
    return [
        kueue_object("Topology", "hall", levels=[{"nodeLabel": level} for level in levels]),
        kueue_object("ResourceFlavor", "tas", nodeLabels={"pool": "main"}, topologyName="hall"),
        *team("a", group(tas=quota), **spec),
    ]


def random_kueue(random, tenants, flavors=({}, {}), **settings):
    """Return random quotas on CPU in one cohort, given the specs of two flavors. The last tenant may bypass them."""
    pick = random.choice
    objects = [kueue_object("ResourceFlavor", name, **spec) for name, spec in zip("xy", flavors, strict=True)]
    for name in tenants:
        preemption = {
            "withinClusterQueue": pick(["Never", "LowerPriority", "LowerOrNewerEqualPriority"]),
            "reclaimWithinCohort": pick(["Never", "LowerPriority", "Any", "Any"]),
        }
        quotas = group(**{flavor: pick([4, 8, 16]) for flavor in pick(["x", "xy"])})
        strategy = pick(["StrictFIFO", "BestEffortFIFO", "BestEffortFIFO"])
        objects += team(name, quotas, preemption=preemption, queueingStrategy=strategy)
    resources = {"excludeResourcePrefixes": ["memory", "gpu"]}
    objects.append(configuration(resources=resources, **settings))
    bypassing = pick([{}, {}, {tenants[-1]: None}])
    return k8slab.Kueue(objects, eviction_delay=pick([0, 15]), fair_sharing=pick([False, True]), local_queues=bypassing)


def jobs(*rows, **columns):
    """Return one pod for each (name, tenant, arrival_s, duration_s, cpu)."""
    frame = pd.DataFrame(rows, columns=["pod", "namespace", "arrival_s", "duration_s", "cpu"])
    return k8slab.Workload.from_frame(frame.assign(memory=0, **columns))

"""Builders for the queues and workloads of Kueue's scheduler, with a quota on CPU in one flavor."""

from k8slab.domain.kueue.config import ClusterQueue, Flavor, KueueConfig, Quota, ResourceGroup
from k8slab.domain.kueue.quota import PodSet, Workload
from k8slab.domain.kueue.scheduler import KueueScheduler


def queue(name, nominal, parent="all", *, borrowing=None, lending=None, **settings):
    groups = (ResourceGroup(("cpu",), ("x",)),)
    return ClusterQueue(name, parent, groups, (Quota("x", "cpu", nominal, borrowing, lending),), **settings)


def scheduler(*queues, cohorts=(), strategies=(), delay_ns=0):
    by_name = [{item.name: item for item in items} for items in (cohorts, queues)]
    return KueueScheduler(KueueConfig({"x": Flavor()}, *by_name, {}, {}, strategies), delay_ns)


def submit(kueue, name, cpu, priority=0, now_ns=0):
    workload = Workload(len(kueue.log), kueue.queues[name], priority, now_ns, (PodSet("main", 1, (("cpu", cpu),)),))
    kueue.submit(workload, now_ns)
    return workload


def admit(kueue, name, cpu, priority=0, now_ns=0):
    workload = submit(kueue, name, cpu, priority, now_ns)
    kueue.admit(workload, {0: cpu}, {}, now_ns)
    return workload

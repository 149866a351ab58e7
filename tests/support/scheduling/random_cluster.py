"""A random cluster state with GPUs, and policies of every kind, for comparing the placement paths."""

from dataclasses import replace

import numpy as np

import k8slab
from k8slab.domain.cluster.api_objects import ApiObjects, Service
from k8slab.domain.cluster.columns import Codes, Taint
from k8slab.domain.cluster.devices import MODEL_LABELS, SPEC_LABEL
from k8slab.domain.cluster.pod_spec import (
    HOSTNAME,
    ZONE,
    Adjustment,
    HostPort,
    PodSpec,
    PodTerm,
    Requirement,
    SpreadConstraint,
)
from k8slab.domain.cluster.resources import GPU, ResourceSchema
from k8slab.policies import Policy, gpu_policy_names, plugins, policy
from k8slab.policies.feasibility import GpuConstraints, with_required_filters
from k8slab.policies.incremental.service import PlacementService
from k8slab.state import ClusterState

WEB = (Requirement("app", "In", ("web",)),)
SPECS = [
    None,
    PodSpec(anti_affinity=(PodTerm(HOSTNAME, WEB, ("default",)),)),
    PodSpec(affinity=(PodTerm(ZONE, WEB, ("default",)),)),
    PodSpec(near_preferred=((7, PodTerm(HOSTNAME, WEB, ("default",))),)),
    PodSpec(spread=(SpreadConstraint(ZONE, 1, True, WEB),)),
    PodSpec(ports=(HostPort(80),)),
    PodSpec(node_selector=((ZONE, "a"),), adjustments=(Adjustment("cpu", 0, 100, 100),)),
]
SCHEMA = ResourceSchema.of([GPU])
TARGET = [(500, 300, 1, "", 5), (1000, 1000, 2, "", 2), (250, 700, 1, "T4", 3)]


@k8slab.node_score
def tetris(node, pod):
    return 50 * pod.cpu_milli * node.free_cpu_milli / node.allocatable_cpu_milli**2 + 0.1 * node.free_pods


@k8slab.node_filter
def keeps_headroom(node, pod):
    return node.free_cpu_milli - pod.cpu_milli >= 1000


def with_gpu_filters(rule: Policy) -> Policy:
    return with_required_filters(replace(rule, post_filter=None), gpus=GpuConstraints(sharing=True, models=True))


POLICIES = {
    "kube-default": with_gpu_filters(policy("kube-default")),
    "resource weights": with_gpu_filters(policy("first-fit").with_score(plugins.MostAllocated({"cpu": 2, GPU: 1}))),
    "per-node plugins": with_gpu_filters(policy("kube-default").with_score(tetris).with_filter(keeps_headroom)),
    "fgd and a per-node plugin": policy("fgd").with_score(tetris),
    "sampled": with_gpu_filters(policy("kube-default").sampled(1, at_least=3)),
    **{name: policy(name) for name in (*gpu_policy_names(), "least-stranded")},
    "fgd with a target": policy("fgd", typical=TARGET),
    "fgd and kube-default": replace(policy("kube-default"), post_filter=None)
    .with_filter(plugins.GpuDevices("fragmented"))
    .with_score(plugins.FragmentationGradient(), 3),
}


class RandomCluster:
    """A state that changes at random."""

    def __init__(self, seed: int, specs=SPECS) -> None:
        self.rng = np.random.default_rng(seed)
        self.state = ClusterState(SCHEMA)
        self.state.set_objects(ApiObjects(services=(Service("default", "db", (Requirement("app", "In", ("db",)),)),)))
        for _ in range(10):
            self.add_node()
        self.kinds = [
            (self.pick([250, 500, 1000]), self.pick([0, 300, 700, 1000, 2000]), spec, self.pick(["web", "db"]))
            for spec in specs * 2
        ]
        self.future = [self.add_pod(kind) for kind in [*self.kinds, *(self.pick(self.kinds) for _ in range(300))]]

    def pick(self, options):
        return options[self.rng.integers(len(options))]

    def add_node(self) -> None:
        name = f"n{self.state.node_count}"
        size = {"cpu": self.pick([4000, 16000]), "memory": 2**34, "pods": 6, GPU: self.pick([0, 2000, 4000])}
        labels = {ZONE: self.pick("abc"), HOSTNAME: name, MODEL_LABELS[0]: self.pick(["T4", "V100"])}
        self.state.add_nodes(
            [name],
            SCHEMA.vector(size)[:, None],
            labels={key: Codes.of([value]) for key, value in labels.items()},
            taints=Codes.of([self.pick([(), (), (Taint("spot", "", "PreferNoSchedule"),)])]),
        )

    def add_pod(self, kind) -> int:
        cpu, gpu, spec, app = kind
        return self.state.add_pods(
            [f"p{self.state.pod_count}"],
            SCHEMA.vector({"cpu": cpu, "memory": 2**28, "pods": 1, GPU: gpu})[None],
            labels={"app": Codes.of([app]), SPEC_LABEL: Codes.of(["T4" if gpu == 700 else None])},
            specs=Codes.of([spec]),
            arrived=False,
        ).item()

    def arrive(self) -> np.ndarray:
        rows = np.array([self.future.pop() for _ in range(self.pick([1, 1, 2, 4]))])
        self.state.arrive(rows)
        return rows

    def change(self) -> None:
        state, draw = self.state, self.rng.random()
        bound = np.flatnonzero(state.pod_node >= 0)
        if len(bound) < 8:
            return
        pod = int(self.pick(bound))
        if draw < 0.03:
            self.add_node()
        elif draw < 0.06:
            state.set_terminating(pod, 1)
        elif draw < 0.09:
            state.update_pod(pod, labels={"app": "other"})
        elif draw < 0.12:
            self.future.append(self.add_pod((333, 0, None, "web")))
        elif draw < 0.2:
            state.unbind(pod)
            state.bind(pod, self.pick(range(state.node_count)), force=True)
        else:
            state.finish(self.rng.choice(bound, 2, replace=False))


def attempts(service: PlacementService, *paths: str) -> int:
    return sum(use.attempts for use in service.paths if use.path in paths)

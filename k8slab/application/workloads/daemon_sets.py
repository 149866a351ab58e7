"""Tie a DaemonSet's pending pod to its node, as kube-controller-manager does."""

from __future__ import annotations

from dataclasses import replace

from k8slab.domain.pod_spec import NodeTerm, PodSpec, Requirement


def pinned_to(spec: PodSpec, node: str) -> PodSpec:
    """Return the spec with its required node affinity replaced by the name of one node."""
    return replace(spec, node_required=(NodeTerm(fields=(Requirement("metadata.name", "In", (node,)),)),))


def pinned_node(spec: PodSpec | None) -> str:
    """Return the node that a pod is pinned to, or "".

    >>> pinned_node(pinned_to(PodSpec(), "node-1")), pinned_node(PodSpec())
    ('node-1', '')
    """
    terms = () if spec is None else spec.node_required or ()
    return next((name for term in terms for rule in term.fields for name in rule.values), "")

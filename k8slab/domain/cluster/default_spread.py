"""The selector of kube-scheduler's default spread constraints, which comes from a pod's Services and controller."""

from collections.abc import Callable
from dataclasses import replace

import numpy as np

from k8slab.domain.cluster.api_objects import ApiObjects, Labels, Service
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import PLAIN, PodSpec, Requirement, Selector
from k8slab.domain.cluster.selectors import NAMESPACE, SelectorIndex, in_namespaces


def index_services(services: tuple[Service, ...]) -> SelectorIndex:
    """Return the index of the services' selectors."""
    return SelectorIndex([in_namespaces((service.namespace,), service.selector) for service in services])


def default_selector(objects: ApiObjects, services: SelectorIndex, labels: Labels, spec: PodSpec) -> Selector:
    """Merge the selectors of a pod's services and controller. The labels include NAMESPACE."""
    # The requirements from plain maps of labels, by key, so that a later one replaces an earlier one.
    equal: dict[str, Requirement] = {}
    for number in services.matching(labels):
        equal |= {rule.key: rule for rule in objects.services[number].selector or ()}
    others: Selector = ()
    controller = objects.controllers_by_owner.get((labels.get(NAMESPACE), spec.owner))
    if controller is None:
        others = tuple(rule for rule in spec.default_selector if rule != equal.get(rule.key))
    elif controller.owner.kind == "ReplicationController":  # its selector is a plain map, like a service's
        equal |= {rule.key: rule for rule in controller.selector or ()}
    else:
        others = controller.selector or ()
    return (*equal.values(), *others)


def without_default_selectors(specs: Codes[PodSpec]) -> Codes[PodSpec]:
    """Return specs that only the objects of a cluster can spread. If none has a selector, return the argument."""
    if not any(spec.default_selector for spec in specs.values):
        return specs
    return changed_specs(specs, lambda spec: replace(spec, default_selector=()))


def changed_specs(specs: Codes[PodSpec], change: Callable[[PodSpec], PodSpec]) -> Codes[PodSpec]:
    """Apply a change to each spec, and merge those that become equal."""
    distinct = Codes.of(None if spec == PLAIN else spec for spec in map(change, specs.values))
    # The appended entry keeps code -1 (no spec) at -1.
    new_code_of_old = np.append(distinct.codes, np.int32(-1))
    return Codes(new_code_of_old[specs.codes], distinct.values)

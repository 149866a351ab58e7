"""API objects other than pods and nodes that affect scheduling: namespaces, services, controllers, budgets, claims."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Final

from k8slab.domain.claims.objects import NO_CLAIM_OBJECTS, ClaimObjects
from k8slab.domain.cluster.pod_spec import Owner, Selector
from k8slab.domain.disruption.budgets import BudgetSpec

Labels = Mapping[str, str]


@dataclass(frozen=True)
class Service:
    """A Service. A `selector` of None matches no pod, and () matches all pods in the namespace."""

    namespace: str
    name: str
    selector: Selector | None


@dataclass(frozen=True)
class Controller:
    """A ReplicationController, ReplicaSet or StatefulSet, with its pod selector."""

    namespace: str
    owner: Owner
    selector: Selector | None
    # Whether a reader has derived the selector. It is no field, because stored files and Raft logs fix those.
    is_derived = False


@dataclass(frozen=True)
class DisruptionBudget:
    """A PodDisruptionBudget with its current status.

    selector : None and () both protect no pod
    allowed : status.disruptionsAllowed
    disrupted : the names of the pods whose eviction is already counted
    spec : the budget's spec, from which `allowed` is updated as pods are added and removed
    failure : why the disruption controller cannot compute the status, so that no eviction is allowed; or ""
    """

    namespace: str
    name: str
    selector: Selector | None
    allowed: int
    disrupted: tuple[str, ...] = ()
    spec: BudgetSpec = field(default_factory=BudgetSpec)
    failure: str = field(default="", repr=False)


@dataclass(frozen=True)
class ApiObjects:
    """The API objects of one cluster.

    namespaces : the labels of each known namespace, by name
    kubernetes_version : the version of the cluster's control plane, such as "1.36.3"; "" if it is unknown
    version_source : where that version was found
    """

    namespaces: Mapping[str, Labels] = field(default_factory=dict)
    services: tuple[Service, ...] = ()
    controllers: tuple[Controller, ...] = ()
    budgets: tuple[DisruptionBudget, ...] = ()
    # Content hashes are computed from the repr, which must stay the same for clusters without these objects.
    claims: ClaimObjects = field(default=NO_CLAIM_OBJECTS, repr=False)
    # A manifest records the version with its policies, so it stays out of content hashes.
    kubernetes_version: str = field(default="", repr=False, compare=False)
    version_source: str = field(default="", repr=False, compare=False)

    @cached_property
    def controllers_by_owner(self) -> dict[tuple[str | None, Owner | None], Controller]:
        """The controllers by namespace and owner reference. A real cluster has thousands."""
        return {(controller.namespace, controller.owner): controller for controller in self.controllers}

    def with_controller(self, added: Controller) -> ApiObjects:
        """Return the objects with one more controller."""
        extended = replace(self, controllers=(*self.controllers, added))
        # Fill the cached property of the copy. Copying the dictionary is much faster than building it again.
        vars(extended)["controllers_by_owner"] = self.controllers_by_owner | {(added.namespace, added.owner): added}
        return extended

    def without_derived_controllers(self) -> ApiObjects:
        """Return the objects with only the controllers that the input lists."""
        return replace(self, controllers=tuple(one for one in self.controllers if not one.is_derived))


NOTHING: Final = ApiObjects()

"""What a plan assumes about its new nodes and their prices."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NodeColumns
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.notices import Notice
from k8slab.operations.plans.allowances import Allow
from k8slab.operations.plans.answers.plan import some
from k8slab.operations.plans.new_nodes.node_kinds import Offer, devices_of
from k8slab.operations.plans.new_nodes.offers import Offers
from k8slab.operations.plans.settled import Settled
from k8slab.operations.what_if import caveats
from k8slab.simulation.node_autoscaling import providers
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue, region_of_zone
from k8slab.simulation.node_autoscaling.instance_types import TYPE_LABEL
from k8slab.simulation.node_autoscaling.node_labels import ARCH, platforms_of
from k8slab.units import counted, joined


def node_caveats(original: Settled, offers: Offers, new: NodeColumns) -> list[Notice]:
    """Return the notices about the nodes `new`."""
    if not len(new):
        return []
    return [*_about_zones(original, offers, new), *_about_platforms(original, new), *_about_autoscaler(original)]


def _about_zones(original: Settled, offers: Offers, new: NodeColumns) -> Iterator[Notice]:
    zones = set(np.array(original.label(ZONE))[offers.replaced].tolist()) - {""}
    if zones and (unused := sorted(zones - set(new.labels[ZONE].to_array()))):
        message = f"The plan has no new node in zone {joined(unused)}. To keep several zones, use --survive zone."
        yield Notice("fewer-zones", message, len(unused))


def _about_platforms(original: Settled, new: NodeColumns) -> Iterator[Notice]:
    platforms = platforms_of(new)
    if any(item.os == "windows" for item in platforms):
        yield Notice("windows-prices", "Windows nodes get the same prices as Linux nodes.")
    architectures = {item.architecture for item in platforms}
    if others := sorted(architectures - {item.architecture for item in original.origins.platforms}):
        message = f"The plan has {joined(others)} nodes, and the dump does not show whether the images run on them."
        yield Notice("new-architecture", message)
    elif len(architectures) > 1 and Allow.OTHER_ARCHITECTURE not in original.allow:
        message = (
            f"The new nodes have several architectures, and the scheduler may choose any. Give pods a selector on "
            f"{ARCH}, or use --allow other-architecture."
        )
        yield Notice("several-architectures", message)


def _about_autoscaler(original: Settled) -> Iterator[Notice]:
    if caveats.node_autoscaler(original.baseline.dump):
        message = (
            "The cluster's node autoscaler is left out. That autoscaler may remove new nodes that are still empty, or "
            "launch other types, so pause it or limit it to the plan's types."
        )
        yield Notice("node-autoscaler", message)


def type_caveats(original: Settled, chosen: Sequence[Offer]) -> Iterator[Notice]:
    """Yield the notices about the types of some new nodes."""
    assumed: defaultdict[str, set[str]] = defaultdict(set)
    for offer in chosen:
        if offer.assumptions:
            assumed["; ".join(item.value for item in offer.assumptions)].add(offer.instance_type.name)
    for text, names in assumed.items():
        message = f"The dump has no node of {some(sorted(names))}, so it is assumed that {text}."
        yield Notice("assumed-node", message, len(names))
    if burstable := sorted({item.instance_type.name for item in chosen if providers.has_bursts(item.instance_type)}):
        message = f"The plan counts all vCPUs of {some(burstable)}, which burstable types have only with CPU credits."
        yield Notice("burstable-types", message, len(burstable))
    in_use = set(zip(original.label(TYPE_LABEL), original.label(ZONE), strict=True))
    families = {providers.family_of(name) for name, _ in in_use}
    with_devices = {item.instance_type.name for item in chosen if devices_of(item.instance_type.amounts())}
    if others := sorted(name for name in with_devices if providers.family_of(name) not in {"", *families}):
        message = f"The dump does not show whether the pods run on the accelerators of {some(others)}."
        yield Notice("new-accelerators", message, len(others))
    unseen = [item for item in chosen if (providers.type_name(item.instance_type), item.zone) not in in_use]
    unconfirmed = {item.instance_type.name for item in unseen if item.zone and not item.is_listed_in_zone}
    if doubtful := sorted(filter(providers.provider_of, unconfirmed)):
        message = f"The catalog does not say whether the zones of the plan offer {some(doubtful)}."
        yield Notice("assumed-zones", message, len(doubtful))
    types = {name for name, _ in in_use}
    has_new_type = any(providers.type_name(item.instance_type) not in types for item in chosen)
    if original.nodes.objects.claims.node_drivers and has_new_type:
        message = (
            "Instance types that the cluster does not have are given at most the volume attach limits of its nodes."
        )
        yield Notice("assumed-attach-limits", message)


def price_caveats(cluster: Settled, catalogue: InstanceCatalogue, removed: Ints) -> Iterator[Notice]:
    """Yield the notices about the saving from the removal of some nodes."""
    if names := [cluster.nodes.names[node] for node in np.flatnonzero(cluster.unpriced_gpus(catalogue)).tolist()]:
        yield Notice("gpu-prices", f"Nodes left alone, because their GPUs have no price: {some(names)}.", len(names))
    prices = cluster.listed_prices(catalogue)
    names = [cluster.nodes.names[node] for node in np.flatnonzero(cluster.workers).tolist() if prices[node] is None]
    if names and all(prices[node] is not None for node in removed.tolist()):
        yield Notice("type-prices", f"Nodes left alone, because their types have no price: {some(names)}.", len(names))
    found = {node: price for node in removed.tolist() if (price := prices[node]) is not None}
    known = [node for node, price in found.items() if price.is_known]
    if count := int(cluster.spot[np.setdiff1d(removed, known)].sum()):
        message = (
            f"The catalog has no spot price for {counted(count, 'spot node')}, so the saving is unknown. "
            "Add a column spot_price_per_hour."
        )
        yield Notice("spot-prices", message, count)
    if count := sum(not (price.is_known or cluster.spot[node]) for node, price in found.items()):
        message = f"The catalog has no price for {counted(count, 'reserved node')}, so the saving is unknown."
        yield Notice("reserved-prices", message, count)
    if count := sum(price.is_mean for price in found.values()):
        message = (
            f"The catalog does not name the zone of {counted(count, 'spot node')}, so the plan uses the mean spot "
            "price of its zones."
        )
        yield Notice("mean-spot-prices", message, count)
    listed = _regions(zone for item in catalogue.values() for zone in item.zones)
    own = _regions(cluster.label(ZONE))
    if listed and own and listed.isdisjoint(own):
        message = (
            f"The catalog lists zones of {some(sorted(listed))}, but the nodes are in {some(sorted(own))}, "
            "where prices may differ."
        )
        yield Notice("other-region", message)


def _regions(zones: Iterable[str]) -> set[str]:
    return set(filter(None, map(region_of_zone, zones)))

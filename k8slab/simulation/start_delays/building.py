"""Add start delays to a run."""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import default_pull_policy
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.errors import InputError, UnknownName
from k8slab.policies.incremental.service import PlacementService
from k8slab.policies.plugins import ImageLocality
from k8slab.policies.random_plugins import custom_plugins, takes_views
from k8slab.simulation.runtime.engine import pod_templates
from k8slab.simulation.runtime.settings import RunInputs
from k8slab.simulation.runtime.world import World
from k8slab.simulation.start_delays.caches import NodeCaches
from k8slab.simulation.start_delays.controller import Stage, StartDelays
from k8slab.simulation.start_delays.image_lists import ImageLists
from k8slab.simulation.start_delays.needs import ContainerNeeds, FileNeeds, ImageNeeds, Needs
from k8slab.simulation.start_delays.pods import ListedPod
from k8slab.simulation.start_delays.settings import ColdStarts, FileTransfers, ImagePulls, SizedItems, StartDelay
from k8slab.units import counted


def build_start_delays(world: World, inputs: RunInputs) -> None:
    """Add the controller, and connect it to the state, the kubelets, the scheduler and the creation of pods."""
    state = world.state
    templates = _templates(world, inputs)
    stages = [_stage(world, setting, templates) for setting in inputs.start_delays]
    delays = StartDelays(world, stages, _image_lists(world, stages))
    for setting, (needs, caches) in zip(inputs.start_delays, stages, strict=True):
        if isinstance(setting, SizedItems) and not isinstance(needs, ContainerNeeds):
            for name, row in _initial_copies(world, setting):
                caches.put(needs.item(name), delays.node(row), 0, is_permanent=isinstance(needs, FileNeeds))
    delays.adopt(np.flatnonzero(state.pod_node >= 0), 0)
    world.start_delays = state._start_delays = world.kubelets.start_delays = delays
    world.calendar.add(delays)
    if isinstance(world.scheduler, JobScheduler):
        world.scheduler.parts.start_delays = delays
    # A plugin must see the fetches and the containers that the pod before it has taken.
    world.scheduler.binds_each_pod = any(map(takes_views, custom_plugins(world.policy)))


def _templates(world: World, inputs: RunInputs) -> list[ListedPod]:
    """Return the pods of the cluster and of each part, and one pod for each update that changes labels."""
    tables = {getattr(part, "name", index): pod_templates(part) for index, part in enumerate(world.workload_parts)}
    updated = []
    for update in inputs.updates:
        if update.labels and update.workload in tables:
            labels = {key: Codes.constant(value, 1) for key, value in update.labels.items()}
            updated.append(replace(tables[update.workload], labels=labels))
    bound = [] if world.cluster.bound is None else [world.cluster.bound]
    columns = [table.columns(table.schema) for table in (*bound, *tables.values(), *updated)]
    return [ListedPod(pods, position) for pods in columns for position in range(len(pods))]


def _stage(world: World, setting: StartDelay, templates: Sequence[ListedPod]) -> Stage:
    needs: Needs
    if isinstance(setting, ImagePulls):
        needs = ImageNeeds(setting, (image for images in world.cluster.images.values for image in images))
        _report_pull_policies(templates)
    elif isinstance(setting, FileTransfers):
        needs = FileNeeds(setting, templates)
    else:
        assert isinstance(setting, ColdStarts)
        needs = ContainerNeeds(setting)
    # Looking at every pod also finds the unknown sizes before the run.
    if not sum(len(needs.of(pod)) for pod in templates):
        remedy = f"Give pods the label {needs.label!r}, which is the column 'label:{needs.label}' in a table of pods"
        raise InputError(f"{type(setting).__name__}: no pod needs any {setting.kind}. {remedy}")
    rng = world.streams.generator(f"start delays/{setting.kind}")
    return needs, NodeCaches(setting, world.kubelets.is_reachable, rng)


def _report_pull_policies(templates: Sequence[ListedPod]) -> None:
    """Report the images of manifests for which the kubelet asks the registry at each start of a container."""
    images = {
        image: None
        for spec in dict.fromkeys(pod.spec for pod in templates)
        for image in spec.images
        if dict(spec.pull_policies).get(image, default_pull_policy(image)) == "Always"
    }
    if images:
        message = (
            f"ImagePulls: imagePullPolicy is Always for {counted(len(images), 'image')}, such as "
            f"{next(iter(images))!r}, as it is by default without a tag or with the tag latest. The run treats it as "
            "IfNotPresent, so it leaves out the request to the registry at each start."
        )
        emit_warnings([Notice("pull-policy", message, len(images))])


def _image_lists(world: World, stages: Sequence[Stage]) -> ImageLists | None:
    """Connect the pulls to ImageLocality, if the run has both."""
    is_scored = any(type(score) is ImageLocality for profile in world.policy.profiles for score, _ in profile.scores)
    for needs, caches in stages:
        if is_scored and isinstance(needs, ImageNeeds):
            lists = ImageLists(world.state, needs, caches)
            lists.name_images(np.arange(world.state.pod_count))
            world.workloads.after_create = lists.name_images
            if isinstance(world.placer, PlacementService):
                world.placer.expect_changing_images()
            return lists
    return None


def _initial_copies(world: World, setting: SizedItems) -> list[tuple[str, int]]:
    """Return the name and the node row of each copy that exists at the start."""
    cluster = world.cluster
    copies = []
    if isinstance(setting, ImagePulls):
        for row in range(len(cluster)):
            copies += [(image.names[0], row) for image in cluster.images[row] or () if image.names]
    for name, nodes in (setting.held or {}).items():
        for node in nodes:
            if cluster.names.row(node) < 0:
                raise UnknownName("node", node, cluster.names, f"In {type(setting).__name__}, held[{name!r}].")
            copies.append((name, cluster.names.row(node)))
    return copies

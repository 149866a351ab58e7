"""Find the template from a dump that each simulated pod was created from."""

from collections.abc import Mapping
from typing import NamedTuple

from k8slab.application.runtime.labels import REVISION
from k8slab.domain.arrays import Ints
from k8slab.simulation.workloads.imported import ImportedWorkload
lazy from k8slab.simulation.runtime.world import World


class Template(NamedTuple):
    """The template of a pod from a dump.

    workload : the pod's workload
    own      : that workload with the template of the pod's revision, which may be an earlier revision
    """

    workload: ImportedWorkload
    own: ImportedWorkload


def imported_workloads(world: World) -> dict[int, ImportedWorkload]:
    """Return the workloads from a dump, by owner."""
    parts = [part for part in world.workload_parts if isinstance(part, ImportedWorkload)]
    return {world.workloads.owner(part.name): part for part in parts}


def templates_of(world: World, workloads: Mapping[int, ImportedWorkload], pod_rows: Ints) -> dict[int, Template]:
    """Return the template of each pod of these workloads, by its position in `pod_rows`."""
    if not workloads:
        return {}
    revisions = world.state.pod_columns(pod_rows).labels.get(REVISION)
    templates = {}
    for index, owner in enumerate(world.state.pod_owner[pod_rows].tolist()):
        if (workload := workloads.get(owner)) is not None:
            revision = "" if revisions is None else revisions[index] or ""
            templates[index] = Template(workload, of_revision(workload, revision))
    return templates


def of_revision(workload: ImportedWorkload, revision: str) -> ImportedWorkload:
    """Return a workload with the template of a revision. One that began during the run has the dump's last template."""
    return next((earlier for earlier in workload.earlier if earlier.revision == revision), workload)

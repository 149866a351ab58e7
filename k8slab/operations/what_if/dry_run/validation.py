"""The dry run of a whole change: first its objects, and then the pods of their templates."""

from collections.abc import Collection
from dataclasses import replace

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.domain.ports.object_store import ObjectKey
from k8slab.experiments.progress import progress_bar
from k8slab.infrastructure.kubernetes.dry_run import DryRunApi
from k8slab.operations.what_if.applying.manifest_files import Manifests
from k8slab.operations.what_if.applying.manifests import apply_manifests
from k8slab.operations.what_if.dry_run.namespace_labels import judge_namespace_labels
from k8slab.operations.what_if.dry_run.objects import validate_objects
from k8slab.operations.what_if.dry_run.pods import creating_controllers, validate_pod


def validate(api: DryRunApi, manifests: Manifests, schedulers: Collection[str], *, progress: bool) -> Manifests:
    """Return the manifests with the results of their dry runs. `schedulers` are the names that the policy serves."""
    dump = manifests.dump.copy()
    if _is_other_cluster(api, dump):
        dump.report.add("other-cluster", api.server)
    steps = 2 * len(manifests.entries)
    with progress_bar("dry run of objects", steps, show=progress, announce=False, percent=True) as bar:
        entries, dependencies = validate_objects(api, manifests.entries, dump, bar.advance)
    manifests = replace(manifests, dump=dump, entries=judge_namespace_labels(api, entries, dump))
    changed = dump.copy()
    apply_manifests(changed, manifests, schedulers)
    controllers = list(creating_controllers(dump, changed))
    pods = {}
    with progress_bar("dry run of pods", len(controllers), show=progress, announce=False) as bar:
        for controller in controllers:
            pods[controller.title] = validate_pod(api, controller, changed, dependencies, schedulers)
            bar.advance()
    return replace(manifests, pods=pods)


def _is_other_cluster(api: DryRunApi, dump: Dump) -> bool:
    """Return whether the namespace kube-system, which lasts as long as its cluster, has another uid in the dump."""
    reply = api.get("v1", ObjectKey("Namespace", "", "kube-system"))
    in_dump = dump.get("Namespace", "kube-system")
    if reply.problem is not None or in_dump is None or not in_dump.has_uid:
        return False
    return bool(in_dump.metadata.get("uid") != ApiObject("Namespace", reply.body).metadata.get("uid"))

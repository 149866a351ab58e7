"""Check the new sizes of existing PersistentVolumeClaims, as validation and PersistentVolumeClaimResize do."""

from fractions import Fraction
from typing import Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject

_KIND: Final = "PersistentVolumeClaim"
_CLASS_ANNOTATION: Final = "volume.beta.kubernetes.io/storage-class"


def check_resized_claims(before: Dump, after: Dump) -> None:
    """Report each claim whose new size the API server refuses, or whose storage class the dump lacks."""
    for new in after.of(_KIND):
        old = before.get(_KIND, new.full_name)
        if old is None or old is new or _size(old) == _size(new):
            continue
        class_name = old.metadata.inside("annotations").text(_CLASS_ANNOTATION) or old.spec.text("storageClassName")
        if reason := _refusal(old, _size(new), class_name, after):
            after.report.add("refused-manifest", f"{new.title} ({reason})")
        elif _size(new) > _size(old) and after.get("StorageClass", class_name) is None:
            lacking = f"the dump lacks StorageClass {class_name}, which must allow the expansion"
            after.report.add("unsimulated-change", f"{new.title} ({lacking})")


def _refusal(old: ApiObject, size: Fraction, class_name: str, after: Dump) -> str:
    phase = old.status.text("phase")
    is_bound = phase == "Bound" if phase else bool(old.spec.text("volumeName"))
    if not is_bound:
        return "only a bound claim can be resized"
    if size < _size(old):
        # A request may be lowered only to retry an expansion that has failed.
        capacity = old.status.quantities("capacity").get("storage", _size(old))
        return "a claim cannot shrink" if size <= capacity else ""
    if not class_name:
        return "a claim without a storage class cannot grow"
    storage_class = after.get("StorageClass", class_name)
    if storage_class is not None and not storage_class.root.flag("allowVolumeExpansion"):
        return f"it grows, but StorageClass {class_name} lacks allowVolumeExpansion"
    return ""


def _size(claim: ApiObject) -> Fraction:
    return claim.spec.inside("resources").quantities("requests").get("storage", Fraction())

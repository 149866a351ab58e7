"""Recognize the descheduler's policy, as a file of its own or inside a ConfigMap."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.files.documents import parse_documents

POLICY_KIND: Final = "DeschedulerPolicy"
_GROUP: Final = "descheduler/"


def as_descheduler_policy(obj: ApiObject) -> ApiObject | None:
    """Return the policy that an object is or holds, or None. One from a ConfigMap has the metadata of that."""
    if obj.kind == POLICY_KIND and str(obj.content.get("apiVersion")).startswith(_GROUP):
        return obj
    data = obj.content.get("data") if obj.kind == "ConfigMap" else None
    if not isinstance(data, Mapping):
        return None
    for key, text in data.items():
        if isinstance(text, str) and POLICY_KIND in text and _GROUP in text:
            content = next(iter(parse_documents(text, f"{obj}: {key}")), None)
            if isinstance(content, Mapping) and content.get("kind") == POLICY_KIND:
                return replace(obj, kind=POLICY_KIND, content={**content, "metadata": obj.content.get("metadata")})
    return None

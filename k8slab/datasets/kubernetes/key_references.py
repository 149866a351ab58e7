"""The keys of Secrets and ConfigMaps without which a pod cannot start.

Scheduling does not read these fields, so a value of an unexpected type is passed over and left to the API server.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from k8slab.datasets.kubernetes.kinds.template_form import digest

# A snapshot drops the environment and these volumes, and keeps the `hashed` references in this annotation.
REQUIRED_KEYS: Final = "k8slab.io/required-keys"
_ENV_FIELDS: Final = {"secretKeyRef": "Secret", "configMapKeyRef": "ConfigMap"}
_VOLUME_FIELDS: Final = {"secret": "Secret", "configMap": "ConfigMap"}


class KeyReference(NamedTuple):
    """A key that a pod requires, for an environment variable or else for a file."""

    kind: str
    name: str
    key: str
    is_env: bool

    @property
    def hashed(self) -> str:
        """The reference without its names, as SOURCE:KEY:USE."""
        return f"{source_hash(self.kind, self.name)}:{digest(self.key)}:{'env' if self.is_env else 'file'}"


def source_hash(kind: str, name: str) -> str:
    """Return the first part of the hashed references to a Secret or a ConfigMap."""
    return digest([kind, name])


def required_keys(pod_spec: Any) -> Iterator[KeyReference]:
    """Yield the references of a pod spec that are not optional.

    >>> volume = {"secret": {"secretName": "tls", "items": [{"key": "ca.crt"}]}}
    >>> list(required_keys({"volumes": [volume]}))
    [KeyReference(kind='Secret', name='tls', key='ca.crt', is_env=False)]
    """
    for container in (*_objects(pod_spec, "initContainers"), *_objects(pod_spec, "containers")):
        for variable in _objects(container, "env"):
            for field, kind in _ENV_FIELDS.items():
                source = _inside(variable, "valueFrom", field)
                yield from _references(kind, source, [source], is_env=True)
    for volume in _objects(pod_spec, "volumes"):
        for holder in (volume, *_objects(_inside(volume, "projected"), "sources")):
            for field, kind in _VOLUME_FIELDS.items():
                source = _inside(holder, field)
                yield from _references(kind, source, _objects(source, "items"), is_env=False)


def hashed_keys(controller: Mapping[str, Any]) -> str:
    """Return the value of REQUIRED_KEYS for a controller or a CronJob with its whole template."""
    owner = _inside(controller, "spec", "jobTemplate") or controller
    references = required_keys(_inside(owner, "spec", "template", "spec"))
    return " ".join(sorted({reference.hashed for reference in references}))


def _references(
    kind: str, source: Mapping[str, Any], items: list[Mapping[str, Any]], *, is_env: bool
) -> Iterator[KeyReference]:
    name = source.get("secretName") or source.get("name")
    if name and source.get("optional") is not True:
        yield from (KeyReference(kind, str(name), str(item["key"]), is_env) for item in items if "key" in item)


def _inside(value: Any, *keys: str) -> Mapping[str, Any]:
    for key in keys:
        value = value.get(key) if isinstance(value, Mapping) else None
    return value if isinstance(value, Mapping) else {}


def _objects(value: Any, key: str) -> list[Mapping[str, Any]]:
    items = _inside(value).get(key)
    return [item for item in items if isinstance(item, Mapping)] if isinstance(items, list) else []

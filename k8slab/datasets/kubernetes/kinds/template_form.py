"""A canonical form of pod templates, in which a manifest equals the object that the API server stores for it."""

import hashlib
import json
import math
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Final

from k8slab.domain.cluster.pod_spec import default_pull_policy
from k8slab.errors import InputError
from k8slab.units import parse_quantity

# Holds the digests of the fields and of the annotations that a pruned template lacks.
TEMPLATE_DIGESTS: Final = "k8slab.io/template-hash"
# The values that the API server fills in (pkg/apis/core/v1/defaults.go), and the zero values that it leaves out.
_DEFAULTS: Final[Mapping[str, object]] = {
    **dict.fromkeys(("hostNetwork", "hostPID", "hostIPC", "readOnly", "stdin", "stdinOnce", "tty"), False),
    **dict.fromkeys(("initialDelaySeconds", "hostPort", "divisor"), 0),
    "dnsPolicy": "ClusterFirst",
    "schedulerName": "default-scheduler",
    "terminationMessagePath": "/dev/termination-log",
    "terminationMessagePolicy": "File",
    "protocol": "TCP",
    "timeoutSeconds": 1,
    "periodSeconds": 10,
    "successThreshold": 1,
    "failureThreshold": 3,
    "scheme": "HTTP",
    "apiVersion": "v1",
    "defaultMode": 0o644,
    "expirationSeconds": 3600,
    "volumeMode": "Filesystem",
}
_DEFAULTS_BY_PARENT: Final[Mapping[tuple[str, str], object]] = {
    ("spec", "restartPolicy"): "Always",
    ("spec", "terminationGracePeriodSeconds"): 30,
    ("httpGet", "path"): "/",
}
_QUANTITY_FIELDS: Final = ("sizeLimit", "divisor")
_SELECTOR_FIELDS: Final = ("labelSelector", "namespaceSelector")
_SPECIAL_FIELDS: Final = frozenset(
    {*_DEFAULTS, *(key for _, key in _DEFAULTS_BY_PARENT), *_SELECTOR_FIELDS, "imagePullPolicy"}
)
_EMPTY: Final[tuple[object, ...]] = (None, "", [], {})
_SCALARS: Final = frozenset({str, int, bool})


def canonical(value: Any, field: str = "spec") -> Any:
    """Return a part of a pod spec without defaults and empty values, and with quantities as numbers.

    >>> stored = {"dnsPolicy": "ClusterFirst", "securityContext": {}, "overhead": {"cpu": "500m"}}
    >>> canonical(stored) == canonical({"overhead": {"cpu": 0.5}})
    True
    """
    if isinstance(value, list):
        return [canonical(item, field) for item in value]
    if type(value) is not dict and not isinstance(value, Mapping):
        return _milli(value) if field in _QUANTITY_FIELDS else value
    if field in ("requests", "limits", "overhead"):
        return {str(name): _milli(quantity) for name, quantity in value.items()}
    if field in ("nodeSelector", "matchLabels", "labels", "annotations", "volumeAttributes"):
        return {str(key): str(text) for key, text in value.items()}
    fields = {}
    for key, child in value.items():
        is_canonical = type(child) in _SCALARS and key not in _QUANTITY_FIELDS  # Most fields need no call.
        form = child if is_canonical else canonical(child, key)
        if key not in _SPECIAL_FIELDS:
            # Most fields have no default, and are dropped only if they are empty. 0 and False are not empty.
            is_set = form or form not in _EMPTY
        elif key in _SELECTOR_FIELDS and form == {}:
            is_set = True  # An empty selector selects everything, but a missing selector selects nothing.
        else:
            default = _DEFAULTS_BY_PARENT.get((field, key))
            if key == "imagePullPolicy":
                default = default_pull_policy(str(value.get("image")))
            is_set = form not in (*_EMPTY, default, _DEFAULTS.get(key))
        if is_set:
            fields[str(key)] = form
    # A stored template also has the deprecated alias serviceAccount, which serviceAccountName overrides.
    if "serviceAccount" in fields:
        fields.setdefault("serviceAccountName", fields.pop("serviceAccount"))
    return fields


def digest(form: Any) -> str:
    """Return a short hash of a canonical form."""
    return hashlib.sha256(json.dumps(form, sort_keys=True, default=str).encode()).hexdigest()[:10]


def _milli(quantity: Any) -> Any:
    return _milli_of_text(quantity) if type(quantity) is str else _parsed_milli(quantity)


@lru_cache(maxsize=4096)
def _milli_of_text(quantity: str) -> Any:
    return _parsed_milli(quantity)


def _parsed_milli(quantity: Any) -> Any:
    try:
        return math.ceil(parse_quantity(quantity) * 1000)
    except InputError:
        return quantity  # The reader of the pod reports the invalid quantity.

"""Convert taints and tolerations that are written as in a manifest to the strings that `taints` parses.

The entities import this module, so it cannot use the column types.
"""

import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from k8slab._suggestions import suggestion
from k8slab.errors import InputError
from k8slab.validation import is_integer

EFFECTS: Final = ("NoSchedule", "PreferNoSchedule", "NoExecute")
TOLERATION_FORMS: Final = (
    'strings such as "key=value:Effect", "key", "*" or "key:NoExecute@60" (tolerated for 60 seconds), or dicts such as '
    '{"key": "key", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 60}, in a list'
)
TAINT_FORMS: Final = 'key=value:Effect, or a dict such as {"key": "key", "value": "value", "effect": "NoSchedule"}'
_SECONDS: Final = "tolerationSeconds"
_KEY_OR_VALUE: Final = re.compile(r"[\w./-]*", re.ASCII)


def tolerations_as_text(given: Any, where: str, kind: type = tuple) -> Any:
    """Replace the dicts in a list of tolerations with strings. One dict counts as a list of one.

    The result has the type `kind`, but a value without dicts is returned unchanged. Raises InputError for an invalid
    dict.
    """
    return _converted(given, _toleration_text, f"{where}: tolerations,", TOLERATION_FORMS, kind)


def taints_as_text(given: Any, where: str, kind: type = tuple) -> Any:
    """Like `tolerations_as_text`, for taints."""
    return _converted(given, _taint_text, f"{where}: invalid taint", TAINT_FORMS, kind)


def _converted(given: Any, convert: Callable[[Mapping[str, Any]], str], where: str, forms: str, kind: type) -> Any:
    items = (given,) if isinstance(given, Mapping) else given
    if not isinstance(items, list | tuple) or not any(isinstance(item, Mapping) for item in items):
        return given
    texts = []
    for item in items:
        try:
            texts.append(convert(item) if isinstance(item, Mapping) else item)
        except ValueError as error:
            raise InputError(f"{where} {item!r}; expected {forms}. Here, {error}") from None
    return kind(texts)


def _toleration_text(given: Mapping[str, Any]) -> str:
    """Check a toleration as the API server does, and format it."""
    fields = _text_fields(given, ("key", "operator", "value", "effect"), _SECONDS)
    key = fields["key"]
    value = fields["value"]
    effect = fields["effect"]
    operator = fields["operator"] or "Equal"
    seconds = given.get(_SECONDS)
    if operator not in ("Equal", "Exists"):
        raise ValueError("the operator must be Equal or Exists.")
    if operator == "Exists" and value:
        raise ValueError("the operator Exists takes no value.")
    if operator == "Equal" and not key:
        raise ValueError("only the operator Exists needs no key.")
    value_text = f"={value}" if operator == "Equal" else ""
    effect_text = f":{effect}" if effect else ""
    text = (key or "*") + value_text + effect_text
    if seconds is None:
        return text
    if not is_integer(seconds):
        raise ValueError(f"{_SECONDS} must be a whole number of seconds.")
    if effect != "NoExecute":
        raise ValueError(f"{_SECONDS} needs the effect NoExecute.")
    return f"{text}@{max(0, seconds)}"  # Kubernetes treats a negative value as 0.


def _taint_text(given: Mapping[str, Any]) -> str:
    # A taint from a dump may have timeAdded, which is accepted and has no effect.
    fields = _text_fields(given, ("key", "value", "effect"), "timeAdded")
    if not fields["key"] or not fields["effect"]:
        raise ValueError("the key or the effect is missing.")
    value = f"={fields['value']}" if fields["value"] else ""
    return f"{fields['key']}{value}:{fields['effect']}"


def _text_fields(given: Mapping[str, Any], names: tuple[str, ...], *others: str) -> dict[str, str]:
    """Return the fields `names`, with "" for a missing field. `others` are allowed, but are not returned."""
    for name, value in given.items():
        if name not in names and name not in others and value is not None:
            raise ValueError(f"the field {name!r} is unknown{suggestion(name, (*names, *others))}")
        if name in names and not isinstance(value, str | None):
            raise ValueError(f"the {name} must be a string.")
    fields = {name: given.get(name) or "" for name in names}
    if fields["effect"] not in ("", *EFFECTS):
        raise ValueError(f"the effect is unknown{suggestion(fields['effect'], EFFECTS)}")
    if not _KEY_OR_VALUE.fullmatch(fields["key"] + fields["value"]):
        raise ValueError("the key or the value has a character that Kubernetes does not allow.")
    return fields

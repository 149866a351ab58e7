"""Describes a plugin for the manifest of a result, so that a later run can check that it has the same plugin.

People share manifests, and a user's plugin can hold secrets, so the texts in its arguments are hidden.
"""

import json
from typing import Any

from k8slab._user_code.redaction import redacted_value
lazy from k8slab._user_code.algorithm import Algorithm


def describe_plugin(plugin: Any, **settings: Any) -> dict[str, Any]:
    """Return a plugin's name and arguments, plus a hash of its code if it is not built in.

    `settings` are what the policy adds to the plugin, such as the weight of a score.
    """
    get_arguments = getattr(plugin, "arguments", dict)  # The method is optional.
    arguments: dict[str, Any] = get_arguments()
    if not _is_built_in(get_arguments):
        arguments = redacted_arguments(arguments)
    identity = {"name": plugin.name, **settings}
    code_hash = {} if _is_built_in(type(plugin)) else {"code_sha256": Algorithm(plugin).sha256}
    # A custom plugin's own "name" or "weight" must not replace the policy's, so its arguments are then nested.
    has_clash = any(arguments.get(key, value) != value for key, value in (identity | code_hash).items())
    if has_clash:
        return {**identity, "arguments": arguments, **code_hash}
    return {**identity, **arguments, **code_hash}


def redacted_arguments(arguments: dict[str, Any]) -> dict[str, Any]:
    """Return the `arguments()` of a user's plugin as JSON data without their texts."""
    redacted = {key: value if key == "name" else redacted_value(value) for key, value in arguments.items()}
    return dict(json.loads(json.dumps(redacted, default=str)))


def _is_built_in(class_or_method: object) -> bool:
    return str(getattr(class_or_method, "__module__", "")).startswith("k8slab.")

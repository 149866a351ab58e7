"""The names and hashes that releases up to 0.17.0 recorded for users' plugins, so that their manifests still rerun."""

from collections.abc import Container, Iterator
from dataclasses import replace
from functools import partial
from typing import Any

from k8slab._user_code.source_hash import AS_RELEASED
from k8slab._user_code.user_values import may_hold_code, with_parts
from k8slab.policies import Policy
from k8slab.policies.user import UserPlugin, default_plugin_name


def released_arguments(policy: Policy) -> Iterator[dict[str, Any]]:
    """Yield what `arguments()` gave for a policy, under a Python before 3.14 and under a later one."""
    for has_annotate_functions in (False, True):
        with AS_RELEASED.set(has_annotate_functions):
            arguments = [policy.arguments(), _with_released_names(policy).arguments()]
        yield from arguments


def under_recorded_names(policy: Policy, names: Container[str]) -> Policy:
    """Return a policy as it was named before, if only that name is among those of a manifest."""
    if policy.name in names:
        return policy
    earlier = _with_released_names(policy)
    return earlier if earlier.name in names else policy


def _with_released_names(policy: Policy) -> Policy:
    """A method had its own name, and any other object that of its class."""
    renamed: dict[str, str] = {}
    earlier: Policy = _renamed(policy, renamed)
    name = policy.name
    for new, old in renamed.items():
        name = old if name == new else name.replace(f"+{new}", f"+{old}").replace(f"+order({new})", f"+order({old})")
    return replace(earlier, name=name)


def _renamed(value: Any, renamed: dict[str, str]) -> Any:
    if isinstance(value, UserPlugin):
        if value.name != default_plugin_name(value.function):
            return value
        renamed[value.name] = getattr(value.function, "__name__", type(value.function).__name__)
        return replace(value, name=renamed[value.name])
    is_searched = type(value) is tuple or may_hold_code(value)
    return with_parts(value, partial(_renamed, renamed=renamed)) if is_searched else value

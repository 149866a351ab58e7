"""The names and hashes that releases up to 0.17.0 recorded for users' plugins, so that their manifests still rerun."""

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from functools import partial
from typing import Any, Final

from k8slab._user_code.fingerprint import Fingerprinter
from k8slab._user_code.source_hash import AS_RELEASED
from k8slab._user_code.user_values import may_hold_code, with_parts
from k8slab.policies import Policy
from k8slab.policies.batch import order_of
from k8slab.policies.user import UserPlugin, default_plugin_name

# An order without a function's name was named by a checksum, which depends on the release and on the version of Python.
_ORDER_NAME: Final = re.compile(r"(?<=\+order\()key-[0-9a-f]{6}(?=\))")


def released_arguments(policy: Policy) -> Iterator[dict[str, Any]]:
    """Yield what `arguments()` gave for a policy, under a Python before 3.14 and under a later one."""
    for has_annotate_functions in (False, True):
        with AS_RELEASED.set(has_annotate_functions):
            arguments = [policy.arguments(), _with_released_names(policy).arguments()]
        yield from arguments


def under_recorded_names(policy: Policy, names: Collection[str]) -> Policy:
    """Return a policy as it was named before, if only that name is among those of a manifest."""
    if policy.name in names:
        return policy
    earlier = _with_released_names(policy)
    if earlier.name in names:
        return earlier
    return _under_recorded_order(policy, names) or policy


def _under_recorded_order(policy: Policy, names: Collection[str]) -> Policy | None:
    """Return a policy with the recorded checksum as the name of its order, unless several fit."""
    if (order := order_of(policy)) is None:
        return None
    recorded = {title for name in names for title in _ORDER_NAME.findall(name)}
    present = f"key-{Fingerprinter().digest(order.plugin.function)[:6]}"
    titles = [present] if present in recorded else recorded
    candidates = [_with_released_names(policy, {order.plugin.name: title}) for title in titles]
    fitting = [candidate for candidate in candidates if candidate.name in names]
    return fitting[0] if len(fitting) == 1 else None


def _with_released_names(policy: Policy, known: Mapping[str, str] = frozendict()) -> Policy:
    """A method had its own name, and any other object that of its class. `known` has further earlier names."""
    renamed = dict(known)
    earlier: Policy = _renamed(policy, renamed)
    name = policy.name
    for new, old in renamed.items():
        name = old if name == new else name.replace(f"+{new}", f"+{old}").replace(f"+order({new})", f"+order({old})")
    return replace(earlier, name=name)


def _renamed(value: Any, renamed: dict[str, str]) -> Any:
    if isinstance(value, UserPlugin):
        if value.name == default_plugin_name(value.function):
            renamed.setdefault(value.name, getattr(value.function, "__name__", type(value.function).__name__))
        return replace(value, name=renamed[value.name]) if value.name in renamed else value
    is_searched = type(value) is tuple or may_hold_code(value)
    return with_parts(value, partial(_renamed, renamed=renamed)) if is_searched else value

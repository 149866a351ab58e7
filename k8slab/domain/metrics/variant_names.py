"""Recognize an argument that maps names to the variants of an experiment."""

from collections.abc import Callable, Mapping
from typing import Any, TypeGuard

from k8slab.domain.notices import warn_of_input
from k8slab.errors import InputError


def names_variants(value: object, convert: Callable[[Any], object] | None = None) -> TypeGuard[Mapping[Any, Any]]:
    """Return whether `value` maps names to variants. The result of `dict.fromkeys` only lists its keys.

    So does a mapping from variants to other things, such as colors, which gets a warning. `convert` recognizes it: it
    raises InputError for what is not a variant.
    """
    if not isinstance(value, Mapping) or all(variant is None for variant in value.values()):
        return False
    if convert is None or not all(_converts(key, convert) for key in value):
        return True
    # A label can be the name of its own key, as in {"fgd": "FGD"}.
    others = [item for key, item in value.items() if str(item).lower() != str(key).lower()]
    if not others or any(_converts(item, convert) for item in others):
        return True
    message = f"Running the keys of the mapping and ignoring its values, because {others[0]!r} is not a policy"
    warn_of_input(message)
    return False


def _converts(value: object, convert: Callable[[Any], object]) -> bool:
    try:
        convert(value)
    except InputError:
        return False
    return True

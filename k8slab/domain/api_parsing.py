"""Parse selectors, node selector terms and spread constraints from Kubernetes API objects.

Each parser takes the decoded value, or None if the field is missing, and the field's path for error messages ("Pod
default/web: spec.affinity..."). It raises InputError for values that an API server would reject. Node selector terms
are the exception: kube-scheduler treats an invalid term as matching nothing, so it is kept unless `strict` is set.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from contextvars import ContextVar
from dataclasses import fields
from numbers import Number
from typing import Any, Final, Never

import numpy as np

from k8slab.domain.pod_spec import NodeTerm, NodeTerms, Requirement, Selector, SpreadConstraint
from k8slab.errors import InputError, UnknownName
from k8slab.validation import is_integer

_LABEL_OPERATORS: Final = ("In", "NotIn", "Exists", "DoesNotExist")
_NODE_OPERATORS: Final = (*_LABEL_OPERATORS, "Gt", "Lt")
_FIELD_OPERATORS: Final = ("In", "NotIn")
_WHEN: Final = ("DoNotSchedule", "ScheduleAnyway")
_POLICIES: Final = ("Honor", "Ignore")
_TERM: Final = ("matchExpressions", "matchFields")
_SHORT_WORD: Final = re.compile(r"[\w.:/%+,-]{0,48}")
# Disables range and name checks, for recorded objects that no API server has validated.
UNVALIDATED: Final[ContextVar[bool]] = ContextVar("unvalidated", default=False)
# For each declared field type, the accepted runtime types and their description.
_KINDS: Final[Mapping[str, tuple[Any, str]]] = {
    "bool": (bool | np.bool_, "True or False"),
    "str": (str, "a string"),
    "Mapping": (Mapping, "a mapping"),
}


def describe(value: object) -> str:
    """Describe a value for an error message without exposing secrets.

    Numbers and single short words are quoted. For anything else, only the type is given.

    >>> describe("Nevr"), describe(3), describe({"env": "..."}), describe("TOKEN=abc")
    ("'Nevr'", '3', 'an object', 'a string')
    """
    if isinstance(value, str):
        return repr(value) if _SHORT_WORD.fullmatch(value) else "a string"
    if isinstance(value, Mapping):
        return "an object" if value else "{}"
    if isinstance(value, list | tuple):
        return "a list" if value else "[]"
    return repr(value) if value is None or isinstance(value, Number) else f"of type {type(value).__name__}"


def describe_type(value: object) -> str:
    """Describe a value found in place of an object or a list. A string there may hold anything: it is not quoted."""
    return "a string" if isinstance(value, str) else describe(value)


def refuse(path: str, found: object, wanted: str) -> Never:
    """Raise InputError for an invalid field value."""
    shown = describe_type(found) if wanted.startswith(("an object", "a list")) else describe(found)
    raise InputError(f"{path} is {shown}; expected {wanted}")


def selector_of(found: object, path: str) -> Selector | None:
    """Parse a label selector into its matchLabels, sorted by key, then its matchExpressions. None stays None.

    >>> selector_of({"matchLabels": {"app": "web"}}, "spec.selector")
    (Requirement(key='app', operator='In', values=('web',)),)
    >>> selector_of({}, "spec.selector")
    ()
    """
    if found is None:
        return None
    selector = mapping_of(found, path)
    labels = equality_of(selector.get("matchLabels") or {}, f"{path}.matchLabels")
    expressions = objects_of(selector.get("matchExpressions"), f"{path}.matchExpressions")
    return (*labels, *(_requirement(rule, where, _LABEL_OPERATORS, strict=True) for where, rule in expressions))


def equality_of(found: object, path: str) -> Selector:
    """Parse matchLabels, or a Service's or ReplicationController's selector, into requirements sorted by key.

    >>> equality_of({"tier": "db", "app": "web"}, "spec.selector")[0].key
    'app'
    """
    labels = mapping_of(found, path)
    return tuple(Requirement(key, "In", (text_of(labels[key], f"{path}.{key}"),)) for key in sorted(labels))


def node_terms_of(found: object, path: str, *, strict: bool = False) -> NodeTerms | None:
    """Parse the terms of a node selector. Return None, which allows every node, if there is no selector."""
    if found is None:
        return None
    items = objects_of(mapping_of(found, path).get("nodeSelectorTerms"), f"{path}.nodeSelectorTerms")
    return tuple(node_term_of(term, where, strict=strict) for where, term in items)


def preferred_node_terms_of(found: object, path: str, *, strict: bool = False) -> tuple[tuple[int, NodeTerm], ...]:
    """Parse a list of preferred scheduling terms into (weight, term) pairs."""
    return tuple(
        (
            whole_of(item.get("weight"), f"{where}.weight", 0, 2**31 - 1),
            node_term_of(item.get("preference"), f"{where}.preference", strict=strict),
        )
        for where, item in objects_of(found, path)
    )


def node_term_of(found: object, path: str, *, strict: bool = False) -> NodeTerm:
    """Parse one node selector term, keeping the order of its requirements.

    >>> node_term_of({"matchExpressions": [{"key": "gpu", "operator": "Exists"}]}, "terms[0]")
    NodeTerm(expressions=(Requirement(key='gpu', operator='Exists', values=()),), fields=())
    """
    term = mapping_of(found, path)
    if strict:
        known_only(term, path, _TERM)

    def rules(kind: str, operators: tuple[str, ...]) -> Selector:
        items = objects_of(term.get(kind), f"{path}.{kind}")
        return tuple(_requirement(rule, where, operators, strict) for where, rule in items)

    return NodeTerm(rules("matchExpressions", _NODE_OPERATORS), rules("matchFields", _FIELD_OPERATORS))


def spread_constraint_of(found: object, path: str) -> SpreadConstraint:
    """Parse a topology spread constraint and apply its defaults. The caller must merge matchLabelKeys."""
    item = mapping_of(found, path)
    domains = item.get("minDomains")
    return SpreadConstraint(
        topology_key=text_of(item.get("topologyKey"), f"{path}.topologyKey"),
        max_skew=whole_of(item.get("maxSkew"), f"{path}.maxSkew", 1, 2**31 - 1),
        hard=choice_of(item.get("whenUnsatisfiable"), f"{path}.whenUnsatisfiable", _WHEN) == "DoNotSchedule",
        selector=selector_of(item.get("labelSelector"), f"{path}.labelSelector"),
        min_domains=1 if domains is None else whole_of(domains, f"{path}.minDomains", 1, 2**31 - 1),
        honor_affinity=_honors(item, "nodeAffinityPolicy", path, "Honor"),
        honor_taints=_honors(item, "nodeTaintsPolicy", path, "Ignore"),
    )


def _honors(item: Mapping[str, Any], key: str, path: str, default: str) -> bool:
    return choice_of(item.get(key) or default, f"{path}.{key}", _POLICIES) == "Honor"


def _requirement(rule: Mapping[str, Any], path: str, operators: tuple[str, ...], strict: bool) -> Requirement:
    key, operator = (text_of(rule.get(name), f"{path}.{name}") for name in ("key", "operator"))
    values = texts_of(rule.get("values"), f"{path}.values")
    if strict:
        _check(operator, values, path, operators)
    return Requirement(key, operator, values)


def _check(operator: str, values: tuple[str, ...], path: str, operators: tuple[str, ...]) -> None:
    choice_of(operator, f"{path}.operator", operators)
    if operator in ("In", "NotIn") and not values:
        refuse(f"{path}.values", list(values), f"at least one value for {operator}")
    if operator in ("Exists", "DoesNotExist") and values:
        refuse(f"{path}.values", list(values), f"no values for {operator}")
    if operator in ("Gt", "Lt") and len(values) != 1:
        refuse(f"{path}.values", list(values), f"one value for {operator}")


# -- basic values --------------------------------------------------------------


def mapping_of(found: object, path: str) -> Mapping[str, Any]:
    """Validate an object with string keys."""
    if not isinstance(found, Mapping):
        refuse(path, found, "an object")
    for key in found:
        if not isinstance(key, str):
            refuse(path, found, f"string keys, not {key!r}")
    return found


def known_only(found: Mapping[str, Any], path: str, known: tuple[str, ...], what: str = "field") -> None:
    """Raise UnknownName for a key that is not in `known`."""
    for key in found:
        if key not in known:
            raise UnknownName(what, key, known, f"Found in {path}." if path else "")


def objects_of(found: object, path: str) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield (path, object) for each item of a list of objects. A missing list is empty."""
    if found is not None and not isinstance(found, list | tuple):
        refuse(path, found, "a list")
    for number, item in enumerate(found or ()):
        yield f"{path}[{number}]", mapping_of(item, f"{path}[{number}]")


def texts_of(found: object, path: str) -> tuple[str, ...]:
    """Validate a list of strings. A missing list is empty."""
    if found is not None and not isinstance(found, list | tuple):
        refuse(path, found, "a list of strings")
    return tuple(text_of(item, f"{path}[{number}]") for number, item in enumerate(found or ()))


def text_of(found: object, path: str) -> str:
    """Validate a string, which may be empty."""
    if not isinstance(found, str):
        refuse(path, found, "a string")
    return found


def choice_of(found: object, path: str, options: tuple[str, ...]) -> str:
    """Validate a string that must be one of `options`."""
    if found not in options:
        refuse(path, found, f"one of {', '.join(options)}")
    return str(found)


def whole_of(found: object, path: str, least: int, most: int) -> int:
    """Validate an integer within inclusive bounds."""
    if not is_integer(found):
        refuse(path, found, f"an integer from {least:,} to {most:,}")
    if not (least <= found <= most or UNVALIDATED.get()):
        refuse(path, found, f"an integer from {least:,} to {most:,}")
    return int(found)


def listed(given: Any, where: str, what: str, kind: Any = object) -> tuple[Any, ...]:
    """Return the items of an iterable as a tuple, checking that each is an instance of `kind`.

    Raises InputError for a single item, a string or a mapping.
    """
    if isinstance(given, str | Mapping) or not isinstance(given, Iterable):
        raise InputError(f"{where}: {_shown(given, 'a single')}; expected a list of {what}")
    found = tuple(given)
    for one in found:
        if not isinstance(one, kind):
            raise InputError(f"{where} contains {_shown(one, 'a')}; expected a list of {what}")
    return found


def _shown(value: object, article: str) -> str:
    plain = value is None or isinstance(value, str | Mapping | float | int)
    return repr(value) if plain else f"{article} {type(value).__name__}"


def check_kinds(one: Any, where: str, **examples: Mapping[str, Any]) -> None:
    """Raise InputError if a dataclass field declared as bool, str or Mapping has another type.

    The annotations must be strings, as with `from __future__ import annotations`. `examples` gives valid values by
    field name for the error message.
    """
    for each in fields(one):
        declared, value, place = str(each.type), getattr(one, each.name), f"{where}: {each.name}"
        kind, wanted = _KINDS.get(declared.partition("[")[0], (object, ""))
        if not isinstance(value, kind):
            such = f" such as {examples[each.name]}" if each.name in examples else ""
            raise InputError(f"{place}: {value!r}; expected {wanted}{such}")
        if not declared.startswith("Mapping[str, "):
            continue
        for key, held in value.items():
            if not isinstance(key, str):
                raise InputError(f"{place}: {key!r}={held!r}; expected a string key")
            # The integer label 1 would not match a selector for "1".
            if declared == "Mapping[str, str]" and not isinstance(held, str):
                raise InputError(f'{place}: {key!r}={held!r}; expected strings, such as {{"team": "1"}}')

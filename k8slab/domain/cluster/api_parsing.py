"""Parse selectors, node selector terms and spread constraints from Kubernetes API objects.

Each parser takes the decoded value, or None if the field is missing, and the field's path for error messages ("Pod
default/web: spec.affinity..."). It raises InputError for values that an API server would reject. Node selector terms
are the exception: kube-scheduler treats an invalid term as matching nothing, so it is kept unless `strict` is set.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextvars import ContextVar
from dataclasses import fields, is_dataclass
from numbers import Number
from typing import Any, Final, Never

import numpy as np

from k8slab._signatures import field_types
from k8slab.domain.cluster.pod_spec import NodeTerm, NodeTerms, Requirement, Selector, SpreadConstraint
from k8slab.errors import InputError, UnknownName
from k8slab.files.data_frames import as_pandas, as_printed
from k8slab.limits import MAX_INT32
from k8slab.validation import is_integer

_LABEL_OPERATORS: Final = ("In", "NotIn", "Exists", "DoesNotExist")
_NODE_OPERATORS: Final = (*_LABEL_OPERATORS, "Gt", "Lt")
_FIELD_OPERATORS: Final = ("In", "NotIn")
_WHEN_UNSATISFIABLE: Final = ("DoNotSchedule", "ScheduleAnyway")
_POLICIES: Final = ("Honor", "Ignore")
_TERM_FIELDS: Final = ("matchExpressions", "matchFields")
_SHORT_WORD: Final = re.compile(r"[\w.:/%+,-]{0,48}")
# Disables range and name checks, for recorded objects that no API server has validated.
UNVALIDATED: Final[ContextVar[bool]] = ContextVar("unvalidated", default=False)
# For each declared field type, the accepted runtime types and their description.
_FIELD_TYPES: Final[Mapping[str, tuple[Any, str]]] = {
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


def reject_field(path: str, value: object, expected: str) -> Never:
    """Raise InputError for an invalid field value."""
    shown = describe_type(value) if expected.startswith(("an object", "a list")) else describe(value)
    raise InputError(f"{path} is {shown}; expected {expected}")


def parse_selector(value: object, path: str) -> Selector | None:
    """Parse a label selector into its matchLabels, sorted by key, then its matchExpressions. None stays None.

    >>> parse_selector({"matchLabels": {"app": "web"}}, "spec.selector")
    (Requirement(key='app', operator='In', values=('web',)),)
    >>> parse_selector({}, "spec.selector")
    ()
    """
    if value is None:
        return None
    selector = expect_mapping(value, path)
    labels = parse_match_labels(selector.get("matchLabels") or {}, f"{path}.matchLabels")
    expressions = iter_objects(selector.get("matchExpressions"), f"{path}.matchExpressions")
    return (*labels, *(_requirement(rule, where, _LABEL_OPERATORS, strict=True) for where, rule in expressions))


def parse_match_labels(value: object, path: str) -> Selector:
    """Parse matchLabels, or a Service's or ReplicationController's selector, into requirements sorted by key.

    >>> parse_match_labels({"tier": "db", "app": "web"}, "spec.selector")[0].key
    'app'
    """
    labels = expect_mapping(value, path)
    return tuple(Requirement(key, "In", (expect_string(labels[key], f"{path}.{key}"),)) for key in sorted(labels))


def parse_node_terms(value: object, path: str, *, strict: bool = False) -> NodeTerms | None:
    """Parse the terms of a node selector. Return None, which allows every node, if there is no selector."""
    if value is None:
        return None
    items = iter_objects(expect_mapping(value, path).get("nodeSelectorTerms"), f"{path}.nodeSelectorTerms")
    return tuple(parse_node_term(term, where, strict=strict) for where, term in items)


def parse_preferred_node_terms(value: object, path: str, *, strict: bool = False) -> tuple[tuple[int, NodeTerm], ...]:
    """Parse a list of preferred scheduling terms into (weight, term) pairs."""
    return tuple(
        (
            expect_integer(item.get("weight"), f"{where}.weight", 0, MAX_INT32),
            parse_node_term(item.get("preference"), f"{where}.preference", strict=strict),
        )
        for where, item in iter_objects(value, path)
    )


def parse_node_term(value: object, path: str, *, strict: bool = False) -> NodeTerm:
    """Parse one node selector term, keeping the order of its requirements.

    >>> parse_node_term({"matchExpressions": [{"key": "gpu", "operator": "Exists"}]}, "terms[0]")
    NodeTerm(expressions=(Requirement(key='gpu', operator='Exists', values=()),), fields=())
    """
    term = expect_mapping(value, path)
    if strict:
        check_known_keys(term, path, _TERM_FIELDS)

    def rules(kind: str, operators: tuple[str, ...]) -> Selector:
        items = iter_objects(term.get(kind), f"{path}.{kind}")
        return tuple(_requirement(rule, where, operators, strict) for where, rule in items)

    return NodeTerm(rules("matchExpressions", _NODE_OPERATORS), rules("matchFields", _FIELD_OPERATORS))


def parse_spread_constraint(value: object, path: str) -> SpreadConstraint:
    """Parse a topology spread constraint and apply its defaults. The caller must merge matchLabelKeys."""
    item = expect_mapping(value, path)
    domains = item.get("minDomains")
    return SpreadConstraint(
        topology_key=expect_string(item.get("topologyKey"), f"{path}.topologyKey"),
        max_skew=expect_integer(item.get("maxSkew"), f"{path}.maxSkew", 1, MAX_INT32),
        hard=expect_choice(item.get("whenUnsatisfiable"), f"{path}.whenUnsatisfiable", _WHEN_UNSATISFIABLE)
        == "DoNotSchedule",
        selector=parse_selector(item.get("labelSelector"), f"{path}.labelSelector"),
        min_domains=1 if domains is None else expect_integer(domains, f"{path}.minDomains", 1, MAX_INT32),
        honor_affinity=_honors(item, "nodeAffinityPolicy", path, "Honor"),
        honor_taints=_honors(item, "nodeTaintsPolicy", path, "Ignore"),
    )


def _honors(item: Mapping[str, Any], key: str, path: str, default: str) -> bool:
    return expect_choice(item.get(key) or default, f"{path}.{key}", _POLICIES) == "Honor"


def _requirement(rule: Mapping[str, Any], path: str, operators: tuple[str, ...], strict: bool) -> Requirement:
    key, operator = (expect_string(rule.get(name), f"{path}.{name}") for name in ("key", "operator"))
    values = expect_strings(rule.get("values"), f"{path}.values")
    if strict:
        _check_operator(operator, values, path, operators)
    return Requirement(key, operator, values)


def _check_operator(operator: str, values: tuple[str, ...], path: str, operators: tuple[str, ...]) -> None:
    expect_choice(operator, f"{path}.operator", operators)
    if operator in ("In", "NotIn") and not values:
        reject_field(f"{path}.values", list(values), f"at least one value for {operator}")
    if operator in ("Exists", "DoesNotExist") and values:
        reject_field(f"{path}.values", list(values), f"no values for {operator}")
    if operator in ("Gt", "Lt") and len(values) != 1:
        reject_field(f"{path}.values", list(values), f"one value for {operator}")


# -- basic values --------------------------------------------------------------


def expect_mapping(value: object, path: str) -> Mapping[str, Any]:
    """Validate an object with string keys."""
    if not isinstance(value, Mapping):
        reject_field(path, value, "an object")
    for key in value:
        if not isinstance(key, str):
            reject_field(path, value, f"string keys, not {key!r}")
    return value


def check_known_keys(value: Mapping[str, Any], path: str, known: tuple[str, ...], what: str = "field") -> None:
    """Raise UnknownName for a key that is not in `known`."""
    for key in value:
        if key not in known:
            raise UnknownName(what, key, known, f"Found in {path}." if path else "")


def iter_objects(value: object, path: str) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield (path, object) for each item of a list of objects. A missing list is empty."""
    if value is not None and not isinstance(value, list | tuple):
        reject_field(path, value, "a list")
    for number, item in enumerate(value or ()):
        yield f"{path}[{number}]", expect_mapping(item, f"{path}[{number}]")


def expect_strings(value: object, path: str) -> tuple[str, ...]:
    """Validate a list of strings. A missing list is empty."""
    if value is not None and not isinstance(value, list | tuple):
        reject_field(path, value, "a list of strings")
    return tuple(expect_string(item, f"{path}[{number}]") for number, item in enumerate(value or ()))


def expect_string(value: object, path: str) -> str:
    """Validate a string, which may be empty."""
    if not isinstance(value, str):
        reject_field(path, value, "a string")
    return value


def expect_choice(value: object, path: str, options: tuple[str, ...]) -> str:
    """Validate a string that must be one of `options`."""
    if value not in options:
        reject_field(path, value, f"one of {', '.join(options)}")
    return str(value)


def expect_integer(value: object, path: str, minimum: int, maximum: int) -> int:
    """Validate an integer within inclusive bounds."""
    if not is_integer(value):
        reject_field(path, value, f"an integer from {minimum:,} to {maximum:,}")
    if not (minimum <= value <= maximum or UNVALIDATED.get()):
        reject_field(path, value, f"an integer from {minimum:,} to {maximum:,}")
    return int(value)


def expect_list(value: Any, where: str, what: str, kind: Any = object) -> tuple[Any, ...]:
    """Return the items of an iterable as a tuple, checking that each is an instance of `kind`.

    A data frame gives a mapping for each row, without its empty cells, or an instance if `kind` is a dataclass. Raises
    InputError for a single item, a string or a mapping.
    """
    value = as_pandas(value)
    if hasattr(value, "itertuples") and kind is not str:
        # An empty cell turns a column of integers into floats, which convert_dtypes undoes.
        frame = as_printed(value.reset_index(drop=not any(value.index.names))).convert_dtypes()
        rows = zip(frame.to_dict("records"), frame.notna().to_dict("records"), strict=True)
        value = [{key: cell for key, cell in row.items() if is_given[key]} for row, is_given in rows]
        if isinstance(kind, type) and is_dataclass(kind):
            value = [as_instance(kind, row, where) for row in value]
    if isinstance(value, str | Mapping) or not isinstance(value, Iterable):
        raise InputError(f"{where}: {_describe_item(value, 'a single')}; expected a list of {what}")
    items = tuple(value)
    for item in items:
        if not isinstance(item, kind):
            raise InputError(f"{where} contains {_describe_item(item, 'a')}; expected a list of {what}")
    return items


def as_instance[T](
    cls: type[T], value: Any, where: str, translate: Callable[[Any], Mapping[str, Any]] = dict, **defaults: Any
) -> T:
    """Return `value` as an instance of a dataclass, converting a mapping. Raises UnknownName for an unknown key.

    `translate` first converts a mapping in the form of a Kubernetes manifest to the arguments of `cls`.
    """
    if isinstance(value, cls):
        return value
    if not isinstance(value, Mapping):
        raise InputError(f"{where}: {value!r}; expected a {cls.__name__} or a mapping of its arguments")
    value = translate(value)
    known = [item.name for item in fields(cls)]  # type: ignore[arg-type]
    for key in value:
        if key not in known:
            raise UnknownName("key", str(key), known, f"In {where}.")
    try:
        return cls(**{**defaults, **value})
    except TypeError as error:
        raise InputError(f"{where}: {error}") from error


def _describe_item(value: object, article: str) -> str:
    plain = value is None or isinstance(value, str | Mapping | float | int)
    return repr(value) if plain else f"{article} {type(value).__name__}"


def check_field_types(instance: Any, where: str, **examples: Mapping[str, Any]) -> None:
    """Raise InputError if a dataclass field declared as bool, str or Mapping has another type.

    `examples` gives valid values by field name for the error message.
    """
    types = field_types(type(instance))
    for field in fields(instance):
        declared, value, place = types[field.name], getattr(instance, field.name), f"{where}: {field.name}"
        if value is None and declared.endswith("| None"):
            continue
        kind, expected = _FIELD_TYPES.get(declared.partition("[")[0], (object, ""))
        if not isinstance(value, kind):
            example = f" such as {examples[field.name]}" if field.name in examples else ""
            raise InputError(f"{place}: {value!r}; expected {expected}{example}")
        if not declared.startswith("Mapping[str, "):
            continue
        for key, item in value.items():
            if not isinstance(key, str):
                raise InputError(f"{place}: {key!r}={item!r}; expected a string key")
            # The integer label 1 would not match a selector for "1".
            if declared == "Mapping[str, str]" and not isinstance(item, str):
                raise InputError(f'{place}: {key!r}={item!r}; expected strings, such as {{"team": "1"}}')

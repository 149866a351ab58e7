"""A safe YAML loader with bounded nesting and alias expansion. Use it through `k8slab.files.documents`."""

import re
from itertools import chain
from typing import Any, Final

import yaml  # type: ignore[import-untyped, unused-ignore]

from k8slab.errors import InputError
from k8slab.limits import MAX_ALIAS_RATIO, MAX_ALIAS_VALUES, MAX_NESTING

# A long scalar counts as several values, so that aliases cannot multiply it without bound.
_CHARS_PER_VALUE: Final = 100
# PyYAML quotes tags, anchors and other input after these words.
_QUOTED_INPUT: Final = re.compile(r"""\b(tag|alias|anchor|handle|character|found|got|data:) ['"].*""", re.DOTALL)
_ANCHOR: Final = re.compile(r"&[\w-]")


class _Loader(getattr(yaml, "CSafeLoader", yaml.SafeLoader)):  # type: ignore[misc]
    """Counts nesting in the composer's resolver hooks, before the C composer can overflow the stack."""

    depth = 0
    values_written = 0

    def descend_resolver(self, parent: Any, index: Any) -> None:
        self.depth += 1
        self.values_written += 1
        if self.depth > MAX_NESTING:
            raise RecursionError

    def ascend_resolver(self) -> None:
        self.depth -= 1

    def construct_typed_scalar(self, node: Any) -> Any:
        """Construct a number or boolean. PyYAML's own errors for these have no position."""
        try:
            if len(node.value) <= 1_000:
                return yaml.SafeLoader.yaml_constructors[node.tag](self, node)
        except ValueError, LookupError, OverflowError:
            pass
        raise _error("invalid number or boolean; quote the value if it is text", node)


# Kubernetes reads a lone = or << and timestamps as text. As a key, << still merges.
for _tag in ("value", "merge", "timestamp"):
    _Loader.add_constructor(f"tag:yaml.org,2002:{_tag}", _Loader.construct_yaml_str)
for _tag in ("int", "float", "bool"):
    _Loader.add_constructor(f"tag:yaml.org,2002:{_tag}", _Loader.construct_typed_scalar)


def load_yaml(text: str, origin: str) -> list[Any]:
    """Return the non-empty documents of a text. Raises RecursionError for deep nesting, otherwise InputError."""
    try:
        return _load(text, origin)
    except yaml.MarkedYAMLError as error:
        problem = _QUOTED_INPUT.sub(r"\1", error.problem or "invalid syntax")
        if "nesting depth" in problem:  # Recent versions of libyaml have a limit of their own.
            raise RecursionError from None
        hint = ". If this is a Helm template, render it with `helm template` first." if "{{" in text else ""
        if text[error.problem_mark.index : error.problem_mark.index + 1] == "\t":
            hint = ". Indent with spaces, not tabs."
        raise InputError(f"{origin}: not YAML: {problem} {_position(error.problem_mark)}{hint}") from None
    except yaml.reader.ReaderError as error:
        raise InputError(f"{origin}: not YAML: {error.reason} (at offset {error.position})") from None


def _load(text: str, origin: str) -> list[Any]:
    loader = _Loader(text)
    has_anchors = _ANCHOR.search(text) is not None
    documents, expanded = [], 0
    while loader.check_node():
        root = loader.get_node()
        if has_anchors:
            # Measured before construction, which copies the entries of merged mappings.
            expanded += _measure(root, {}, origin)[0]
            allowed = MAX_ALIAS_VALUES + MAX_ALIAS_RATIO * loader.values_written
            if expanded > allowed:
                raise InputError(
                    f"{origin}: YAML aliases expand beyond the limit of {allowed:,} values. Use fewer nested aliases."
                )
        _check_single_object(root)
        documents.append(loader.construct_document(root))
    return [document for document in documents if document is not None]


def _measure(node: Any, seen: dict[Any, tuple[int, int] | None], origin: str) -> tuple[int, int]:
    """Return the number of values and the depth of a node, with its aliases expanded."""
    if isinstance(node, yaml.ScalarNode):
        return 1 + len(node.value) // _CHARS_PER_VALUE, 1
    if node in seen:
        if (known := seen[node]) is None:
            raise InputError(f"{origin}: a YAML anchor contains an alias to itself {_position(node.start_mark)}")
        return known
    seen[node] = None
    size = depth = 1
    for child in chain.from_iterable(node.value) if isinstance(node, yaml.MappingNode) else node.value:
        child_size, child_depth = _measure(child, seen, origin)
        size += child_size
        depth = max(depth, child_depth + 1)
    if depth > MAX_NESTING:
        raise RecursionError
    seen[node] = size, depth
    return size, depth


def _check_single_object(root: Any) -> None:
    """Reject manifests that were concatenated without a separator: all but the last would be lost."""
    if isinstance(root, yaml.MappingNode):
        kinds = [key for key, _ in root.value if key.value == "kind"]
        if len(kinds) > 1:
            raise _error("a document has a second kind; separate objects with a line of ---", kinds[1])


def _error(problem: str, node: Any) -> Any:
    return yaml.MarkedYAMLError(problem=problem, problem_mark=node.start_mark)


def _position(mark: Any) -> str:
    return f"(at line {mark.line + 1}, column {mark.column + 1})"

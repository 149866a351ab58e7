"""A Sphinx extension that links names in backticks, and the types in docstrings and signatures, to their API pages."""

import re
from collections import defaultdict
from functools import cache
from typing import Any

from docutils import nodes
from sphinx import addnodes
from sphinx.application import Sphinx
from sphinx.environment import BuildEnvironment
from sphinx.util.nodes import make_refnode

from k8slab._signatures import annotation_texts

# A dotted name, which may be a decorator or a call.
NAME = re.compile(r"@?([\w.]+)(\(.*\))?", re.DOTALL)
CLASS_NAME = re.compile(r"(?<![\w.\"'])([A-Z]\w+)")
# These functions are also the names of arguments or columns, so only a call or a qualified name is linked.
COMMON_WORDS = {
    "array", "describe", "duration_ns", "kernel", "label", "load", "pack", "packing", "policy", "request", "stranded",
    "swf", "taint", "timeline", "total", "utilization",
}  # fmt: skip
# The manual's usual names for instances.
VARIABLES = {"run": "Run", "placement": "Placement", "comparison": "Comparison", "actions": "ClusterActions"}
NOT_LINKED = (nodes.reference, nodes.title, addnodes.desc_signature)


@cache
def full_names(app: Sphinx) -> dict[str, str]:
    """Return the full name of each documented object, by each shorter name that is unambiguous."""
    candidates = defaultdict(set)
    for name, entry in app.env.domains.python_domain.objects.items():
        if entry.aliased:
            continue
        parts = name.split(".")
        is_member = entry.objtype not in ("class", "exception", "function")
        short = ".".join(parts[-2:] if is_member else parts[-1:])
        for spelling in (name, short, f"k8slab.{short}"):
            candidates[spelling].add(name)
    return {spelling: names.pop() for spelling, names in candidates.items() if len(names) == 1}


def ancestors(node: nodes.Node) -> list[nodes.Element]:
    return [] if node.parent is None else [node.parent, *ancestors(node.parent)]


def target_of(literal: nodes.literal, names: dict[str, str]) -> str | None:
    """Return the full name of the object that a text in backticks means, if it has a page."""
    match = NAME.fullmatch(literal.astext())
    parents = ancestors(literal)
    if match is None or any(isinstance(parent, NOT_LINKED) for parent in parents):
        return None
    name, call = match.groups()
    # The signatures of the enclosing method and class, innermost first.
    signatures = [parent[0] for parent in parents if isinstance(parent, addnodes.desc)]
    if signatures:
        if re.search(rf"[(*\s]{re.escape(name)}[:=,)]", signatures[0].astext()):  # It is a parameter.
            return None
        if member := names.get(f"{signatures[-1].get('fullname')}.{name}"):
            return member
    if name in COMMON_WORDS and not call:
        return None
    owner, dot, rest = name.partition(".")
    return names.get(f"{VARIABLES.get(owner, owner)}.{rest}" if dot else name)


def link(app: Sphinx, page: str, name: str, content: nodes.Node) -> nodes.reference:
    """Return a link from a page to the object with this full name."""
    entry = app.env.domains.python_domain.objects[name]
    return make_refnode(app.builder, page, entry.docname, entry.node_id, content, name)


def link_names(app: Sphinx, tree: nodes.document, page: str) -> None:
    names = full_names(app)
    for literal in list(tree.findall(nodes.literal)):
        if target := target_of(literal, names):
            literal.parent.replace(literal, link(app, page, target, literal.deepcopy()))
    # numpydoc writes the type of a parameter as a classifier, and that of a result as a term.
    for text in list(tree.findall(nodes.Text)):
        if isinstance(text.parent, nodes.classifier | nodes.term):
            pieces: list[nodes.Node] = []
            for word in filter(None, CLASS_NAME.split(text)):
                is_class = word[0].isupper() and word in names
                pieces.append(link(app, page, names[word], nodes.Text(word)) if is_class else nodes.Text(word))
            text.parent.replace(text, pieces)


def link_annotation(
    app: Sphinx, environment: BuildEnvironment, reference: addnodes.pending_xref, content: nodes.Node
) -> nodes.reference | None:
    """Link a class in a signature. Sphinx knows only the module that defines it, or only its name."""
    if reference.get("refdomain") != "py":
        return None
    module, _, short = reference["reftarget"].rpartition(".")
    name = full_names(app).get(short)
    if name is None or not short[0].isupper() or module.partition(".")[0] not in ("", "k8slab"):
        return None
    return link(app, reference.get("refdoc", environment.docname), name, content)


def add_property_type(app: Sphinx, kind: str, name: str, value: Any, options: Any, lines: list[str]) -> None:
    """Name the class of `plot` and `frames`, whose members have their own page."""
    getter = getattr(value, "fget", None) or getattr(value, "func", None)
    if getter is not None and name.endswith((".plot", ".frames")):
        lines += ["", f"See `{annotation_texts(getter)['return']}`."]


def setup(app: Sphinx) -> None:
    app.connect("autodoc-process-docstring", add_property_type)
    app.connect("missing-reference", link_annotation)
    app.connect("doctree-resolved", link_names)

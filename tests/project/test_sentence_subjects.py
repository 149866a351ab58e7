"""No sentence of a result begins with "It": a sentence is often shown apart from the one before it."""

import ast
import re
from pathlib import Path

import pytest

import k8slab

ROOT = Path(k8slab.__file__).parent
PACKAGES = ("analysis", "application", "datasets", "domain", "experiments", "operations", "policies", "simulation")
STARTS_WITH_IT = re.compile(r"(?:^\s*|[.!?:]\s+|\n\s*)It(?:\s|$)")
# Parts of error messages that are built outside their `raise` statements.
OF_ERRORS = {
    "experiments/explain/pods.py": {" It arrived at "},
    "simulation/kueue/settings.py": {"It is a ", "It is given for "},
}


def texts_with_it(node):
    """Return the strings with a sentence that begins with "It", apart from docstrings and `raise` statements."""
    match node:
        case ast.Raise() | ast.Expr(value=ast.Constant()):
            return set()
        case ast.Constant(value=str(text)) if STARTS_WITH_IT.search(text):
            return {text}
    return {text for child in ast.iter_child_nodes(node) for text in texts_with_it(child)}


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ('text = f"{pod} waited. It ran on {node}."', {" waited. It ran on "}),
        ('subject = "It" if alone else "The job"', {"It"}),
        ('text = "Items wait until it ends."', set()),
        ('"""It is a docstring."""\nraise InputError("It is an error.")', set()),
    ],
)
def test_finds_only_sentences_of_results(source, expected):
    assert texts_with_it(ast.parse(source)) == expected


@pytest.mark.long
def test_no_sentence_begins_with_it():
    found = {}
    for path in (path for package in PACKAGES for path in (ROOT / package).rglob("*.py")):
        source = path.read_text(encoding="utf-8")
        # Parsing takes most of the time, so skip the files without the word.
        if re.search(r"It\b", source) and (texts := texts_with_it(ast.parse(source))):
            found[path.relative_to(ROOT).as_posix()] = texts
    assert found == OF_ERRORS

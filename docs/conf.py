"""Sphinx configuration: `python -m sphinx -W docs build/site`.

The pages are plain Markdown. The navigation and the gallery follow from the links on the section pages. The notebooks,
their thumbnails and the API reference are written to `docs/_generated/` before each build.
"""

from __future__ import annotations

import base64
import inspect
import io
import json
import re
import shutil
from importlib import import_module
from pathlib import Path
from typing import Any

import pandas as pd
from PIL import Image
from sphinx.application import Sphinx

import k8slab

DOCS = Path(__file__).parent
GENERATED = DOCS / "_generated"
# The first link in each table row of these pages is a child of the page.
SECTIONS = ("index", "start", "guides", "examples", "reference", "internals")
# A row of the table of examples: the question, the notebook without its suffix, and the topic.
EXAMPLE_ROW = re.compile(r"^\| \[([^]]+)\]\(([\w/-]+)\.ipynb\) \| (.*) \|$", re.MULTILINE)
TABLE = re.compile(r"(?:^\|.*\n)+", re.MULTILINE)
THUMBNAIL_PIXELS = (560, 360)
API_MODULES = (
    "k8slab", "k8slab.datasets", "k8slab.simulation", "k8slab.envs", "k8slab.raft", "k8slab.analysis",
    "k8slab.policies.plugins", "k8slab.application", "k8slab.infrastructure", "k8slab.domain.ports", "k8slab.errors",
    "k8slab.simulation.changes", "k8slab.application.jobs.planning",
)  # fmt: skip
# Public classes that users receive from functions, and that no module above exports.
RESULT_CLASSES = (
    "k8slab.experiments.runtime.run.Run",
    "k8slab.experiments.runtime.stepping.SteppedRun",
    "k8slab.experiments.runtime.counterfactual.Counterfactual",
    "k8slab.experiments.explain.remedies.result.Remedies",
    "k8slab.analysis.explorer.view.Explorer",
    "k8slab.experiments.scheduling.explanation.Explanation",
    "k8slab.experiments.explain.result.RunExplanation",
    "k8slab.operations.what_if.answers.ChangeAnswer",
    "k8slab.operations.what_if.answers.ReplicasAnswer",
    "k8slab.operations.what_if.answers.RemovalAnswer",
)
# The members that classes inherit from these are documented elsewhere.
UNDOCUMENTED_BASES = (
    "BaseException", "tuple", "str", "int", "dict", "Env", "VectorEnv",
    *(base.__name__ for base in pd.DataFrame.__mro__),
)  # fmt: skip

project = "k8slab"
release = k8slab.__version__
extensions = ["sphinx.ext.autodoc", "sphinx.ext.autosummary", "numpydoc", "myst_nb", "sphinx_copybutton"]
default_role = "literal"
myst_heading_anchors = 4
nb_execution_mode = "off"  # the notebooks are committed executed, and the tests run them
autosummary_generate = False
autodoc_typehints = "none"
autodoc_member_order = "bysource"
toc_object_entries_show_parents = "hide"
numpydoc_show_class_members = False
# Printed output gets no copy button, and prompts are not copied.
copybutton_selector = "div:not(.highlight-text, .output) > div.highlight > pre"
copybutton_prompt_text = r">>> |\.\.\. "
copybutton_prompt_is_regexp = True

html_theme = "pydata_sphinx_theme"
html_title = f"k8slab {release}"
html_static_path = ["_static"]
html_css_files = ["site.css"]
html_show_copyright = False
html_show_sourcelink = False
html_copy_source = False
html_sidebars = {"index": []}
html_theme_options = {"navbar_align": "left", "show_prev_next": False}


def write_notebooks() -> None:
    for notebook in (DOCS.parent / "notebooks").glob("*.ipynb"):
        text = notebook.read_text(encoding="utf-8").replace("](../docs/", "](../")
        (GENERATED / notebook.name).write_text(text, encoding="utf-8")
        thumbnail(json.loads(text)).save(GENERATED / f"{notebook.stem}.png")


def thumbnail(notebook: dict[str, Any]) -> Image.Image:
    """Return a small copy of a notebook's first picture, or of the explorer's if it has none."""
    outputs = [output.get("data", {}) for cell in notebook["cells"] for output in cell.get("outputs", ())]
    pictures = (io.BytesIO(base64.b64decode("".join(data["image/png"]))) for data in outputs if "image/png" in data)
    picture = Image.open(next(pictures, DOCS / "images/guides/explorer.png")).convert("RGBA")
    picture.thumbnail(THUMBNAIL_PIXELS)
    return picture


def gallery(table: re.Match[str]) -> str:
    """Return a card for each row of a table of examples."""
    cards = [
        f"[![{topic}]({notebook}.png) **{question}** *{topic}*]({notebook}.ipynb)"
        for question, notebook, topic in EXAMPLE_ROW.findall(table[0])
    ]
    return "\n\n".join(["```{container} gallery", *cards, "```\n"])


def write_reference(title: str, page: str, paths: list[str], seen: set[int]) -> None:
    """Write a page that lists these functions and classes, and a page for each that is not in `seen`."""
    listed, children = [], []
    for path in paths:
        module, _, name = path.rpartition(".")
        value = getattr(import_module(module), name)
        if not (inspect.isclass(value) or inspect.isfunction(inspect.unwrap(value))) or id(value) in seen:
            continue
        seen.add(id(value))
        members = f"\n   :members:\n   :inherited-members: {', '.join(UNDOCUMENTED_BASES)}"
        directive = f"autoclass:: {path}{members}" if inspect.isclass(value) else f"autofunction:: {path}"
        # Names that differ only in case would be one file on Windows and macOS.
        children.append(f"{path}-class" if inspect.isclass(value) else path)
        (GENERATED / f"{children[-1]}.rst").write_text(f"{name}\n{'=' * len(name)}\n\n.. {directive}\n", "utf-8")
        listed.append(f"~{path}")
    lines = [title, "=" * len(title), "", ".. autosummary::", "   :signatures: none", ""]
    lines += [*(f"   {path}" for path in listed), "", ".. toctree::", "   :hidden:", ""]
    (GENERATED / f"{page}.rst").write_text("\n".join([*lines, *(f"   {child}" for child in children), ""]), "utf-8")


def generate(app: Sphinx) -> None:
    shutil.rmtree(GENERATED, ignore_errors=True)
    GENERATED.mkdir()
    write_notebooks()
    seen: set[int] = set()
    for module in API_MODULES:
        contents = vars(import_module(module))
        defined = [name for name, value in contents.items() if getattr(value, "__module__", None) == module]
        names = [name for name in contents.get("__all__", defined) if not name.startswith("_")]
        write_reference(module, module, [f"{module}.{name}" for name in names], seen)
    write_reference("Result classes", "results", list(RESULT_CLASSES), seen)


def add_navigation(app: Sphinx, page: str, source: list[str]) -> None:
    """Point the links to notebooks at their copies, and give each section page a table of contents."""
    if page.startswith("_generated/"):
        return
    text = re.sub(r"\]\(((?:\.\./)*)\.\./notebooks/", r"](\1_generated/", source[0])
    # The site does not hold the source tree, so a link into it becomes its path.
    source_link = r"\[([^]]+)\]\((?:\.\./)+((?:k8slab|tests)/[^)]*)\)"
    text = re.sub(source_link, lambda link: link[1] if link[1][0] == "`" else f"{link[1]} (`{link[2]}`)", text)
    if page in SECTIONS:
        children = re.findall(r"^\| \[[^]]+\]\(([\w/-]+)\.(?:md|ipynb)\)", text, re.MULTILINE)
        if page == "examples":
            text = TABLE.sub(gallery, text)
        text += "\n".join(["", "```{toctree}", ":hidden:", *children, "```", ""])
    elif page == "reference/api":
        title, introduction, rest = text.split("\n\n", 2)
        children = [f"/_generated/{module}" for module in (*API_MODULES, "results")]
        text = "\n\n".join([title, introduction, "\n".join(["```{toctree}", ":maxdepth: 1", *children, "```"]), rest])
    source[0] = text


def setup(app: Sphinx) -> None:
    app.connect("builder-inited", generate)
    app.connect("source-read", add_navigation)

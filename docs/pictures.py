"""Draw the pictures of the guides: `python docs/pictures.py docs/guides/PAGE.md ...`.

The Python blocks of a page run in order.
Each image in `docs/images/guides/` shows the last figure drawn before its link.
"""

from __future__ import annotations

import contextlib
import re
import sys
import tempfile
from pathlib import Path

import matplotlib
from matplotlib import pyplot as plt

BLOCK_OR_IMAGE = re.compile(
    r"^```(?P<language>\w*)\n(?P<code>.*?)^```$|^!\[[^]]*\]\((?P<image>\.\./images/guides/[^)]+)\)",
    re.DOTALL | re.MULTILINE,
)
FILE_NAME = re.compile(r"^```\w*\n(# ([\w-]+\.\w+)\n.*?)^```$", re.DOTALL | re.MULTILINE)


def draw(page: Path) -> None:
    """Run the examples of a page in a temporary folder, and save its pictures."""
    text = page.read_text(encoding="utf-8")
    namespace = {"__name__": "__main__"}
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        sys.path.insert(0, folder)
        for content, name in FILE_NAME.findall(text):
            Path(name).write_text(content, encoding="utf-8")
        for match in BLOCK_OR_IMAGE.finditer(text):
            if match["language"] == "python":
                # With the line numbers of the page, `inspect` finds the source of the example's functions.
                padding = "\n" * text.count("\n", 0, match.start("code"))
                exec(compile(padding + match["code"], page, "exec", dont_inherit=True), namespace)
            elif match["image"]:
                if not plt.get_fignums():
                    sys.exit(f"{page}: no example draws a figure before {match['image']}")
                plt.gcf().savefig(page.parent / match["image"], dpi=90, bbox_inches="tight")
                plt.close("all")


if __name__ == "__main__":
    matplotlib.use("Agg")
    for argument in sys.argv[1:]:
        draw(Path(argument).resolve())

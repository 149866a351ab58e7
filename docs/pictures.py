"""Draw the pictures of pages: `python docs/pictures.py docs/guides/PAGE.md ...`.

The Python blocks of a page run in order. Each image in a subfolder of `docs/images/` shows the last figure drawn before
its link. An image whose name starts with "explorer" shows the last HTML file saved before it; this needs Chromium.
The images that `diagrams.py` lists are drawn there. Other pages can show the pictures of the guides, and do not
draw them.
"""

import contextlib
import io
import re
import shutil
import sys
import tempfile
from pathlib import Path

import matplotlib
from diagrams import DIAGRAMS
from matplotlib import pyplot as plt
from PIL import Image
lazy from playwright.sync_api import sync_playwright

BLOCK_OR_IMAGE = re.compile(
    r"^```(?P<language>\w*)\n(?P<code>.*?)^```$|^!\[[^]]*\]\((?P<image>(?:\.\.|docs)/images/\w+/[^)]+)\)",
    re.DOTALL | re.MULTILINE,
)
FILE_NAME = re.compile(r"^```\w*\n(# ([\w-]+\.\w+)\n.*?)^```$", re.DOTALL | re.MULTILINE)
CHROMIUM_FLAGS = ("--disable-gpu", "--disable-background-networking", "--disable-component-update", "--disable-quic")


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
            elif match["image"] and (page.parent.name == "guides" or "/guides/" not in match["image"]):
                path = page.parent / match["image"]
                if path.name in DIAGRAMS:
                    DIAGRAMS[path.name](namespace)
                save_small(screenshot(path) if path.name.startswith("explorer") else last_figure(path), path)


def last_figure(image: Path) -> bytes:
    if not plt.get_fignums():
        sys.exit(f"no example draws a figure before {image.name}")
    content = io.BytesIO()
    plt.gcf().savefig(content, dpi=90, bbox_inches="tight")
    plt.close("all")
    return content.getvalue()


def screenshot(image: Path) -> bytes:
    program = shutil.which("chromium")
    if program is None:
        sys.exit(f"{image.name} needs chromium on PATH")
    newest = max(Path.cwd().glob("*.html"), key=lambda file: file.stat().st_mtime_ns)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=CHROMIUM_FLAGS)
        page = browser.new_page(viewport={"width": 1200, "height": 800})
        page.goto(newest.as_uri())
        page.wait_for_selector("#status:empty", state="attached", timeout=120_000)
        page.evaluate("new Promise(requestAnimationFrame).then(() => new Promise(requestAnimationFrame))")
        return page.screenshot()


def save_small(content: bytes, path: Path) -> None:
    """Save a picture with a palette of 256 colors, which makes the file several times smaller."""
    picture = Image.open(io.BytesIO(content)).convert("RGB")
    path.parent.mkdir(exist_ok=True)
    # Without k-means, a pale background gets the tint of a rare color.
    small = picture.quantize(method=Image.Quantize.MAXCOVERAGE, kmeans=2000, dither=Image.Dither.NONE)
    small.save(path, optimize=True)


if __name__ == "__main__":
    matplotlib.use("Agg")
    for argument in sys.argv[1:]:
        draw(Path(argument).resolve())

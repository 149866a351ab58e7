"""Headless Chromium, and a JupyterLab server for it to open."""

import os
import secrets
import shutil
import sys
from contextlib import contextmanager

import pytest
lazy from playwright.sync_api import sync_playwright

from tests.support.servers.processes import Server, free_port, wait_until

PROGRAMS = ("chromium", "chromium-browser", "google-chrome")
FLAGS = (
    "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
    "--disable-component-update", "--disable-sync",
)  # fmt: skip


@contextmanager
def chromium():
    """Start the system's Chromium. If it is missing, skip the test, or fail it under `.ci/servers`."""
    path = next(filter(None, map(shutil.which, PROGRAMS)), None)
    if path is None:
        give_up = pytest.fail if os.environ.get("K8SLAB_SERVERS") else pytest.skip
        give_up("Chromium is not on PATH. Install your system's package chromium")
    with sync_playwright() as playwright, playwright.chromium.launch(executable_path=path, args=FLAGS) as browser:
        yield browser


@contextmanager
def jupyter_lab(folder):
    """Serve a folder on the loopback interface, without the user's settings. Yield the URL of `{}` in it."""
    port, token = free_port(), secrets.token_hex()
    options = [
        "--no-browser",
        "--allow-root",
        "--expose-app-in-browser",
        "--ip=127.0.0.1",
        f"--port={port}",
        "--ServerApp.port_retries=0",
        f"--IdentityProvider.token={token}",
        # These would contact other hosts, or search for language servers.
        "--LabApp.news_url=None",
        "--LabApp.check_for_updates_class=jupyterlab.NeverCheckForUpdate",
        "--LabApp.extension_manager=readonly",
        "--LanguageServerManager.autodetect=False",
    ]
    private = {f"JUPYTER_{name}_DIR": str(folder / f".{name.lower()}") for name in ("CONFIG", "DATA", "RUNTIME")}
    environment = {**os.environ, **private, "IPYTHONDIR": str(folder / ".ipython")}
    server = Server([sys.executable, "-m", "jupyterlab", *options], folder / "lab.log", cwd=folder, env=environment)

    def is_running():
        server.check()
        return "is running at" in server.log.read_text(errors="replace")

    process = server.start().process
    try:
        wait_until(is_running, "JupyterLab")
        yield f"http://127.0.0.1:{port}/lab/tree/{{}}?token={token}"
    finally:
        process.terminate()  # unlike a kill, this also ends its kernels
        process.wait()

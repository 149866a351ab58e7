"""Finding, starting and waiting for server programs."""

import os
import shutil
import socket
import subprocess
import time
from pathlib import Path

import pytest

_given_ports = set()


def program(name):
    """Return the path of a server program. If it is missing, skip the test, or fail it under `.ci/servers`."""
    folder = os.environ.get("K8SLAB_SERVERS")
    path = shutil.which(name, path=os.path.join(folder, "bin") if folder else None)
    if path is None and folder:
        pytest.fail(f"{name} is not in {folder}/bin")
    if path is None:
        pytest.skip(f"{name} is not installed; .ci/servers installs it")
    return path


def free_port():
    """Return a free loopback port that no earlier call returned."""
    while True:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            port = listener.getsockname()[1]
        if port not in _given_ports:
            _given_ports.add(port)
            return port


def wait_until(condition, what="the condition", timeout=120.0, interval=0.1):
    """Poll until `condition()` is true, and return its value. The timeout only detects a hang."""
    deadline = time.monotonic() + timeout
    while not (value := condition()):
        if time.monotonic() > deadline:
            pytest.fail(f"timed out after {timeout:g} s waiting for {what}")
        time.sleep(interval)
    return value


class Server:
    """A server process that writes to a log file and can be started again. `options` go to `subprocess.Popen`."""

    def __init__(self, command, log, **options):
        self.command, self.log, self.options = [str(part) for part in command], Path(log), options
        self.process = None

    def start(self):
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT, **self.options
            )
        return self

    def check(self):
        """Fail the test with the end of the log if the process has exited."""
        if self.process is not None and self.process.poll() is not None:
            tail = self.log.read_text(errors="replace")[-2000:]
            pytest.fail(f"{self.command[0]} exited with status {self.process.returncode}:\n{tail}")

    def kill(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None

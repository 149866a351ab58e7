"""Invalid kubeconfig files give clear errors that quote no credentials. These tests send no request."""

import json
import os
import sys

import pytest

from k8slab.errors import InputError
from k8slab.infrastructure.kubernetes.kubeconfig import _choose_context, check_transport, load_configuration

pytest.importorskip("kubernetes")

SECRET = "s3cret"
SERVER = {"server": "https://127.0.0.1"}


def kubeconfig(cluster=SERVER, user=None, **fields):
    config = {
        "current-context": "lab",
        "clusters": [{"name": "lab", "cluster": cluster}],
        "users": [{"name": "me", "user": user or {"token": SECRET}}],
        "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "me"}}],
    }
    return json.dumps(config | fields)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (None, "there is no kubeconfig at"),
        ("", "not a complete kubeconfig"),
        (f"users:\n- token: {SECRET}: x", r"not valid YAML \(at line 2\)"),
        (kubeconfig(users=[{"name": "me", "token": SECRET}]), "not a complete kubeconfig"),
        (kubeconfig(**{"current-context": ""}), "Choose one with --context: lab"),
        (kubeconfig(user={"token": SECRET, "as": "reader"}), "impersonation"),
        (kubeconfig({"tls-server-name": "x"}), "no valid server address"),
        (kubeconfig({"server": f"https://me:{SECRET}@127.0.0.1"}), "no valid server address"),
        (kubeconfig(SERVER | {"insecure-skip-tls-verify": True}), "always verifies"),
        (kubeconfig(SERVER | {"certificate-authority": "absent.crt"}), "missing file, .*absent.crt"),
    ],
)
def test_invalid_kubeconfig_is_rejected(content, message, tmp_path):
    if content is not None:
        (tmp_path / "config").write_text(content)
    with pytest.raises(InputError, match=message) as error:
        load_configuration(tmp_path / "config", None)
    assert SECRET not in str(error.value)
    assert error.value.__cause__ is None


def test_first_of_several_files_chooses_the_context(tmp_path):
    (tmp_path / "first").write_text(kubeconfig())
    (tmp_path / "second").write_text(kubeconfig(**{"current-context": "other"}))
    assert _choose_context(f"{tmp_path / 'first'}{os.pathsep}{tmp_path / 'second'}", None) == "lab"


def test_plain_http_needs_loopback():
    check_transport("http://127.0.0.1:8001", True, "config")
    with pytest.raises(InputError, match="does not use TLS"):
        check_transport("http://cluster.invalid", True, "config")


def test_output_of_a_failed_credential_plugin_is_not_logged(tmp_path, caplog):
    plugin = {"apiVersion": "v1", "command": sys.executable, "args": ["-c", f"raise SystemExit('{SECRET}')"]}
    (tmp_path / "config").write_text(kubeconfig(user={"exec": plugin}))
    load_configuration(tmp_path / "config", "lab")
    assert "credential plugin failed" in caplog.text
    assert SECRET not in caplog.text
